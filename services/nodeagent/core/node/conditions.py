"""Node conditions, and the events for their transitions. Pure.

Source: kubelet, pkg/kubelet/nodestatus/setters.go.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Final, NamedTuple

from pybernetes.api.core_v1 import Node, NodeCondition
from pybernetes.machinery import timestamps
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class Health:
    """A node's resource pressures, and the errors that make it NotReady."""

    memory_pressure: bool = False
    disk_pressure: bool = False
    pid_pressure: bool = False
    faults: tuple[str, ...] = ()


class _ConditionText(NamedTuple):
    """A condition's reason and message, and the event reason for the transition."""

    reason: str
    message: str
    event: str


_PRESSURE_TEXTS: Final = {
    "MemoryPressure": {
        True: _ConditionText(
            "KubeletHasInsufficientMemory",
            "kubelet has insufficient memory available",
            "NodeHasInsufficientMemory",
        ),
        False: _ConditionText(
            "KubeletHasSufficientMemory",
            "kubelet has sufficient memory available",
            "NodeHasSufficientMemory",
        ),
    },
    "DiskPressure": {
        True: _ConditionText(
            "KubeletHasDiskPressure", "kubelet has disk pressure", "NodeHasDiskPressure"
        ),
        False: _ConditionText(
            "KubeletHasNoDiskPressure", "kubelet has no disk pressure", "NodeHasNoDiskPressure"
        ),
    },
    "PIDPressure": {
        True: _ConditionText(
            "KubeletHasInsufficientPID",
            "kubelet has insufficient PID available",
            "NodeHasInsufficientPID",
        ),
        False: _ConditionText(
            "KubeletHasSufficientPID",
            "kubelet has sufficient PID available",
            "NodeHasSufficientPID",
        ),
    },
}
"""The texts of each pressure condition, for when it is true and when it is false."""
READY: Final = "Ready"


def conditions(health: Health, node: Node, now: datetime) -> list[Json]:
    """Return the node conditions; unchanged ones keep their lastTransitionTime."""
    pressures = (health.memory_pressure, health.disk_pressure, health.pid_pressure)
    computed = [
        _condition(node, now, name, has_pressure, texts[has_pressure])
        for (name, texts), has_pressure in zip(_PRESSURE_TEXTS.items(), pressures, strict=True)
    ]
    # `events` chooses the event reasons of the Ready condition itself.
    ready = _ConditionText("KubeletReady", "kubelet is posting ready status", event="")
    if health.faults:
        ready = _ConditionText("KubeletNotReady", _aggregate(health.faults), event="")
    return [*computed, _condition(node, now, READY, not health.faults, ready)]


def events(node: Node, computed: Sequence[Json]) -> Iterator[str]:
    """Yield event reasons for the conditions that differ from the Node's status.

    The initial Ready condition produces no event.
    """
    for condition in computed:
        reported = find_condition(node, condition["type"])
        if reported is not None and reported.status == condition["status"]:
            continue
        is_true = condition["status"] == "True"
        if condition["type"] != READY:
            yield _PRESSURE_TEXTS[condition["type"]][is_true].event
        elif reported is not None:
            yield "NodeReady" if is_true else "NodeNotReady"


def find_condition(node: Node, type_: str) -> NodeCondition | None:
    """Return the Node's condition of this type, if any."""
    return next(
        (condition for condition in node.status.conditions if condition.type == type_), None
    )


def _condition(node: Node, now: datetime, type_: str, is_true: bool, text: _ConditionText) -> Json:
    reported = find_condition(node, type_)
    value = "True" if is_true else "False"
    transitioned_at = (
        reported.last_transition_time if reported and reported.status == value else None
    )
    return {
        "type": type_,
        "status": value,
        "reason": text.reason,
        "message": text.message,
        "lastHeartbeatTime": timestamps.format(now),
        "lastTransitionTime": timestamps.format(transitioned_at or now),
    }


def _aggregate(faults: Sequence[str]) -> str:
    """Join errors as Kubernetes does."""
    return faults[0] if len(faults) == 1 else f"[{', '.join(faults)}]"
