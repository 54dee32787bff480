"""Helpers for the metrics about objects' state, as kube-state-metrics exports them."""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final, Protocol

from pybernetes.machinery import quantity

from ..actions import Object
from .exposition import Family, Samples

OWNER_LABELS: Final = ("owner_kind", "owner_name", "owner_is_controller")

_STATUSES: Final = (("true", "True"), ("false", "False"), ("unknown", "Unknown"))
_UNITS: Final = {
    "cpu": "core",
    "memory": "byte",
    "storage": "byte",
    "ephemeral-storage": "byte",
    "pods": "integer",
}
_BYTE_PREFIXES: Final = ("hugepages-", "attachable-volumes-")
_NOT_IN_LABEL_NAMES: Final = re.compile(r"[^a-zA-Z0-9_]")


class Condition(Protocol):
    """A condition of any kind."""

    @property
    def type(self) -> str:
        """The condition type, such as Ready."""
        ...

    @property
    def status(self) -> str:
        """The condition status: True, False or Unknown."""
        ...


def number[T: Object](name: str, help: str, read: Callable[[T], int | None]) -> Family[T]:
    """Return a metric whose value is `read(obj)`. An object has no series if that is None."""

    def samples_of(obj: T) -> Samples:
        value = read(obj)
        return {} if value is None else {(): value}

    return Family(name, help, labels=(), samples=samples_of)


def phase(current: str, phases: Iterable[str]) -> Samples:
    """Return 1 for the current phase and 0 for the others; nothing if there is no phase yet."""
    return {(name,): int(name == current) for name in phases} if current else {}


def statuses(condition: Condition, *labels: str) -> Samples:
    """Return 1 for the condition's status and 0 for the other two.

    Each key starts with `labels`, as in `{("Ready", "true"): 1, ("Ready", "false"): 0, ...}`.
    """
    return {(*labels, label): int(condition.status == status) for label, status in _STATUSES}


def condition(conditions: Iterable[Condition], type_: str) -> Samples:
    """Return the statuses of one condition; nothing if the object does not have it."""
    for candidate in conditions:
        if candidate.type == type_:
            return statuses(candidate)
    return {}


def owners(obj: Object) -> Samples:
    """Return a series per owner. An object without owners has one with empty labels."""
    series: Samples = {
        (owner.kind, owner.name, boolean(owner.controller)): 1
        for owner in obj.metadata.owner_references
    }
    return series or {("", "", ""): 1}


def resources(amounts: Mapping[str, str]) -> Iterator[tuple[str, str, float]]:
    """Yield resource label, unit and amount for each resource that has a known unit."""
    for name, text in amounts.items():
        if unit := _UNITS.get(name) or _other_unit(name):
            yield sanitize(name), unit, amount(text)


def amount(text: str) -> float:
    """Return a quantity in cores, bytes or as a count."""
    return float(quantity.parse(text))


def boolean(value: bool | None) -> str:
    return "true" if value else "false"


def sanitize(name: str) -> str:
    """Return a name with underscores for the characters that a label name cannot contain."""
    return _NOT_IN_LABEL_NAMES.sub("_", name)


def _other_unit(name: str) -> str:
    if name.startswith(_BYTE_PREFIXES):
        return "byte"
    is_extended = "/" in name and "kubernetes.io/" not in name and not name.startswith("requests.")
    return "integer" if is_extended else ""
