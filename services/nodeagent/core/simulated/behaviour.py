"""The behaviour of simulated pods, from a file's matching rules and from pod annotations.

Pure. A value may be a range, `1s..5s`: each pod has its own in it, always the same one.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import lru_cache
from typing import Any, Final
from zlib import crc32

import msgspec

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery import durations, labels, quantity
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.errors import BadRequest

PREFIX: Final = "simulated.pybernetes.io/"
"""Of annotations; after it come the names of the fields of PodBehaviour."""
_NANOS: Final = 1e9
_CRC_END: Final = 1 << 32
_CACHED_MAX: Final = 4_096
"""Pods of one template have the same annotations."""


class Span(tuple[float, float]):
    """A value, or a range from which each pod has one."""

    __slots__ = ()

    @property
    def is_range(self) -> bool:
        """Whether pods differ in it."""
        return self[0] != self[1]

    def of(self, pod: Pod) -> float:
        """Return the value that a pod has."""
        low, high = self
        if not self.is_range:
            return low
        return low + (high - low) * crc32(pod.metadata.uid.encode()) / _CRC_END


class Seconds(Span):
    """Written as durations: `1m30s`."""


class Cores(Span):
    """Written as a quantity: `250m`."""


class Bytes(Span):
    """Written as a quantity: `100Mi`."""


class PodBehaviour(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What the containers of a pod do."""

    starts: Seconds = Seconds((0, 0))
    """How long they take to start."""
    ready: Seconds = Seconds((0, 0))
    """How long they then take to be ready."""
    lasts: Seconds | None = None
    """How long they run; None: until they are stopped."""
    stops: Seconds = Seconds((0, 0))
    """How long they take to stop when the pod is deleted, as far as its grace allows."""
    exits: int = 0
    """With which code."""
    fails: str = ""
    """The reason for which they do not start at all: `ErrImagePull`, say."""
    cpu: Cores = Cores((0, 0))
    """How many processors they take together."""
    memory: Bytes = Bytes((0, 0))
    logs: str = ""


class Rule(PodBehaviour, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What pods do that match it."""

    namespace: str = ""
    selector: str = ""
    load: Cores | None = None
    """How many processors all of them take together, however many they are; in place of `cpu`."""

    def __post_init__(self) -> None:
        try:
            _selector(self.selector)
        except BadRequest as error:
            raise ValueError(f"selector: {error.message}") from error
        if self.load and self.load.is_range:
            raise ValueError("load: must be a single value, the total for all pods")

    def matches(self, pod: Pod) -> bool:
        """Whether it is about a pod."""
        meta = pod.metadata
        is_there = self.namespace in ("", meta.namespace)
        return is_there and _selector(self.selector).matches(meta.labels)


@dataclass(frozen=True, slots=True)
class Behaviour:
    """What one pod does."""

    starts_after_s: float = 0.0
    ready_after_s: float = 0.0
    """From the start of a container."""
    lasts_s: float | None = None
    stops_after_s: float = 0.0
    exit_code: int = 0
    fails: tuple[str, str] | None = None
    """Reason and message, if its containers cannot be started."""
    cpu: float = 0.0
    memory_bytes: int = 0
    load: int | None = None
    """Which rule's load it shares, by its index; None: it takes `cpu`."""
    logs: str = ""


def behaviour_of(pod: Pod, rules: Iterable[Rule]) -> Behaviour:
    """Return what a pod does: the first rule that matches counts, and annotations before it."""
    index, rule = next((each for each in enumerate(rules) if each[1].matches(pod)), (-1, _USUAL))
    said = pod.metadata.annotations
    own = tuple(sorted((key, said[key]) for key in said if key.startswith(PREFIX)))
    try:
        conduct = _overlaid(rule, own)
    except ValueError as error:
        return Behaviour(fails=("CreateContainerConfigError", str(error)))
    return Behaviour(
        starts_after_s=conduct.starts.of(pod),
        ready_after_s=conduct.ready.of(pod),
        lasts_s=conduct.lasts.of(pod) if conduct.lasts else None,
        stops_after_s=conduct.stops.of(pod),
        exit_code=conduct.exits,
        fails=(conduct.fails, "simulated") if conduct.fails else None,
        cpu=conduct.cpu.of(pod),
        memory_bytes=int(conduct.memory.of(pod)),
        load=index if rule.load and f"{PREFIX}cpu" not in said else None,
        logs=conduct.logs,
    )


def convert(type_: type, value: Any) -> Any:
    """Read the types of this file, as msgspec wants it. Raises ValueError."""
    low, _, high = str(value).partition("..")
    ends = [_PARSERS[type_](end) for end in (low, high or low)]
    if not 0 <= ends[0] <= ends[1]:
        raise ValueError(f"must be 0 or more, or an ascending range: {value!r}")
    return type_(ends)


def named(error: msgspec.ValidationError) -> str:
    """Return what is wrong, behind the name of the field."""
    text, _, path = str(error).partition(" - at `$")
    path = path.rstrip("`").removeprefix(".")
    return f"{path}: {text}" if path else text


@lru_cache(maxsize=_CACHED_MAX)
def _selector(text: str) -> labels.Selector:
    return labels.parse(text)


@lru_cache(maxsize=_CACHED_MAX)
def _overlaid(rule: Rule, annotations: tuple[tuple[str, str], ...]) -> PodBehaviour:
    """Return a rule with what annotations say instead. Raises ValueError."""
    if not annotations:
        return rule
    given: Mapping[str, str] = {key.removeprefix(PREFIX): value for key, value in annotations}
    if unknown := given.keys() - set(PodBehaviour.__struct_fields__):
        raise ValueError(f"annotation {PREFIX}{min(unknown)}: there is no such setting")
    try:
        told = msgspec.convert(given, PodBehaviour, strict=False, dec_hook=convert)
    except msgspec.ValidationError as error:
        raise ValueError(f"annotation {PREFIX}{named(error)}") from error
    return msgspec.structs.replace(rule, **{name: getattr(told, name) for name in given})


def _seconds(text: str) -> float:
    return durations.parse(text) / _NANOS


def _amount(text: str) -> float:
    return float(quantity.parse(text))


_PARSERS: Final[Mapping[type, Callable[[str], float]]] = {
    Seconds: _seconds,
    Cores: _amount,
    Bytes: _amount,
}
_USUAL: Final = Rule()
