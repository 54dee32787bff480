"""NodeDeclaredFeatureValidator: rejects a pod update that the pod's node cannot carry out.

Source: Kubernetes plugin/pkg/admission/nodedeclaredfeatures.
"""

import msgspec

from ..core import trees
from ..storage import paths
from ..writing.admission_chain import Attributes
from .placement import NODES
from .pod_resize import ResizePlugin


class NodeDeclaredFeatureValidator(ResizePlugin):
    """Checks only resizes, because validation refuses every other update of a pod's resources."""

    name = "NodeDeclaredFeatureValidator"

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden unless the node declares every feature that the update requires."""
        from pybernetes.api.core_v1 import PodSpec  # slow to import
        from pybernetes.rules import declared_features

        old = msgspec.convert(trees.dict_at(attributes.old, "spec"), PodSpec)
        new = msgspec.convert(trees.dict_at(attributes.new, "spec"), PodSpec)
        node_name = new.node_name
        required = declared_features.required_by_update(old, new)
        if not node_name or not required:
            return
        node = self._objects.of(NODES).get(paths.key(NODES, "", node_name))
        if node is None:
            raise attributes.forbidden(f'node "{node_name}" not found')
        declared = trees.list_at(node.tree(), "status.declaredFeatures")
        if missing := ", ".join(feature for feature in required if feature not in declared):
            raise attributes.forbidden(
                f"pod update requires features {missing} which are not available"
                f' on node "{node_name}"'
            )
