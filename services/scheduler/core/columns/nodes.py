"""The NodeName and NodeAffinity plugins for large clusters: they handle all nodes at once."""

import numpy as np

from pybernetes.api.core_v1 import NodeAffinity, NodeSelectorRequirement, NodeSelectorTerm, Pod
from pybernetes.rules.node_selectors import matches

from ..framework import SCORE_MAX, PodInfo
from ..plugins.node_affinity import (
    AFFINITY_MISMATCH,
    ENFORCED_AFFINITY_MISMATCH,
    affinity_of,
    restricts_nodes,
)
from ..plugins.node_name import OTHER_NODE
from ..pod_counts import NODE
from .results import FilterResults
from .table import Flags, Ints, Scores, Table

_NO_FIELD = ":"
"""An invalid label key, which stands for fields that nodes do not have."""


class NodeNameForm:
    """The vectorised form of NodeName."""

    def reject(self, pod: PodInfo, table: Table, filtered: FilterResults) -> bool:
        """Reject all other nodes if the pod sets spec.nodeName."""
        if node_name := pod.pod.spec.node_name:
            filtered.reject(table.other_than([node_name]), OTHER_NODE)
        return True


class NodeAffinityForm:
    """The vectorised form of NodeAffinity."""

    def __init__(self, added: NodeAffinity | None) -> None:
        """`added` is the profile's addedAffinity, which applies to all pods."""
        self._added_affinity = added

    def reject(self, pod: PodInfo, table: Table, filtered: FilterResults) -> bool:
        """Reject nodes that do not match the pod's node selector and affinity."""
        if self._added_affinity is not None:
            filtered.reject(~allowed_by(self._added_affinity, table), ENFORCED_AFFINITY_MISMATCH)
        if restricts_nodes(pod):
            filtered.reject(~selected_by(pod.pod, table), AFFINITY_MISMATCH)
        return True

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Scores:
        """Return the normalised weights of the preferred terms that each node matches."""
        affinities = [
            rules for rules in (self._added_affinity, affinity_of(pod.pod)) if rules is not None
        ]
        if not affinities:
            return 0
        total = np.zeros(len(rows), np.int64)
        for affinity in affinities:
            for preferred in affinity.preferred_during_scheduling_ignored_during_execution:
                total += preferred.weight * match_term(preferred.preference, table)[rows]
        max_score = total.max()
        return SCORE_MAX * total // max_score if max_score else total


def selected_by(pod: Pod, table: Table) -> Flags:
    """Return which nodes a pod selects, by `nodeSelector` and required affinity."""
    selected = np.ones(len(table), np.bool_)
    for key, value in pod.spec.node_selector.items():
        value_codes, codes = table.domains(key)
        selected &= value_codes == codes.lookup(value)
    affinity = affinity_of(pod)
    return selected if affinity is None else selected & allowed_by(affinity, table)


def allowed_by(affinity: NodeAffinity, table: Table) -> Flags:
    """Return which nodes match the required terms of an affinity."""
    required = affinity.required_during_scheduling_ignored_during_execution
    if not required:
        return np.ones(len(table), np.bool_)
    return match_any_term(required.node_selector_terms, table)


def match_any_term(terms: tuple[NodeSelectorTerm, ...], table: Table) -> Flags:
    """Return which nodes match at least one of the terms."""
    mask = np.zeros(len(table), np.bool_)
    for term in terms:
        mask |= match_term(term, table)
    return mask


def match_term(term: NodeSelectorTerm, table: Table) -> Flags:
    """Return which nodes match a term; an empty term matches none."""
    if not (term.match_expressions or term.match_fields):
        return np.zeros(len(table), np.bool_)
    mask = np.ones(len(table), np.bool_)
    for requirement in term.match_expressions:
        mask &= _match_requirement(requirement, requirement.key, table)
    for requirement in term.match_fields:
        key = NODE if requirement.key == "metadata.name" else _NO_FIELD
        mask &= _match_requirement(requirement, key, table)
    return mask


def _match_requirement(requirement: NodeSelectorRequirement, key: str, table: Table) -> Flags:
    """Return which nodes meet a requirement, evaluating each distinct label value once."""
    value_codes, codes = table.domains(key)
    match requirement.operator:
        case "In" | "NotIn":
            has_listed_value = np.zeros(len(table), np.bool_)
            for value in requirement.values:
                has_listed_value |= value_codes == codes.lookup(value)
            return has_listed_value if requirement.operator == "In" else ~has_listed_value
        case "Exists" | "DoesNotExist":
            has_label: Flags = value_codes > 0
            return has_label if requirement.operator == "Exists" else ~has_label
    # The operator is Gt or Lt. Evaluate it for each code, then look up each node's code.
    term = NodeSelectorTerm(match_expressions=(requirement,))
    is_match = np.zeros(len(codes), np.bool_)
    for label_value, code in codes.items():
        is_match[code] = code > 0 and matches(term, "", {requirement.key: str(label_value)})
    mask: Flags = is_match[value_codes]
    return mask
