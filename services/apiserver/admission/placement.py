"""Admission plugins for pod placement.

They are TaintNodesByCondition, PodTopologyLabels, PodNodeSelector and
LimitPodHardAntiAffinityTopology.
"""

from collections.abc import Mapping
from typing import Final

from pybernetes.machinery import errors, names, well_known
from pybernetes.machinery.errors import Unexplained
from pybernetes.machinery.resource import Json, Resource

from ..core import trees
from ..storage import paths
from ..writing.admission_chain import Attributes
from .namespace_lifecycle import namespace_of
from .summary import Objects

NODES: Final = Resource("", "v1", "Node", "nodes", namespaced=False)
_NOT_READY_TAINT: Final = {"key": well_known.NOT_READY, "effect": "NoSchedule"}
_TOPOLOGY_LABELS: Final = (well_known.REGION, well_known.ZONE)
_SELECTOR_ANNOTATION: Final = "scheduler.alpha.kubernetes.io/node-selector"
_CONSTANT_CACHE_KEY: Final = ""
"""For a result that depends on nothing but the object being written."""


class TaintNodesByCondition:
    """Adds the not-ready taint to new nodes; a controller removes it once they are ready."""

    name = "TaintNodesByCondition"

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return (verb, resource.group, resource.plural, subresource) == ("create", "", "nodes", "")

    async def admit(self, attributes: Attributes) -> None:
        spec = trees.ensure(attributes.new or {}, "spec")
        taints = trees.list_at(spec, "taints")
        is_tainted = any(_NOT_READY_TAINT.items() <= taint.items() for taint in taints)
        if not is_tainted:
            spec["taints"] = [*taints, dict(_NOT_READY_TAINT)]

    def cache_key(self, attributes: Attributes) -> str:
        return _CONSTANT_CACHE_KEY


class PodTopologyLabels:
    """Copies the node's zone and region labels to its pods."""

    name = "PodTopologyLabels"

    def __init__(self, objects: Objects) -> None:
        self._objects = objects

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        target = (verb, resource.group, resource.plural)
        return target == ("create", "", "pods") and subresource in ("", "binding")

    async def admit(self, attributes: Attributes) -> None:
        new = attributes.new
        if attributes.subresource:  # `new` is a Binding
            is_node = trees.text_at(new, "target.kind") == "Node"
            node = trees.text_at(new, "target.name") if is_node else ""
        else:
            node = trees.text_at(new, "spec.nodeName")
        node_entry = self._objects.of(NODES).get(paths.key(NODES, "", node)) if node else None
        if node_entry is None or new is None:
            return
        node_labels = node_entry.labels
        topology = {key: node_labels[key] for key in _TOPOLOGY_LABELS if key in node_labels}
        if topology:
            metadata = trees.ensure(new, "metadata")
            trees.ensure(metadata, "labels").update(topology)

    def cache_key(self, attributes: Attributes) -> str | None:
        """Cacheable only for pods without a node (most pods), because node labels may change."""
        return None if trees.text_at(attributes.new, "spec.nodeName") else _CONSTANT_CACHE_KEY


class PodNodeSelector:
    """Applies and enforces per-namespace node selectors."""

    name = "PodNodeSelector"

    def __init__(self, objects: Objects, configuration: Json) -> None:
        self._objects = objects
        self._selectors = trees.dict_at(configuration, "podNodeSelectorPluginConfig")
        """The allowed labels of each namespace, and the entry `clusterDefaultNodeSelector`."""

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return (verb, resource.group, resource.plural, subresource) == ("create", "", "pods", "")

    async def admit(self, attributes: Attributes) -> None:
        """Merge the namespace's selector into the pod's. Raises Forbidden on a conflict."""
        spec = trees.ensure(attributes.new or {}, "spec")
        required = await self._namespace_selector(attributes)
        pod_selector = trees.dict_at(spec, "nodeSelector")
        _check_no_conflict(attributes, required, pod_selector)
        spec["nodeSelector"] = {**required, **pod_selector}
        await self.validate(attributes)

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden for a selector that the namespace does not allow."""
        node_selector = trees.dict_at(attributes.new, "spec.nodeSelector")
        _check_no_conflict(attributes, await self._namespace_selector(attributes), node_selector)
        allowed = selector_of(self._selectors.get(attributes.namespace) or "")
        if allowed and not node_selector.items() <= allowed.items():
            reason = "pod node label selector labels conflict with its namespace whitelist"
            raise errors.forbidden(attributes.resource, attributes.name, reason)

    def cache_key(self, _: Attributes) -> None:
        """Not cacheable: the namespace's selector may change."""

    async def _namespace_selector(self, attributes: Attributes) -> Mapping[str, str]:
        """Return the selector in the namespace's annotation, or else the cluster's default."""
        namespace = await namespace_of(self._objects, attributes.namespace)
        annotation = trees.annotations_of(namespace).get(_SELECTOR_ANNOTATION)
        if annotation is not None:
            return selector_of(annotation)
        return selector_of(self._selectors.get("clusterDefaultNodeSelector") or "")


def _check_no_conflict(
    attributes: Attributes, required: Mapping[str, str], node_selector: Mapping[str, str]
) -> None:
    if any(key in node_selector and node_selector[key] != value for key, value in required.items()):
        reason = "pod node label selector conflicts with its namespace node label selector"
        raise errors.forbidden(attributes.resource, attributes.name, reason)


def selector_of(text: str) -> dict[str, str]:
    """Parse `key=value,key=value` into labels.

    Raises Unexplained, in Kubernetes' wording.
    """
    if not text:
        return {}
    selector = {}
    for part in text.split(","):
        pair = part.split("=")
        if len(pair) != 2:
            raise Unexplained(f"invalid selector: [{' '.join(pair)}]")
        key, value = (side.strip() for side in pair)
        if problems := names.qualified_name_errors(key):
            raise Unexplained(f'<nil>: Invalid value: "{key}": {"; ".join(problems)}')
        if problems := names.label_value_errors(value):
            raise Unexplained(f'{key}: Invalid value: "{value}": {"; ".join(problems)}')
        selector[key] = value
    return selector


class LimitPodHardAntiAffinityTopology:
    """Limits required pod anti-affinity to the hostname topology key."""

    name = "LimitPodHardAntiAffinityTopology"

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        target = (resource.group, resource.plural, subresource)
        return verb in ("create", "update") and target == ("", "pods", "")

    async def validate(self, attributes: Attributes) -> None:
        path = "spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution"
        for term in trees.list_at(attributes.new, path):
            if (key := term.get("topologyKey")) != well_known.HOSTNAME:
                reason = (
                    "affinity.PodAntiAffinity.RequiredDuringScheduling has TopologyKey "
                    f"{key} but only key {well_known.HOSTNAME} is allowed"
                )
                raise errors.forbidden(attributes.resource, attributes.name, reason)

    def cache_key(self, attributes: Attributes) -> str:
        return _CONSTANT_CACHE_KEY
