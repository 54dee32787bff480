"""The rules of `pybernetes why` for nodes that are not ready, or under pressure."""

from collections.abc import Iterator
from typing import Final

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.contracts.node_autoscaling import SCALE_DOWN_STATUS
from pybernetes.machinery.conditions import is_ready
from pybernetes.rules.node_selectors import pod_selects

from . import node_faults, steps
from .findings import WARNING, Ref
from .inquiry import (
    CONTROLLER_GRACE,
    Cause,
    Inquiry,
    creation_time,
    find_condition,
    pluralize,
    waiting_cause,
)

_PRESSURES: Final = {
    "MemoryPressure": ("is low on memory", "Free memory, or set the pods' memory requests"),
    "DiskPressure": ("is low on disk space", "Free disk space on the node"),
    "PIDPressure": ("is low on process IDs", "Find the pod that starts too many processes"),
    "NetworkUnavailable": ("has no pod network", "Check the node's network and routes"),
}
"""The description and the advice for each node condition that is a problem while it is True."""


def check(inquiry: Inquiry, node: Node) -> Iterator[Cause]:
    """Yield a node's faults. A cordoned node is healthy."""
    if cause := node_faults.check(inquiry, node.metadata.name):
        yield cause
    if node_faults.hides_status(inquiry, node.metadata.name):
        return
    if not is_ready(node):
        yield _not_ready_cause(inquiry, node)
        return
    for pressure in node.status.conditions:
        if pressure.status == "True" and pressure.type in _PRESSURES:
            ref = Ref.of(node)
            problem, advice = _PRESSURES[pressure.type]
            evidence = [f"{pressure.reason}: {pressure.message}"]
            pods = inquiry.snapshot.pods_on(ref.name)
            if evicted := sum(pod.status.reason == "Evicted" for pod in pods):
                evidence.append(f"It has evicted {pluralize(evicted, 'pod')}.")
            summary = f'Node "{ref.name}" {problem}.'
            next_steps = steps.kubectl(advice, "describe", ref)
            yield Cause(
                reason=pressure.type,
                summary=summary,
                chain=(ref,),
                evidence=evidence,
                next_steps=next_steps,
                severity=WARNING,
            )
    # In this annotation, the node autoscaler explains why it has not removed the node.
    scale_down_status = node.metadata.annotations.get(SCALE_DOWN_STATUS)
    if scale_down_status and inquiry.wants_details:
        ref = Ref.of(node)
        next_steps = steps.kubectl("See its pods and their requests", "describe", ref)
        yield waiting_cause(
            ref,
            f'The autoscaler has not removed node "{ref.name}": {scale_down_status}.',
            next_steps=next_steps,
        )


def check_ready(inquiry: Inquiry, name: str) -> Cause | None:
    """Return why a node is cut off or not ready; None if it is ready, or if that is unknown."""

    def examine() -> Cause | None:
        if node_faults.hides_status(inquiry, name):
            return node_faults.check(inquiry, name)
        node = inquiry.snapshot.get(Node, "", name)
        return None if node is None or is_ready(node) else _not_ready_cause(inquiry, node)

    return inquiry.cached(("node not ready", name), examine)


def check_any_ready(inquiry: Inquiry) -> Cause | None:
    """If no node is ready, return the cause for the first by name; otherwise None."""

    def examine() -> Cause | None:
        nodes = inquiry.snapshot.list(Node)
        # If the snapshot lacks some nodes, one of those may be ready.
        if not nodes or not inquiry.snapshot.has_read(Node) or any(map(is_ready, nodes)):
            return None
        return check_ready(inquiry, min(node.metadata.name for node in nodes))

    return inquiry.cached("no node ready", examine)


def check_candidates(inquiry: Inquiry, pod: Pod) -> Cause | None:
    """Return the cause for the first node that a pod selects, but that is not ready."""

    def list_unready() -> list[Node]:
        unready = [node for node in inquiry.snapshot.list(Node) if not is_ready(node)]
        return sorted(unready, key=lambda node: node.metadata.name)

    def examine() -> Cause | None:
        for node in inquiry.cached("unready nodes", list_unready):
            if pod_selects(pod.spec, node.metadata.name, node.metadata.labels):
                return check_ready(inquiry, node.metadata.name)
        return None

    node_affinity = pod.spec.affinity and pod.spec.affinity.node_affinity
    selection = (frozenset(pod.spec.node_selector.items()), node_affinity)
    return inquiry.cached(("unready candidate", selection), examine)


def _not_ready_cause(inquiry: Inquiry, node: Node) -> Cause:
    ref = Ref.of(node)
    ready = find_condition(node, "Ready")
    evidence = [f"{ready.reason}: {ready.message}" if ready else "It has reported no status."]
    pods = inquiry.snapshot.pods_on(ref.name)
    if count := sum(pod.status.phase not in ("Succeeded", "Failed") for pod in pods):
        evidence.append(f"It has {pluralize(count, 'pod')}.")
    next_steps = steps.kubectl("Check the machine and its node agent (kubelet)", "describe", ref)
    summary = f'Node "{ref.name}" is not ready.'
    # A new node needs a moment to become ready.
    report_after = creation_time(node) + CONTROLLER_GRACE
    return Cause(
        reason="NodeNotReady",
        summary=summary,
        chain=(ref,),
        evidence=evidence,
        next_steps=next_steps,
        report_after=report_after,
    )
