"""Vectorised NodeName and NodeAffinity."""

import numpy as np

from pybernetes.api.core_v1 import NodeAffinity, NodeSelectorRequirement, NodeSelectorTerm, Pod
from pybernetes.machinery.node_selectors import matches

from ..framework import SCORE_MAX, PodInfo
from ..plugins.node_affinity import ELSEWHERE, NOT_ALLOWED, affinity_of, picks_nodes
from ..plugins.node_name import OTHER_NODE
from ..pod_counts import NODE
from .table import Flags, Ints, Table
from .verdicts import Refusals

_NO_FIELD = ":"
"""An invalid label key, which stands for fields that nodes do not have."""


class NodeNameForm:
    """The vectorised form of NodeName."""

    def refuse(self, pod: PodInfo, table: Table, refusals: Refusals) -> bool:
        """Reject all other nodes if the pod sets spec.nodeName."""
        if wanted := pod.pod.spec.node_name:
            others = np.ones(len(table), np.bool_)
            if (row := table.row(wanted)) >= 0:
                others[row] = False
            refusals.refuse(others, OTHER_NODE)
        return True


class NodeAffinityForm:
    """The vectorised form of NodeAffinity."""

    def __init__(self, added: NodeAffinity | None) -> None:
        """`added` is the profile's addedAffinity, which applies to all pods."""
        self._added = added

    def refuse(self, pod: PodInfo, table: Table, refusals: Refusals) -> bool:
        """Reject nodes that do not match the pod's node selector and affinity."""
        if self._added is not None:
            refusals.refuse(~allowed_by(self._added, table), NOT_ALLOWED)
        if picks_nodes(pod):
            refusals.refuse(~selected_by(pod.pod, table), ELSEWHERE)
        return True

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Ints:
        """Return the normalised weights of the preferred terms that each node matches."""
        total = np.zeros(len(rows), np.int64)
        for affinity in (self._added, affinity_of(pod.pod)):
            if affinity is None:
                continue
            for each in affinity.preferred_during_scheduling_ignored_during_execution:
                term = each.preference
                if each.weight and not (term.match_expressions or term.match_fields):
                    total += each.weight
                elif each.weight:
                    total += each.weight * meant_by(term, table)[rows]
        most = total.max()
        return SCORE_MAX * total // most if most else total


def selected_by(pod: Pod, table: Table) -> Flags:
    """Return which nodes a pod selects, by `nodeSelector` and required affinity."""
    selected = np.ones(len(table), np.bool_)
    for key, value in pod.spec.node_selector.items():
        places, codes = table.places(key)
        selected &= places == codes.known(value)
    affinity = affinity_of(pod)
    return selected if affinity is None else selected & allowed_by(affinity, table)


def allowed_by(affinity: NodeAffinity, table: Table) -> Flags:
    """Return which nodes match the required terms of an affinity."""
    required = affinity.required_during_scheduling_ignored_during_execution
    if not required:
        return np.ones(len(table), np.bool_)
    return meant_by_any(required.node_selector_terms, table)


def meant_by_any(terms: tuple[NodeSelectorTerm, ...], table: Table) -> Flags:
    """Return which nodes match at least one of the terms."""
    found = np.zeros(len(table), np.bool_)
    for term in terms:
        found |= meant_by(term, table)
    return found


def meant_by(term: NodeSelectorTerm, table: Table) -> Flags:
    """Return which nodes match a term; an empty term matches none."""
    if not (term.match_expressions or term.match_fields):
        return np.zeros(len(table), np.bool_)
    found = np.ones(len(table), np.bool_)
    for each in term.match_expressions:
        found &= _hold(each, each.key, table)
    for each in term.match_fields:
        found &= _hold(each, NODE if each.key == "metadata.name" else _NO_FIELD, table)
    return found


def _hold(requirement: NodeSelectorRequirement, key: str, table: Table) -> Flags:
    """Return which nodes meet a requirement, evaluating each distinct label value once."""
    places, codes = table.places(key)
    match requirement.operator:
        case "In" | "NotIn":
            inside = np.zeros(len(table), np.bool_)
            for value in requirement.values:
                inside |= places == codes.known(value)
            return inside if requirement.operator == "In" else ~inside
        case "Exists" | "DoesNotExist":
            there: Flags = places > 0
            return there if requirement.operator == "Exists" else ~there
    term = NodeSelectorTerm(match_expressions=(requirement,))
    holds = np.zeros(len(codes), np.bool_)
    for known, code in codes.items():
        holds[code] = code > 0 and matches(term, "", {requirement.key: str(known)})
    found: Flags = holds[places]
    return found
