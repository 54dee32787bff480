"""Summarizes an object for the web console: a state, and a one-line detail such as "2/3 ready"."""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from pybernetes.api.apps_v1 import DaemonSet, Deployment, StatefulSet
from pybernetes.api.autoscaling_v2 import HorizontalPodAutoscaler
from pybernetes.api.batch_v1 import Job
from pybernetes.api.core_v1 import Node, PersistentVolume, PersistentVolumeClaim, Pod, Service

from . import pod_states
from .pod_states import State

PORTS_SHOWN: Final = 3

_STATE_BY_VOLUME_PHASE: Final[Mapping[str, State]] = {
    "Pending": "busy",
    "Released": "idle",
    "Lost": "error",
    "Failed": "error",
}
"""All other phases of a PV or PVC are ok."""
_NODE_PROBLEMS: Final = ("MemoryPressure", "DiskPressure", "PIDPressure", "NetworkUnavailable")

PodCounts = Mapping[State, int]
"""How many of a workload's pods are in each state, such as `{"ok": 2, "busy": 1}`."""


class Summary(NamedTuple):
    """What the console shows of an object besides its name."""

    state: State
    detail: str


def of_object(obj: Any) -> Summary:
    """Summarize an object from its own fields. Workloads need `of_workload`."""
    if isinstance(obj, Pod):
        return Summary(pod_states.state(obj), pod_states.status(obj))
    if obj.metadata.deletion_timestamp is not None:
        return Summary("idle", "Terminating")
    if isinstance(obj, Node):
        return _of_node(obj)
    if isinstance(obj, Service):
        return Summary("ok", obj.spec.external_name or _format_ports(obj))
    if isinstance(obj, PersistentVolumeClaim | PersistentVolume):
        return Summary(_STATE_BY_VOLUME_PHASE.get(obj.status.phase, "ok"), obj.status.phase)
    if isinstance(obj, HorizontalPodAutoscaler):
        return Summary("ok", f"{obj.spec.min_replicas} to {obj.spec.max_replicas} replicas")
    return Summary("ok", "")


def of_workload(obj: Any, pods: PodCounts) -> Summary:
    """Summarize a Job or a workload that has replicas."""
    if obj.metadata.deletion_timestamp is not None:
        return Summary("idle", "Terminating")
    if isinstance(obj, Job):
        return _of_job(obj, pods)
    if isinstance(obj, DaemonSet):
        desired = obj.status.desired_number_scheduled
        ready = obj.status.number_ready
    else:
        desired = 1 if obj.spec.replicas is None else obj.spec.replicas
        ready = obj.status.ready_replicas
    detail = f"{ready}/{desired} ready"
    is_rolling = _is_rolling_out(obj, desired)
    if ready >= desired and not is_rolling:
        return Summary("ok" if desired else "idle", detail)
    is_stuck = any(
        (condition.type, condition.status) in (("Progressing", "False"), ("ReplicaFailure", "True"))
        for condition in obj.status.conditions
    )
    if is_stuck or _has_failing(pods):
        return Summary("warning" if ready else "error", detail)
    return Summary("busy", detail)


def of_pods(pods: PodCounts) -> Summary:
    """Summarize an owner from its pods alone."""
    ready = pods.get("ok", 0)
    active = sum(pods.values()) - pods.get("idle", 0)
    detail = f"{ready}/{active} ready"
    if _has_failing(pods):
        return Summary("warning" if ready else "error", detail)
    if ready < active:
        return Summary("busy", detail)
    return Summary("ok" if active else "idle", detail)


def _has_failing(pods: PodCounts) -> bool:
    return bool(pods.get("error") or pods.get("warning"))


def _is_rolling_out(obj: Any, desired: int) -> bool:
    status = obj.status
    if status.observed_generation < obj.metadata.generation:
        return True
    if isinstance(obj, Deployment):
        # `status.replicas` includes old pods, so the rollout lasts until they are gone.
        return not obj.spec.paused and status.updated_replicas < max(desired, status.replicas)
    if not isinstance(obj, StatefulSet | DaemonSet) or obj.spec.update_strategy.type == "OnDelete":
        return False
    if isinstance(obj, DaemonSet):
        return obj.status.updated_number_scheduled < desired
    rolling = obj.spec.update_strategy.rolling_update
    partition = (rolling.partition or 0) if rolling else 0
    # A StatefulSet does not update the pods whose ordinal is below the partition.
    return obj.status.updated_replicas < desired - partition


def _of_job(job: Job, pods: PodCounts) -> Summary:
    conditions = {
        condition.type for condition in job.status.conditions if condition.status == "True"
    }
    if "Failed" in conditions:
        return Summary("error", "Failed")
    if "Complete" in conditions:
        return Summary("idle", "Complete")
    if job.spec.suspend:
        return Summary("idle", "Suspended")
    detail = f"{job.status.succeeded}/{job.spec.completions or 1} succeeded"
    if pods.get("ok"):
        return Summary("ok", detail)
    return Summary("warning" if _has_failing(pods) else "busy", detail)


def _of_node(node: Node) -> Summary:
    conditions = {condition.type: condition.status for condition in node.status.conditions}
    if conditions.get("Ready") != "True":
        return Summary("error" if "Ready" in conditions else "busy", "NotReady")
    for problem in _NODE_PROBLEMS:
        if conditions.get(problem) == "True":
            return Summary("warning", problem)
    if node.spec.unschedulable:
        return Summary("idle", "SchedulingDisabled")
    return Summary("ok", "Ready")


def _format_ports(service: Service) -> str:
    ports = []
    for port in service.spec.ports:
        node_port = f":{port.node_port}" if port.node_port else ""
        ports.append(f"{port.port}{node_port}/{port.protocol or 'TCP'}")
    return abbreviate(ports, PORTS_SHOWN)


def abbreviate(words: list[str], limit: int) -> str:
    """Join the first `limit` words, and count the rest: "a, b, c +2"."""
    more = f" +{len(words) - limit}" if len(words) > limit else ""
    return ", ".join(words[:limit]) + more
