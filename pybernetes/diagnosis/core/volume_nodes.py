"""The rule of `pybernetes why` for a pod whose volume is on a node that is missing or not ready.

The scheduler reports only a taint or a node affinity then, and changing the pod would not help.
"""

import re
from collections.abc import Iterator
from typing import Final

from pybernetes.api.core_v1 import (
    Node,
    NodeSelectorTerm,
    PersistentVolume,
    PersistentVolumeClaim,
    Pod,
)
from pybernetes.machinery import well_known
from pybernetes.machinery.conditions import is_ready
from pybernetes.rules import node_selectors

from . import nodes, steps
from .findings import Ref
from .inquiry import Cause, Inquiry
from .snapshot import Snapshot, claims_of

_LOCAL_NODE: Final = re.compile(r"node-(?P<number>[1-9]\d*)")


def check(inquiry: Inquiry, pod: Pod) -> Cause | None:
    """Return the cause if no ready node has one of an unscheduled pod's volumes."""
    if not inquiry.snapshot.has_read(Node):
        return None
    for pvc, volume in bound_volumes(inquiry.snapshot, pod):
        if cause := _check_volume(inquiry, volume):
            note = f'{Ref.of(pod).title} cannot run elsewhere: PVC "{pvc.metadata.name}" is there.'
            chain = (Ref.of(pod), Ref.of(pvc), *cause.chain)
            return cause._replace(chain=chain, evidence=[note, *cause.evidence])
    return None


def bound_volumes(
    snapshot: Snapshot, pod: Pod
) -> Iterator[tuple[PersistentVolumeClaim, PersistentVolume]]:
    """Yield each PVC of a pod with its PV, if only some nodes can use that."""
    for name in claims_of(pod):
        pvc = snapshot.get(PersistentVolumeClaim, pod.metadata.namespace, name)
        volume = snapshot.get(PersistentVolume, "", pvc.spec.volume_name) if pvc else None
        if pvc and volume and _terms_of(volume):
            yield pvc, volume


def _terms_of(volume: PersistentVolume) -> tuple[NodeSelectorTerm, ...]:
    affinity = volume.spec.node_affinity
    return affinity.required.node_selector_terms if affinity and affinity.required else ()


def _check_volume(inquiry: Inquiry, volume: PersistentVolume) -> Cause | None:
    terms = _terms_of(volume)
    holders = [
        node
        for node in inquiry.snapshot.list(Node)
        if any(
            node_selectors.matches(term, node.metadata.name, node.metadata.labels) for term in terms
        )
    ]
    if any(map(is_ready, holders)):
        return None
    if holders:
        return nodes.check_ready(inquiry, min(node.metadata.name for node in holders))
    hostname = _first_hostname(terms)
    # If the Node exists, only its labels do not match.
    if not hostname or inquiry.snapshot.get(Node, "", hostname):
        return None
    return _missing_node_cause(inquiry, hostname)


def _first_hostname(terms: tuple[NodeSelectorTerm, ...]) -> str:
    """Return the first hostname that a node affinity asks for; "" if it asks for none."""
    for term in terms:
        for requirement in term.match_expressions:
            is_hostname = (requirement.key, requirement.operator) == (well_known.HOSTNAME, "In")
            if is_hostname and requirement.values:
                return requirement.values[0]
    return ""


def _number_of(node_name: str) -> int:
    """Return the number of a node that `pybernetes up --nodes` starts; 0 for any other."""
    match = _LOCAL_NODE.fullmatch(node_name)
    return int(match["number"]) if match else 0


def _missing_node_cause(inquiry: Inquiry, name: str) -> Cause:
    advice = "Add that node again"
    next_steps = steps.advise(advice)
    number = _number_of(name)
    existing = [_number_of(node.metadata.name) for node in inquiry.snapshot.list(Node)]
    # The command would remove the nodes with higher numbers.
    if number > max(existing, default=0) and inquiry.snapshot.can_resize_nodes:
        next_steps = steps.on_host(advice, f"pybernetes up --nodes {number}")
    return Cause(
        reason="VolumeNodeNotFound",
        summary=f'Node "{name}" holds a volume, but does not exist.',
        chain=(Ref.to(Node.resource, "", name),),
        next_steps=next_steps,
    )
