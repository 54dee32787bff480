"""Compares an unschedulable pod with the nodes, so that `pybernetes why` can give exact advice.

The scheduler says only "Insufficient cpu". This module finds out how much is missing, which pods
hold it, and which `pybernetes up` command would make room. Amounts of CPU are in millicores. A
*real* node is one that is not simulated.
"""

import re
from collections.abc import Iterator, Mapping
from decimal import Decimal
from functools import partial
from itertools import islice
from typing import Final

from pybernetes.api.apps_v1 import ReplicaSet, StatefulSet
from pybernetes.api.core_v1 import Node, Pod
from pybernetes.machinery import quantity, well_known
from pybernetes.rules import node_labels, pod_resources, taints
from pybernetes.rules.pod_resources import CPU, MEMORY

from . import changes, steps
from .findings import Ref
from .inquiry import NAMES_SHOWN, Inquiry
from .steps import Steps

NODES_COMPARED: Final = 20
"""How many of the nodes that could run a pod are searched for the one with the most room."""
_INSUFFICIENT: Final = re.compile(r"Insufficient ([^\s,]+)")
"""Finds the resources in the scheduler's message, which is worded as in Kubernetes."""
_MILLI: Final = 1000
_RESIZE_UNITS: Final = {CPU: _MILLI, MEMORY: 1 << 30}
"""The resources that `up` can resize, and the multiple to which a new size is rounded up."""


def lacks_resources(pod: Pod) -> bool:
    """Return whether the scheduler has found a node too full for a pod."""
    return any(_INSUFFICIENT.search(condition.message) for condition in pod.status.conditions)


def explain_insufficient_resources(
    inquiry: Inquiry, pod: Pod, reasons: str
) -> tuple[list[str], Steps]:
    """Return evidence and steps for the insufficient resources in the scheduler's `reasons`.

    Both are empty if there is no such resource, or if the nodes have not been read.
    """
    if not inquiry.snapshot.has_read(Node):
        return [], ()
    evidence = []
    advice = ""
    resize_flags = []
    for resource in _INSUFFICIENT.findall(reasons):
        request = pod_resources.requested(pod.spec).get(resource)
        if not request:
            continue
        largest = inquiry.cached(
            ("largest", resource), partial(_largest_allocatable, inquiry, resource)
        )
        request_text = _format_amount(resource, request)
        largest_text = _format_amount(resource, largest)
        evidence.append(
            f"The pod requests {resource}: {request_text}; the largest node has {largest_text}."
        )
        if request > largest:
            advice = f"No node is large enough, even when empty. Lower the pod's {resource} request"
            if resource == CPU and request_text.isdecimal():
                advice += f" ({request_text} means whole CPUs; {request_text}m means thousandths)"
        # All pods of one workload share this result.
        cache_key = ("roomiest", resource, inquiry.top_owner(pod))
        node = inquiry.cached(cache_key, partial(_node_with_most_room, inquiry, pod, resource))
        if node is None:
            continue
        if request <= largest:
            evidence += _describe_holders(inquiry, node, resource)
        if not _can_enlarge(node, resource, largest):
            continue
        shortfall = request - _free_amount(inquiry, node, resource)
        is_probably_typo = request > 2 * largest
        if is_probably_typo:  # mention the flag, but suggest no size
            advice += f", or raise --node-{resource}"
        elif shortfall > 0:
            resize_flags.append(_resize_flag(node, resource, shortfall))
    if not evidence:
        return [], ()
    next_steps = changes.edit_pod_spec(
        inquiry, pod, advice or "Unless you add nodes, lower the pod's requests"
    )
    if resize_flags and inquiry.snapshot.can_resize_nodes:
        hint = (
            "On a single machine, enlarge the nodes; their pods keep running on the same hardware"
        )
        next_steps = steps.on_host(hint, " ".join(["pybernetes up", *resize_flags])) + next_steps
    return evidence, next_steps


def _can_enlarge(node: Node, resource: str, largest: int) -> bool:
    """Return whether a flag of `up` can give a node more of a resource.

    The flags set the size of all real nodes at once. A size based on a smaller node could shrink
    the others, so only the largest node qualifies.
    """
    is_largest = pod_resources.amounts(node.status.allocatable).get(resource) == largest
    is_real = node_labels.SIMULATED not in node.metadata.labels
    return resource in _RESIZE_UNITS and is_largest and is_real


def _resize_flag(node: Node, resource: str, shortfall: int) -> str:
    """Return the flag of `up` that adds at least `shortfall` to a node's capacity."""
    needed = pod_resources.amounts(node.status.capacity).get(resource, 0) + shortfall
    unit = _RESIZE_UNITS[resource]
    rounded_up = (needed + unit - 1) // unit * unit
    return f"--node-{resource} {_format_amount(resource, rounded_up)}"


def node_to_label(inquiry: Inquiry, pod: Pod, labels: Mapping[str, str]) -> Ref | None:
    """Return a node that would match the pod's nodeSelector with these labels added, if any.

    The node must be schedulable, and the pod must tolerate its taints.
    """
    return next(map(Ref.of, _accepting_nodes(inquiry, pod, labels)), None)


def anti_affinity_steps(inquiry: Inquiry, pod: Pod) -> Steps:
    """Return the steps for a pod that fits no node because of its required anti-affinity."""
    advice = "Unless you add nodes, run fewer replicas or make the podAntiAffinity preferred"
    next_steps = changes.edit_pod_spec(inquiry, pod, advice)
    snapshot = inquiry.snapshot
    if not (snapshot.can_resize_nodes and snapshot.has_read(Node) and _fits_any_new_node(pod)):
        return next_steps
    nodes = snapshot.list(Node)
    real_count = sum(node_labels.SIMULATED not in node.metadata.labels for node in nodes)
    needed = real_count + _replicas_without_node(inquiry, pod)
    hint = "Anti-affinity allows one of these pods on each node. On a single machine, add nodes"
    return steps.on_host(hint, f"pybernetes up --nodes {needed}") + next_steps


def _fits_any_new_node(pod: Pod) -> bool:
    """Return whether a pod only needs a node of its own, and no particular labels on it."""
    affinity = pod.spec.affinity
    if affinity is None or affinity.pod_anti_affinity is None:
        return False
    node_affinity = affinity.node_affinity
    if node_affinity and node_affinity.required_during_scheduling_ignored_during_execution:
        return False
    if pod.spec.node_selector.keys() - {well_known.OS, well_known.ARCH}:
        return False
    terms = affinity.pod_anti_affinity.required_during_scheduling_ignored_during_execution
    return {term.topology_key for term in terms} == {well_known.HOSTNAME}


def _replicas_without_node(inquiry: Inquiry, pod: Pod) -> int:
    """Return how many replicas of a pod's workload need a node, even if not yet created."""
    controller = inquiry.snapshot.controller_of(pod)
    if not isinstance(controller, ReplicaSet | StatefulSet):
        return 1

    def compute() -> int:
        pods = (owned for owned in inquiry.snapshot.owned_by(controller) if isinstance(owned, Pod))
        scheduled_count = sum(bool(replica.spec.node_name) for replica in pods)
        return max(1, (controller.spec.replicas or 1) - scheduled_count)

    return inquiry.cached(("without node", Ref.of(controller)), compute)


def _accepting_nodes(inquiry: Inquiry, pod: Pod, extra_labels: Mapping[str, str]) -> Iterator[Node]:
    """Yield the nodes whose taints and labels, with `extra_labels` added, allow a pod."""
    for node in inquiry.cached("nodes", lambda: sorted(inquiry.snapshot.list(Node), key=Ref.of)):
        blocking_taints = (
            taint for taint in node.spec.taints if taint.effect != "PreferNoSchedule"
        )
        if (
            not node.spec.unschedulable
            and all(taints.tolerates(pod.spec.tolerations, taint) for taint in blocking_taints)
            and pod.spec.node_selector.items() <= {**node.metadata.labels, **extra_labels}.items()
        ):
            yield node


def _node_with_most_room(inquiry: Inquiry, pod: Pod, resource: str) -> Node | None:
    nodes = islice(_accepting_nodes(inquiry, pod, extra_labels={}), NODES_COMPARED)
    return max(nodes, key=lambda node: _free_amount(inquiry, node, resource), default=None)


def _requests_by_pod(inquiry: Inquiry, node: Node, resource: str) -> dict[Ref, int]:
    """Return how much of a resource each of a node's pods holds, the largest amount first."""

    def compute() -> dict[Ref, int]:
        amounts = {
            Ref.of(pod): pod_resources.requested(pod.spec).get(resource, 0)
            for pod in inquiry.snapshot.pods_on(node.metadata.name)
            if pod.status.phase not in ("Succeeded", "Failed")
        }
        largest_first = sorted(amounts, key=lambda ref: (-amounts[ref], ref))
        return {ref: amounts[ref] for ref in largest_first if amounts[ref]}

    return inquiry.cached(("requests", node.metadata.name, resource), compute)


def _free_amount(inquiry: Inquiry, node: Node, resource: str) -> int:
    allocatable = pod_resources.amounts(node.status.allocatable).get(resource, 0)
    return allocatable - sum(_requests_by_pod(inquiry, node, resource).values())


def _describe_holders(inquiry: Inquiry, node: Node, resource: str) -> Iterator[str]:
    """Yield sentences that say which pods hold a node's resource."""
    if requests := _requests_by_pod(inquiry, node, resource):
        pods = ", ".join(
            f"{ref.namespace}/{ref.name} ({_format_amount(resource, amount)})"
            for ref, amount in islice(requests.items(), NAMES_SHOWN)
        )
        if len(requests) > NAMES_SHOWN:
            pods += f" and {len(requests) - NAMES_SHOWN} more"
        free = _format_amount(resource, max(0, _free_amount(inquiry, node, resource)))
        yield f"{Ref.of(node).title} has {free} left; its {resource} is held by {pods}."
    if not inquiry.snapshot.has_read(Pod):
        yield f"Pods of other namespaces, which were not read, may hold its {resource}."


def _largest_allocatable(inquiry: Inquiry, resource: str) -> int:
    amounts = (
        pod_resources.amounts(node.status.allocatable) for node in inquiry.snapshot.list(Node)
    )
    return max((amount.get(resource, 0) for amount in amounts), default=0)


def _format_amount(resource: str, amount: int) -> str:
    """Format an amount as a quantity, such as `500m` or `2Gi`, in the shortest notation."""
    if resource == CPU:
        return quantity.format_like(Decimal(amount) / _MILLI, "1")
    binary = quantity.format_like(Decimal(amount), "1Ki")
    decimal = quantity.format_like(Decimal(amount), "1k")
    return min(binary, decimal, key=len)
