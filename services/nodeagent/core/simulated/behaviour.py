"""How a simulated pod behaves: when it starts, becomes ready and exits, and what it uses. Pure.

Users write `Rule`s, which select pods, and annotations, which override a rule for one pod.
`behaviour_of` resolves both into a `Behaviour`. A value may be a range such as `1s..5s`; each pod
gets a stable value within it.
"""

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Annotated, Any, Final
from zlib import crc32

import msgspec

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery import durations, labels, quantity
from pybernetes.machinery.errors import BadRequest
from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import memoized
from pybernetes.rules.pod_resources import is_sidecar

PREFIX: Final = "simulated.pybernetes.io/"
"""The annotation prefix, followed by a field name of PodBehaviour."""
INVALID: Final = "CreateContainerConfigError"
"""The waiting reason of a pod whose settings are invalid."""
_ENDLESS: Final = ("never", "forever")
_POD_ONLY_FIELDS: Final = ("starts", "stops", "cpu", "memory", "load")
"""The fields that a rule for one container cannot have."""
_NANOS_PER_SECOND: Final = 1e9
_CRC_END: Final = 1 << 32


class Span(tuple[float, float]):
    """A range (low, high), from which each pod gets one value.

    The two are equal for a fixed value.
    """

    __slots__ = ()

    @property
    def is_range(self) -> bool:
        low, high = self
        return low != high

    def of(self, pod: Pod) -> float:
        """Return the pod's value, derived from its UID."""
        low, high = self
        if not self.is_range:
            return low
        # The UID's checksum divided by _CRC_END is a stable fraction between 0 and 1.
        return low + (high - low) * crc32(pod.metadata.uid.encode()) / _CRC_END


class Seconds(Span):
    """Durations, such as `1m30s`."""


class Delay(Span):
    """Durations, or `never` or `forever`."""


class Cores(Span):
    """CPU quantities, such as `250m`."""


class Bytes(Span):
    """Memory quantities, such as `100Mi`."""


class PodBehaviour(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The configured behaviour of a pod's containers."""

    starts: Delay = Delay((0, 0))
    """Time until the containers start."""
    ready: Delay = Delay((0, 0))
    """Time from start until ready."""
    lasts: Delay | None = None
    """Run time; None is the default for the kind of container."""
    stops: Delay = Delay((0, 0))
    """Time to stop when the pod is deleted, capped by the grace period."""
    exits: Annotated[int, msgspec.Meta(ge=-(2**31), lt=2**31)] = 0
    """The exit code."""
    fails: str = ""
    """A waiting reason, such as `ErrImagePull`, that prevents the containers from starting."""
    cpu: Cores = Cores((0, 0))
    """Total CPU usage of the containers, in cores."""
    memory: Bytes = Bytes((0, 0))
    logs: str = ""


class Rule(PodBehaviour, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The behaviour of the matching pods, or of one of their containers."""

    namespace: str = ""
    selector: str = ""
    name: str = ""
    uid: str = ""
    container: str = ""
    restarts: Annotated[int, msgspec.Meta(ge=0)] | None = None
    """Limits the rule to the container's run with this restart count."""
    load: Cores | None = None
    """Total CPU usage shared by all matching pods; replaces `cpu`."""

    def __post_init__(self) -> None:
        try:
            _parse_selector(self.selector)
        except BadRequest as error:
            raise ValueError(f"selector: {error.message}") from error
        if self.load and self.load.is_range:
            raise ValueError("load: must be a single value, the total for all pods")
        if self.restarts is not None and not self.container:
            raise ValueError("container: Required value: a rule with `restarts` needs it")
        if self.restarts is not None and self.fails:
            raise ValueError("fails: Forbidden: `restarts` selects a container that has started")
        if self.container and (name := self.first_set(_POD_ONLY_FIELDS)):
            raise ValueError(f"{name}: Forbidden: it applies to a whole pod, not to a `container`")

    def first_set(self, names: Iterable[str]) -> str:
        """Return the first of the named fields that differs from its default, or ""."""
        changed = (name for name in names if getattr(self, name) != getattr(_DEFAULT_RULE, name))
        return next(changed, "")

    def matches(self, pod: Pod) -> bool:
        meta = pod.metadata
        return (
            self.namespace in ("", meta.namespace)
            and self.name in ("", meta.name)
            and self.uid in ("", meta.uid)
            and _parse_selector(self.selector).matches(meta.labels)
        )


@dataclass(frozen=True, slots=True)
class Behaviour:
    """The resolved behaviour of one pod."""

    starts_after_s: float = 0.0
    ready_after_s: float = 0.0
    """The delay from container start until it is ready."""
    lasts_s: float | None = None
    """How long the containers run; None means forever."""
    stops_after_s: float = 0.0
    exit_code: int = 0
    fails: tuple[str, str] | None = None
    """Reason and message, if its containers cannot be started."""
    cpu: float = 0.0
    memory_bytes: int = 0
    load: int | None = None
    """The index of the rule whose total CPU `load` this pod shares; if None, `cpu` applies."""
    logs: str = ""
    containers: tuple[tuple[Rule, Behaviour], ...] = ()
    """The rules for single containers, each with the behaviour that replaces the pod's."""

    def of(self, name: str, attempt: int | None = None) -> Behaviour:
        """Return the behaviour of the container `name` after `attempt` restarts.

        That is the pod's behaviour, unless a rule selects this container.
        """
        for rule, behaviour in self.containers:
            if rule.container == name and rule.restarts in (None, attempt):
                return behaviour
        return self


def behaviour_of(pod: Pod, rules: Sequence[Rule], lasts_s: float | None = None) -> Behaviour:
    """Resolve a pod's behaviour from the first matching rule, overridden by annotations.

    `lasts_s` is the default run time of its regular containers.
    """
    index, pod_rule = _first_pod_rule(pod, rules)
    annotations = pod.metadata.annotations
    overrides = tuple(
        sorted((key, annotations[key]) for key in annotations if key.startswith(PREFIX))
    )
    try:
        merged = _with_annotations(pod_rule, overrides)
    except ValueError as error:
        return Behaviour(fails=(INVALID, str(error)))
    # A pod with its own `cpu` annotation takes no share of the rule's load.
    load_rule_index = index if pod_rule.load and f"{PREFIX}cpu" not in annotations else None
    behaviour = _resolve(merged, pod, lasts_s, load_rule_index)
    container_rules = [rule for rule in rules if rule.container and rule.matches(pod)]
    if not container_rules:
        return behaviour
    # By default an init container exits at once. A sidecar gets no entry, so it never exits.
    run_times_s = {container.name: lasts_s for container in pod.spec.containers}
    run_times_s |= {init.name: 0 for init in pod.spec.init_containers if not is_sidecar(init)}
    containers = tuple(
        (rule, _resolve(rule, pod, run_times_s.get(rule.container))) for rule in container_rules
    )
    return replace(behaviour, containers=containers)


def _first_pod_rule(pod: Pod, rules: Sequence[Rule]) -> tuple[int | None, Rule]:
    """Return the first rule for the whole pod, with its index; or else the default rule."""
    for index, rule in enumerate(rules):
        if not rule.container and rule.matches(pod):
            return index, rule
    return None, _DEFAULT_RULE


def _resolve(
    configured: PodBehaviour, pod: Pod, lasts_s: float | None, load_rule_index: int | None = None
) -> Behaviour:
    """Pick the pod's value from each range. `lasts_s` is the default run time."""
    lasts_s = configured.lasts.of(pod) if configured.lasts else lasts_s
    return Behaviour(
        starts_after_s=configured.starts.of(pod),
        ready_after_s=configured.ready.of(pod),
        lasts_s=None if lasts_s == math.inf else lasts_s,
        stops_after_s=configured.stops.of(pod),
        exit_code=configured.exits,
        fails=(configured.fails, "simulated") if configured.fails else None,
        cpu=configured.cpu.of(pod),
        memory_bytes=int(configured.memory.of(pod)),
        load=load_rule_index,
        logs=configured.logs,
    )


def convert(type_: type, value: Any) -> Any:
    """The msgspec `dec_hook` for the Span types. Raises ValueError."""
    if type_ is Delay and value in _ENDLESS:
        return Delay((math.inf, math.inf))
    low_text, _, high_text = str(value).partition("..")
    parse = _PARSERS[type_]
    low = parse(low_text)
    high = parse(high_text or low_text)
    if not 0 <= low <= high:
        raise ValueError(f"must be 0 or more, or an ascending range: {value!r}")
    return type_((low, high))


def format_error(error: msgspec.ValidationError) -> str:
    """Format a validation error as `field: message`."""
    text, _, path = str(error).partition(" - at `$")
    path = path.rstrip("`").removeprefix(".")
    return f"{path}: {text}" if path else text


@memoized
def _parse_selector(text: str) -> labels.Selector:
    return labels.parse(text)


@memoized
def _with_annotations(pod_rule: Rule, annotations: tuple[tuple[str, str], ...]) -> PodBehaviour:
    """Return a rule with the annotations applied. Raises ValueError."""
    if not annotations:
        return pod_rule
    values: Mapping[str, str] = {key.removeprefix(PREFIX): value for key, value in annotations}
    if unknown := values.keys() - set(PodBehaviour.__struct_fields__):
        raise ValueError(f"annotation {PREFIX}{min(unknown)}: there is no such setting")
    try:
        parsed = msgspec.convert(values, PodBehaviour, strict=False, dec_hook=convert)
    except msgspec.ValidationError as error:
        raise ValueError(f"annotation {PREFIX}{format_error(error)}") from error
    return msgspec.structs.replace(pod_rule, **{name: getattr(parsed, name) for name in values})


def _parse_seconds(text: str) -> float:
    return durations.parse(text) / _NANOS_PER_SECOND


def _parse_amount(text: str) -> float:
    return float(quantity.parse(text))


_PARSERS: Final[Mapping[type, Callable[[str], float]]] = {
    Seconds: _parse_seconds,
    Delay: _parse_seconds,
    Cores: _parse_amount,
    Bytes: _parse_amount,
}
_DEFAULT_RULE: Final = Rule()
