"""The HostGaps admission plugin: refuses an object that relies on a gap (`contracts/gaps.py`).

Differs: Kubernetes does not know what its nodes and its network plugin enforce.
"""

from collections.abc import Iterator
from typing import Final

from pybernetes.contracts.gaps import NodeGaps, Reliance
from pybernetes.machinery.resource import Json, Resource
from pybernetes.rules import gap_fields
from pybernetes.rules.node_labels import SIMULATED

from ..core import trees
from ..core.admission.pod_security import templates
from ..storage.cache import Caches
from ..writing.admission_chain import Attributes
from .placement import NODES

_PODS: Final = ("", "pods")
_RULES_FOR_ALL_NODES: Final = {
    ("", "services"): gap_fields.of_service,
    ("networking.k8s.io", "networkpolicies"): gap_fields.of_network_policy,
}
"""The rules of the objects that must take effect on every node."""


class HostGaps:
    """Refuses what is new in a write, so an object that exists can still be changed."""

    name = "HostGaps"

    def __init__(self, caches: Caches) -> None:
        self._caches = caches

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Match creates of pods, and creates and updates of the other objects that have rules."""
        key = (resource.group, resource.plural)
        if subresource:
            return False
        if key == _PODS:  # the fields in question are immutable
            return verb == "create"
        has_rules = key in _RULES_FOR_ALL_NODES or templates.has_template(key)
        return has_rules and verb in ("create", "update")

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden with the cause and the fix."""
        reliances = _new_reliances(attributes)
        if not reliances:
            return
        refusals = self._refusal_of_each_node(reliances)
        if (attributes.resource.group, attributes.resource.plural) in _RULES_FOR_ALL_NODES:
            refusal = next(filter(None, refusals), "")
        else:  # a pod needs only one node
            refusal = next(refusals, "")
            if refusal and not all(refusals):
                return
        if refusal:
            raise attributes.forbidden(refusal)

    def cache_key(self, attributes: Attributes) -> str | None:
        """Return None if the result depends on the nodes, whose gaps may change."""
        return None if _new_reliances(attributes) else ""

    def _refusal_of_each_node(self, reliances: list[Reliance]) -> Iterator[str]:
        """Yield a message for each node, which is empty if that node does not object."""
        for segment in self._caches.of(NODES).segments(""):
            for entry in segment.entries:
                if SIMULATED in entry.labels:  # there may be thousands, so they are not decoded
                    yield ""
                    continue
                node = entry.tree()
                gaps = NodeGaps.from_annotations(trees.annotations_of(node))
                yield gaps.refusal(reliances, trees.name_of(node))


def _new_reliances(attributes: Attributes) -> list[Reliance]:
    """Return the reliances on gaps that the stored object, if any, does not rely on."""
    key = (attributes.resource.group, attributes.resource.plural)
    reliances = list(_reliances(key, attributes.new))
    if not reliances:
        return []
    old_gaps = {reliance.gap for reliance in _reliances(key, attributes.old)}
    return [reliance for reliance in reliances if reliance.gap not in old_gaps]


def _reliances(key: tuple[str, str], obj: Json | None) -> Iterator[Reliance]:
    if obj is None:
        return
    if key in _RULES_FOR_ALL_NODES:
        yield from _RULES_FOR_ALL_NODES[key](obj)
        return
    # An error for a controller would reach only its log. Its pod shows the node's refusal instead.
    if any(owner.get("controller") for owner in trees.list_at(obj, "metadata.ownerReferences")):
        return
    pod = obj if key == _PODS else templates.template_of(key, obj)
    yield from gap_fields.of_pod_spec(trees.dict_at(pod, "spec"))
