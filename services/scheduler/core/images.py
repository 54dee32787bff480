"""Tracks which images are on which nodes, incrementally."""

from collections import Counter
from collections.abc import Sequence

from pybernetes.api.core_v1 import ContainerImage


class Images:
    """Sizes of images by node and name, and how many nodes have each."""

    def __init__(self) -> None:
        self._sizes: dict[str, dict[str, int]] = {}  # by node, then name
        self._nodes: Counter[str] = Counter()  # by name

    def set_node(self, node: str, images: Sequence[ContainerImage]) -> None:
        """Take what a node has now."""
        self.remove_node(node)
        self._sizes[node] = {name: image.size_bytes for image in images for name in image.names}
        self._nodes.update(self._sizes[node].keys())

    def remove_node(self, node: str) -> None:
        """Take a node away."""
        for name in self._sizes.pop(node, ()):
            self._nodes[name] -= 1
            if not self._nodes[name]:
                del self._nodes[name]

    def size_on(self, node: str, name: str) -> int:
        """Return how large an image is on a node; 0 if it is not there."""
        return self._sizes.get(node, {}).get(name, 0)

    def share_with(self, name: str) -> float:
        """Return which share of all nodes has an image."""
        return self._nodes[name] / len(self._sizes) if name in self._nodes else 0.0
