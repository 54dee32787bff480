"""RBAC ClusterRole aggregation.

Source: Kubernetes pkg/controller/clusterroleaggregation.
"""

from collections.abc import Iterator

from pybernetes.api.rbac_v1 import ClusterRole
from pybernetes.machinery import labels
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Patch, tree_of


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one ClusterRole's reconcile."""

    role: ClusterRole
    others: tuple[ClusterRole, ...]
    """All ClusterRoles, including `role` itself."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Set the role's rules to the deduplicated rules of the ClusterRoles that it selects.

    Kubernetes: `syncClusterRole`.
    """
    if observed.role.aggregation_rule is None:
        return
    others = sorted(observed.others, key=lambda role: role.metadata.name)
    rules = []
    for selector in observed.role.aggregation_rule.cluster_role_selectors:
        matching = labels.from_label_selector(selector)
        for other in others:
            if other.metadata.name == observed.role.metadata.name:
                continue
            if matching.matches(other.metadata.labels):
                rules += [rule for rule in other.rules if rule not in rules]
    if tuple(rules) != observed.role.rules:
        yield Patch(observed.role, {"rules": [tree_of(rule) for rule in rules]})
