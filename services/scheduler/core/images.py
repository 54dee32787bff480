"""Tracks which images are on which nodes, incrementally."""

from collections import Counter
from collections.abc import Sequence

from pybernetes.api.core_v1 import ContainerImage


class Images:
    """Image sizes by node and name, and the number of nodes that have each image."""

    def __init__(self) -> None:
        self._sizes: dict[str, dict[str, int]] = {}  # by node, then name
        self._nodes: Counter[str] = Counter()  # by name

    def set_node(self, node: str, images: Sequence[ContainerImage]) -> None:
        """Replace a node's image list. Kubernetes: `addNodeImageStates`."""
        self.remove_node(node)
        self._sizes[node] = {name: image.size_bytes for image in images for name in image.names}
        self._nodes.update(self._sizes[node].keys())

    def remove_node(self, node: str) -> None:
        for name in self._sizes.pop(node, ()):
            self._nodes[name] -= 1
            if not self._nodes[name]:
                del self._nodes[name]

    def size_on(self, node: str, name: str) -> int:
        """Return an image's size on a node; 0 if the node does not have it."""
        return self._sizes.get(node, {}).get(name, 0)

    def share_with(self, name: str) -> float:
        """Return the fraction of nodes that have an image."""
        return self._nodes[name] / len(self._sizes) if name in self._nodes else 0.0
