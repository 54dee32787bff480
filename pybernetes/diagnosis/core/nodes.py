"""Nodes that are not ready, or under pressure."""

from collections.abc import Iterator
from typing import Final

from pybernetes.api.core_v1 import Node
from pybernetes.contracts.node_autoscaling import SCALE_DOWN_STATUS
from pybernetes.machinery.conditions import is_ready

from . import steps
from .findings import WARNING, Ref
from .inquiry import CONTROLLER_GRACE, Cause, Inquiry, condition, created, pluralize, waiting

_PRESSURES: Final = {
    "MemoryPressure": ("is low on memory", "Free memory, or set the pods' memory requests"),
    "DiskPressure": ("is low on disk space", "Free disk space on the node"),
    "PIDPressure": ("is low on process IDs", "Find the pod that starts too many processes"),
    "NetworkUnavailable": ("has no pod network", "Check the node's network and routes"),
}


def check(inquiry: Inquiry, node: Node) -> Iterator[Cause]:
    """Yield a node's faults. A cordoned node is healthy."""
    if not is_ready(node):
        yield _not_ready_cause(inquiry, node)
        return
    for each in node.status.conditions:
        if each.status == "True" and each.type in _PRESSURES:
            ref = Ref.of(node)
            problem, advice = _PRESSURES[each.type]
            evidence = [f"{each.reason}: {each.message}"]
            pods = inquiry.snapshot.pods_on(ref.name)
            if evicted := sum(pod.status.reason == "Evicted" for pod in pods):
                evidence.append(f"It has evicted {pluralize(evicted, 'pod')}.")
            summary = f'Node "{ref.name}" {problem}.'
            step = steps.kubectl(advice, "describe", ref)
            yield Cause(each.type, summary, (ref,), evidence, step, WARNING)
    if inquiry.is_explaining and (status := node.metadata.annotations.get(SCALE_DOWN_STATUS)):
        ref = Ref.of(node)
        step = steps.kubectl("See its pods and their requests", "describe", ref)
        yield waiting(ref, f'The autoscaler has not removed node "{ref.name}": {status}.', (), step)


def not_ready(inquiry: Inquiry, name: str) -> Cause | None:
    """Return why a node is not ready; None if it is, or if that is unknown."""

    def examine() -> Cause | None:
        node = inquiry.snapshot.get(Node, "", name)
        return None if node is None or is_ready(node) else _not_ready_cause(inquiry, node)

    return inquiry.once((Node, name), examine)


def all_not_ready(inquiry: Inquiry) -> Cause | None:
    """Return why the first node is not ready, if none is."""

    def examine() -> Cause | None:
        nodes = inquiry.snapshot.list(Node)
        if not nodes or not inquiry.snapshot.has_read(Node) or any(map(is_ready, nodes)):
            return None
        return not_ready(inquiry, min(each.metadata.name for each in nodes))

    return inquiry.once(Node, examine)


def _not_ready_cause(inquiry: Inquiry, node: Node) -> Cause:
    ref = Ref.of(node)
    ready = condition(node, "Ready")
    evidence = [f"{ready.reason}: {ready.message}" if ready else "It has reported no status."]
    pods = inquiry.snapshot.pods_on(ref.name)
    if count := sum(each.status.phase not in ("Succeeded", "Failed") for each in pods):
        evidence.append(f"It has {pluralize(count, 'pod')}.")
    step = steps.kubectl("Check the machine and its node agent (kubelet)", "describe", ref)
    summary = f'Node "{ref.name}" is not ready.'
    due = created(node) + CONTROLLER_GRACE
    return Cause("NodeNotReady", summary, (ref,), evidence, step, due=due)
