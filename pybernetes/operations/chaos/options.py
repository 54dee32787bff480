"""The flags of a chaos run, their validation, and the command that repeats the run. Pure."""

import math
import shlex
from collections.abc import Sequence
from dataclasses import fields

from pybernetes.cluster.spec import ClusterError
from pybernetes.machinery import labels
from pybernetes.machinery.errors import ApiError
from pybernetes.primitives.dataclass import dataclass

from .schedule import KILL_POD, KINDS, NODE_KINDS, PROCESS_KINDS
from .verdict import Limits

SECONDS_MAX = 3_600
CHECK_TIMEOUT_S = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """One field for each flag. None and empty values stand for a flag that was not given."""

    seed: int
    seconds: float
    faults: tuple[str, ...]
    targets: tuple[str, ...] = ()
    nodes: tuple[str, ...] = ()
    nodes_at_once: int | None = None
    node_seconds: tuple[float, ...] = ()
    pods: str = ""
    namespace: str = ""
    url: str = ""
    max_failed: int | None = None
    max_outage: float | None = None
    check: str | None = None
    check_timeout: float | None = None

    @property
    def limits(self) -> Limits:
        """The limits for the requests to the URL."""
        return Limits(failed_max=self.max_failed, outage_max_s=self.max_outage)

    def faults_among(self, kinds: Sequence[str]) -> list[str]:
        """Return the entries of --faults that are among `kinds`."""
        return [kind for kind in self.faults if kind in kinds]


def validate(options: Options) -> None:
    """Raise ClusterError for an invalid value, and for a flag that would have no effect."""
    _validate_values(options)
    node_faults = f"a node fault in --faults: {', '.join(NODE_KINDS)}"
    if not options.faults_among(PROCESS_KINDS):
        _forbid(options, ("targets",), "kill or freeze in --faults; nodes are chosen with --nodes")
    if not options.faults_among(NODE_KINDS):
        _forbid(options, ("nodes", "nodes_at_once", "node_seconds"), node_faults)
    if KILL_POD not in options.faults:
        _forbid(options, ("pods", "namespace"), f"{KILL_POD} in --faults")
    elif not options.pods.strip():
        raise ClusterError(f"the fault {KILL_POD} needs a label selector, as in --pods app=web")
    if not options.url:
        _forbid(options, ("max_failed", "max_outage"), "--url, whose requests it limits")
    if options.check is None:
        _forbid(options, ("check_timeout",), "--check")


def _validate_values(options: Options) -> None:
    check_duration("--seconds", options.seconds)
    for kind in options.faults:
        if kind not in KINDS:
            supported = ", ".join(f'"{name}"' for name in KINDS)
            raise ClusterError(
                f'--faults: Unsupported value: "{kind}": supported values: {supported}'
            )
    for duration_s in options.node_seconds:
        check_duration("--node-seconds", duration_s)
        if duration_s > options.seconds:
            raise ClusterError(
                f"--node-seconds: Invalid value: {duration_s:g}: must not exceed --seconds"
            )
    if options.check_timeout is not None:
        check_duration("--check-timeout", options.check_timeout)
    if options.check is not None and not options.check.strip():
        raise ClusterError("--check: Required value")
    for flag, limit in (("--max-failed", options.max_failed), ("--max-outage", options.max_outage)):
        if limit is not None and not 0 <= limit < math.inf:
            raise ClusterError(f"{flag}: Invalid value: {limit}: must be 0 or more")
    try:
        labels.parse(options.pods)
    except ApiError as error:
        raise ClusterError(f"--pods: {error.message}") from error


def check_duration(flag: str, seconds: float) -> None:
    """Raise ClusterError unless a flag's number of seconds is positive and not too large."""
    if not 0 < seconds <= SECONDS_MAX:
        raise ClusterError(f"{flag}: Invalid value: {seconds}: must be in (0, {SECONDS_MAX}]")


def _forbid(options: Options, names: Sequence[str], missing: str) -> None:
    for name in names:
        if _is_given(getattr(options, name)):
            raise ClusterError(f"{_flag(name)} needs {missing}")


def format_flags(options: Options) -> str:
    """Return the flags for a shell."""
    values = {field.name: getattr(options, field.name) for field in fields(options)}
    return " ".join(
        f"{_flag(name)}={shlex.quote(_format_value(value))}"
        for name, value in values.items()
        if _is_given(value)
    )


def _format_value(value: object) -> str:
    if isinstance(value, tuple):
        return ",".join(map(_format_value, value))
    return str(value).removesuffix(".0") if isinstance(value, float) else str(value)


def _is_given(value: object) -> bool:
    return value not in (None, "", ())


def _flag(name: str) -> str:
    return "--" + name.replace("_", "-")
