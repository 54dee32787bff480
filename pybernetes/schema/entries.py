"""managedFields entries: which field manager owns which fields, and since when.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/util/managedfields/internal/
{managedfields,capmanagers}.go.
"""

import json
from collections.abc import Iterable
from dataclasses import field
from functools import lru_cache
from typing import Any, Final

from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Json

from . import fieldsets
from .fieldsets import Fields

UPDATE, APPLY = "Update", "Apply"
ANCIENT: Final = "ancient-changes"
UPDATERS_MAX: Final = 10
"""Entries of updates beyond are made one for each version: the oldest first."""

DEPTH_MAX: Final = 64
"""Steps of a path."""

_IDENTITIES_MAX: Final = 1024
"""More managers than write at the same time."""

_STEPS: Final = frozenset({"f:", "k:", "v:", "i:"})


@dataclass(frozen=True, slots=True)
class Manager:
    """Who writes, and how."""

    name: str
    operation: str
    api_version: str
    subresource: str = ""

    @property
    def identity(self) -> str:
        """What tells managers apart, and orders them: who applies is one in every version."""
        return _identity(self)


@lru_cache(maxsize=_IDENTITIES_MAX)
def _identity(manager: Manager) -> str:
    entry = {"manager": manager.name} if manager.name else {}
    entry["operation"] = manager.operation
    if manager.operation != APPLY:
        entry["apiVersion"] = manager.api_version
    if manager.subresource:
        entry["subresource"] = manager.subresource
    return json.dumps(entry, ensure_ascii=False, separators=(",", ":"))


@dataclass(frozen=True, slots=True)
class Owned:
    """What one manager owns."""

    fields: Fields
    time: str
    """When that last changed."""
    is_ordered: bool = field(default=False, compare=False)
    """The fields come from a stored object, so they are in the order in which they are written."""


Managers = dict[Manager, Owned]


def read(entries: Any, *, is_stored: bool = False) -> Managers:
    """Return the managers of an object; none if one entry is not well-formed.

    The fields of those that are stored were found well-formed when they were written.
    """
    found: dict[str, tuple[Manager, Owned]] = {}
    for entry in entries or ():
        operation, fields = entry.get("operation"), entry.get("fieldsV1") or {}
        key = Manager(
            entry.get("manager") or "",
            operation or "",
            entry.get("apiVersion") or "",
            entry.get("subresource") or "",
        )
        if operation not in (UPDATE, APPLY) or not key.api_version:
            return {}
        if entry.get("fieldsType") != "FieldsV1" or not (is_stored or _is_set(fields)):
            return {}
        found[key.identity] = key, Owned(fields, entry.get("time") or "", is_stored)
    return dict(found.values())


def _is_set(fields: Any, depth: int = 0) -> bool:
    """Return whether something is a set of fields: objects in objects, each under a step."""
    return (
        isinstance(fields, dict)
        and depth < DEPTH_MAX
        and all(
            (step == fieldsets.SELF or step[:2] in _STEPS) and _is_set(below, depth + 1)
            for step, below in fields.items()
        )
    )


def write(managers: Managers) -> list[Json]:
    """Return the entries of an object's managedFields, in their order."""
    entries = []
    for key, owned in sorted(managers.items(), key=_order):
        if not owned.fields:
            continue
        entry: Json = {"manager": key.name} if key.name else {}
        entry |= {"operation": key.operation, "apiVersion": key.api_version}
        if owned.time:
            entry["time"] = owned.time
        fields = owned.fields if owned.is_ordered else fieldsets.ordered(owned.fields)
        entry |= {"fieldsType": "FieldsV1", "fieldsV1": fields}
        if key.subresource:
            entry["subresource"] = key.subresource
        entries.append(entry)
    return entries


def _order(item: tuple[Manager, Owned]) -> tuple[str, str, str, str, str]:
    key, owned = item
    return key.operation, owned.time, key.name, key.api_version, key.subresource


def capped(managers: Managers) -> Managers:
    """Let the oldest updates of each version be one entry, until there are few enough."""
    updates = [key for key in managers if key.operation == UPDATE]
    if len(updates) <= UPDATERS_MAX:
        return managers
    kept = dict(managers)
    first: dict[str, Manager] = {}
    count = len(updates)
    for key in _oldest_first(updates, managers):
        if count <= UPDATERS_MAX:
            break
        version = key.api_version
        if version not in first:
            first[version] = key
            continue
        bucket = Manager(ANCIENT, UPDATE, version)
        if bucket not in kept:
            kept[bucket] = kept.pop(first[version])
        owned = kept[key]
        merged = fieldsets.union(owned.fields, kept[bucket].fields)
        if key != bucket:
            del kept[key]
        kept[bucket] = Owned(merged, owned.time)
        count -= 1
    return kept


def _oldest_first(updates: Iterable[Manager], managers: Managers) -> list[Manager]:
    return sorted(updates, key=lambda key: (managers[key].time, key.identity))
