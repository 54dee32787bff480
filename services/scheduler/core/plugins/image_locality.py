"""ImageLocality: prefers nodes that already have a pod's images.

Source: kube-scheduler plugin of the same name.
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING

from ..framework import SCORE_MAX, NodeInfo, PodInfo
from ..images import Images

if TYPE_CHECKING:
    from ..columns.images import ImageLocalityForm

SIZE_MIN = 23 << 20
"""Bytes of images below which it does not matter."""

SIZE_MAX = 1000 << 20
"""Bytes for each container beyond which it matters no more."""


class ImageLocality:
    """Prefers nodes with large images of the pod, the more so the more nodes have them."""

    name = "ImageLocality"

    def __init__(self, images: Images) -> None:
        self._images = images

    def score(self, pod: PodInfo, node: NodeInfo) -> int:
        """Return how much of the pod's images is there, 0 to 100."""
        size = sum(
            int(self._images.size_on(node.name, name) * share)
            for name, share in shares(pod, self._images).items()
        )
        most = most_of(pod)
        return SCORE_MAX * (min(max(size, SIZE_MIN), most) - SIZE_MIN) // (most - SIZE_MIN)

    def normalise(self, scores: Mapping[str, int]) -> Mapping[str, int]:
        """Return the scores: they are on the common scale already."""
        return scores

    def columnar(self) -> "ImageLocalityForm":
        """Return the same for all nodes at once."""
        from ..columns.images import ImageLocalityForm

        return ImageLocalityForm(self._images)


def shares(pod: PodInfo, images: Images) -> dict[str, float]:
    """Return which share of the nodes has each image of a pod, without those that none has.

    One node alone that has an image shall not get all pods.
    """
    spec = pod.pod.spec
    wanted = [each.image for each in (*spec.init_containers, *spec.containers)]
    wanted += [each.image.reference for each in spec.volumes if each.image is not None]
    found: dict[str, float] = {}
    for name in map(_tagged, wanted):
        if share := images.share_with(name):
            found[name] = found.get(name, 0) + share
    return found


def most_of(pod: PodInfo) -> int:
    """Return the bytes of a pod's images beyond which it matters no more."""
    return SIZE_MAX * (len(pod.pod.spec.init_containers) + len(pod.pod.spec.containers))


def _tagged(image: str) -> str:
    """Return an image's name as nodes report it."""
    return image if ":" in image.rpartition("/")[2] else f"{image}:latest"
