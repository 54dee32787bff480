"""NetworkPolicyEnforcement: warns when a new policy will not be enforced on some node.

Differs: Kubernetes does not know whether its network plugin enforces policies.
"""

from typing import Final

from pybernetes.contracts import policy_table
from pybernetes.machinery.resource import Resource
from pybernetes.rules.node_labels import SIMULATED

from ..core import trees
from ..core.request_notes import warn
from ..storage.cache import Caches
from ..writing.admission_chain import Attributes
from .placement import NODES

_POLICIES: Final = ("networking.k8s.io", "networkpolicies")


class NetworkPolicyEnforcement:
    """Reads the enforcement annotation that node agents set."""

    name = "NetworkPolicyEnforcement"

    def __init__(self, caches: Caches) -> None:
        self._caches = caches

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Match NetworkPolicy creates."""
        return verb == "create" and (resource.group, resource.plural) == _POLICIES

    async def validate(self, attributes: Attributes) -> None:
        """Warn once for each cause. Simulated nodes have no traffic, and do not count."""
        # A node's state is the value of its annotation: ENFORCED, or the reason why the node does
        # not enforce policies. It is None without the annotation.
        states = [
            trees.dict_at(node.tree(), "metadata.annotations").get(policy_table.ANNOTATION)
            for segment in self._caches.of(NODES).segments("")
            for node in segment.entries
            if SIMULATED not in node.labels
        ]
        if not states:
            warn("NetworkPolicies are not enforced: the cluster has no node that runs containers")
        for state in sorted({*states} - {policy_table.ENFORCED}, key=str):
            count = states.count(state)
            scope = "" if count == len(states) else f" on {count} of {len(states)} nodes"
            cause = state or "the node agent does not support them"
            warn(f"NetworkPolicies are not enforced{scope}: {cause}")

    def cache_key(self, attributes: Attributes) -> None:
        """Return None, so that the result is never cached: the nodes' annotations may change."""
