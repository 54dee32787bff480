"""NodeDeclaredFeatureValidator: rejects a pod update that the pod's node cannot carry out.

Source: Kubernetes plugin/pkg/admission/nodedeclaredfeatures.
"""

import msgspec

from pybernetes.machinery.resource import Resource

from ..core import trees
from ..storage import paths
from ..writing.admission_chain import Attributes
from .placement import NODES
from .summary import Objects


class NodeDeclaredFeatureValidator:
    name = "NodeDeclaredFeatureValidator"

    def __init__(self, objects: Objects) -> None:
        self._objects = objects

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Only a resize can need a feature: validation refuses other updates of resources."""
        target = (verb, resource.group, resource.plural, subresource)
        return target == ("update", "", "pods", "resize")

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden unless the node declares every feature that the update requires."""
        from pybernetes.api.core_v1 import PodSpec  # slow to import
        from pybernetes.rules import declared_features

        old, new = (
            msgspec.convert(trees.members(pod, "spec"), PodSpec)
            for pod in (attributes.old, attributes.new)
        )
        name = new.node_name
        required = declared_features.required_by_update(old, new)
        if not name or not required:
            return
        node = self._objects.of(NODES).get(paths.key(NODES, "", name))
        if node is None:
            raise attributes.forbidden(f'node "{name}" not found')
        declared = trees.items(node.tree(), "status.declaredFeatures")
        if missing := ", ".join(each for each in required if each not in declared):
            raise attributes.forbidden(
                f'pod update requires features {missing} which are not available on node "{name}"'
            )

    def basis(self, _: Attributes) -> None:
        """Not cacheable: the node may change."""
