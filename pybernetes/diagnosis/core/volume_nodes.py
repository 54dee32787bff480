"""The rule of `pybernetes why` for a pod whose volume is on a node that is missing or not ready.

The scheduler reports only a taint or a node affinity then, and changing the pod would not help.
"""

import re
from collections.abc import Iterable, Iterator
from functools import partial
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

from . import changes, nodes, steps
from .findings import Ref
from .inquiry import Cause, Inquiry
from .snapshot import Snapshot, claims_of

NODE_NOT_FOUND: Final = "VolumeNodeNotFound"
_LOCAL_NODE: Final = re.compile(r"node-(?P<number>[1-9]\d*)")


def check(inquiry: Inquiry, pod: Pod) -> Cause | None:
    """Return the cause if no ready node has one of an unscheduled pod's volumes."""
    if not inquiry.snapshot.has_read(Node):
        return None
    for pvc, volume in bound_volumes(inquiry.snapshot, pod):
        terms = _terms_of(volume)
        if cause := inquiry.cached(
            ("volume's nodes", terms), partial(_check_terms, inquiry, terms)
        ):
            note = f'{Ref.of(pod).title} cannot run elsewhere: PVC "{pvc.metadata.name}" is there.'
            chain = (Ref.of(pod), Ref.of(pvc), *cause.chain)
            next_steps = cause.next_steps
            if cause.reason == NODE_NOT_FOUND:
                advice = "If the node will not return, delete the PVC, and then create it again"
                next_steps += changes.delete(Ref.of(pvc), advice)
            evidence = [note, *cause.evidence]
            return cause._replace(chain=chain, evidence=evidence, next_steps=next_steps)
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


def _check_terms(inquiry: Inquiry, terms: tuple[NodeSelectorTerm, ...]) -> Cause | None:
    holders = [
        node
        for node in _candidates(inquiry, terms)
        if any(
            node_selectors.matches(term, node.metadata.name, node.metadata.labels) for term in terms
        )
    ]
    if any(map(is_ready, holders)):
        return None
    if holders:
        return nodes.check_ready(inquiry, min(node.metadata.name for node in holders))
    hostname = next((name for term in terms for name in _hostnames_of(term)), "")
    # If the Node exists, only its labels do not match.
    if not hostname or inquiry.snapshot.get(Node, "", hostname):
        return None
    return _missing_node_cause(inquiry, hostname)


def _candidates(inquiry: Inquiry, terms: tuple[NodeSelectorTerm, ...]) -> Iterable[Node]:
    """Return the nodes that may match. Most volumes name one, which saves a look at all others."""

    def index_nodes() -> dict[str, list[Node]]:
        by_hostname: dict[str, list[Node]] = {}
        for node in inquiry.snapshot.list(Node):
            hostname = node.metadata.labels.get(well_known.HOSTNAME, "")
            by_hostname.setdefault(hostname, []).append(node)
        return by_hostname

    if not all(map(_hostnames_of, terms)):
        return inquiry.snapshot.list(Node)
    index = inquiry.cached("nodes by hostname", index_nodes)
    hostnames = {hostname for term in terms for hostname in _hostnames_of(term)}
    return [node for hostname in hostnames for node in index.get(hostname, ())]


def _hostnames_of(term: NodeSelectorTerm) -> tuple[str, ...]:
    """Return the hostnames that a term asks for, if any."""
    for requirement in term.match_expressions:
        if (requirement.key, requirement.operator) == (well_known.HOSTNAME, "In"):
            return requirement.values
    return ()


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
        reason=NODE_NOT_FOUND,
        summary=f'Node "{name}" holds a volume, but does not exist.',
        chain=(Ref.to(Node.resource, "", name),),
        next_steps=next_steps,
    )
