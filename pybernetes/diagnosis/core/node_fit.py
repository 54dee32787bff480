"""Compares an unschedulable pod with the nodes, so that the advice can help."""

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
RESIZE: Final = "pybernetes up --node"
"""The start of the commands that enlarge or add nodes."""
_INSUFFICIENT: Final = re.compile(r"Insufficient ([^\s,]+)")
_MILLI: Final = 1000
_SIZE_STEPS: Final = {CPU: _MILLI, MEMORY: 1 << 30}
"""The resources that `up` can resize, and the multiple to which a new size is rounded up."""


def lacks_resources(pod: Pod) -> bool:
    """Return whether the scheduler has found a node too full for a pod."""
    return any(_INSUFFICIENT.search(each.message) for each in pod.status.conditions)


def sizes(inquiry: Inquiry, pod: Pod, reasons: str) -> tuple[list[str], Steps]:
    """Return evidence about each insufficient resource, and the steps if there is one."""
    evidence = []
    advice = ""
    flags = []
    for name in _INSUFFICIENT.findall(reasons) if inquiry.snapshot.has_read(Node) else ():
        if not (request := pod_resources.requested(pod.spec).get(name)):
            continue
        largest = inquiry.once(("largest", name), partial(_largest, inquiry, name))
        wanted = _format(name, request)
        size = _format(name, largest)
        evidence.append(f"The pod requests {name}: {wanted}; the largest node has {size}.")
        if request > largest:
            advice = f"No node is large enough, even when empty. Lower the pod's {name} request"
            if name == CPU and wanted.isdecimal():
                advice += f" ({wanted} means whole CPUs; {wanted}m means thousandths)"
        key = ("roomiest", name, inquiry.top(pod))
        if (node := inquiry.once(key, partial(_roomiest, inquiry, pod, name))) is None:
            continue
        evidence += _holders(inquiry, node, name) if request <= largest else ()
        is_largest = pod_resources.amounts(node.status.allocatable).get(name) == largest
        # The flags set the size of all real nodes, and must not shrink one.
        if name in _SIZE_STEPS and is_largest and node_labels.SIMULATED not in node.metadata.labels:
            if request > 2 * largest:  # more likely a mistake than a size to grant
                advice += f", or raise --node-{name}"
            elif (lacking := request - _free(inquiry, node, name)) > 0:
                needed = pod_resources.amounts(node.status.capacity).get(name, 0) + lacking
                flags.append(f"--node-{name} {_format(name, needed + -needed % _SIZE_STEPS[name])}")
    if not evidence:
        return [], ()
    step = changes.step(inquiry, pod, advice or "Unless you add nodes, lower the pod's requests")
    if flags:
        hint = (
            "On a single machine, enlarge the nodes; their pods keep running on the same hardware"
        )
        step = steps.on_host(hint, " ".join(["pybernetes up", *flags])) + step
    return evidence, step


def node_to_label(inquiry: Inquiry, pod: Pod, labels: Mapping[str, str]) -> Ref | None:
    """Return a node whose taints and other labels would let it run the pod."""
    return next(map(Ref.of, _accepting(inquiry, pod, labels)), None)


def anti_affinity_steps(inquiry: Inquiry, pod: Pod) -> Steps:
    """Return the steps for a pod that required anti-affinity keeps from the nodes."""
    advice = "Unless you add nodes, run fewer replicas or make the podAntiAffinity preferred"
    step = changes.step(inquiry, pod, advice)
    if not inquiry.snapshot.has_read(Node) or not _fits_any_new_node(pod):
        return step
    labels = (each.metadata.labels for each in inquiry.snapshot.list(Node))
    real_count = sum(node_labels.SIMULATED not in each for each in labels)
    needed = real_count + _replicas_without_node(inquiry, pod)
    hint = "Anti-affinity allows one of these pods on each node. On a single machine, add nodes"
    return steps.on_host(hint, f"pybernetes up --nodes {needed}") + step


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
    return {each.topology_key for each in terms} == {well_known.HOSTNAME}


def _replicas_without_node(inquiry: Inquiry, pod: Pod) -> int:
    """Count also the replicas that a StatefulSet has not created yet."""
    controller = inquiry.snapshot.controller_of(pod)
    if not isinstance(controller, ReplicaSet | StatefulSet):
        return 1

    def compute() -> int:
        pods = (each for each in inquiry.snapshot.owned_by(controller) if isinstance(each, Pod))
        scheduled_count = sum(bool(each.spec.node_name) for each in pods)
        return max(1, (controller.spec.replicas or 1) - scheduled_count)

    return inquiry.once(("without node", Ref.of(controller)), compute)


def _accepting(inquiry: Inquiry, pod: Pod, labels: Mapping[str, str]) -> Iterator[Node]:
    for node in inquiry.once("nodes", lambda: sorted(inquiry.snapshot.list(Node), key=Ref.of)):
        barring = (each for each in node.spec.taints if each.effect != "PreferNoSchedule")
        if (
            not node.spec.unschedulable
            and all(taints.tolerates(pod.spec.tolerations, each) for each in barring)
            and pod.spec.node_selector.items() <= {**node.metadata.labels, **labels}.items()
        ):
            yield node


def _roomiest(inquiry: Inquiry, pod: Pod, name: str) -> Node | None:
    nodes = islice(_accepting(inquiry, pod, {}), NODES_COMPARED)
    return max(nodes, key=lambda each: _free(inquiry, each, name), default=None)


def _requests(inquiry: Inquiry, node: Node, name: str) -> list[tuple[int, Ref]]:
    """Return what each of a node's pods holds of a resource, the largest first."""

    def compute() -> list[tuple[int, Ref]]:
        requests = (
            (pod_resources.requested(each.spec).get(name, 0), Ref.of(each))
            for each in inquiry.snapshot.pods_on(node.metadata.name)
            if each.status.phase not in ("Succeeded", "Failed")
        )
        return sorted((each for each in requests if each[0]), key=lambda x: (-x[0], x[1]))

    return inquiry.once(("requests", node.metadata.name, name), compute)


def _free(inquiry: Inquiry, node: Node, name: str) -> int:
    allocatable = pod_resources.amounts(node.status.allocatable).get(name, 0)
    return allocatable - sum(amount for amount, _ in _requests(inquiry, node, name))


def _holders(inquiry: Inquiry, node: Node, name: str) -> Iterator[str]:
    if requests := _requests(inquiry, node, name):
        pods = ", ".join(
            f"{ref.namespace}/{ref.name} ({_format(name, amount)})"
            for amount, ref in requests[:NAMES_SHOWN]
        )
        pods += f" and {len(requests) - NAMES_SHOWN} more" if len(requests) > NAMES_SHOWN else ""
        free = _format(name, max(0, _free(inquiry, node, name)))
        yield f"{Ref.of(node).title} has {free} left; its {name} is held by {pods}."
    if not inquiry.snapshot.has_read(Pod):
        yield f"Pods of other namespaces, which were not read, may hold its {name}."


def _largest(inquiry: Inquiry, name: str) -> int:
    amounts = (pod_resources.amounts(x.status.allocatable) for x in inquiry.snapshot.list(Node))
    return max((each.get(name, 0) for each in amounts), default=0)


def _format(name: str, amount: int) -> str:
    if name == CPU:
        return quantity.format_like(Decimal(amount) / _MILLI, "1")
    return min((quantity.format_like(Decimal(amount), each) for each in ("1Ki", "1k")), key=len)
