"""ImageLocality: prefers nodes that already have a pod's images.

Source: kube-scheduler plugin of the same name.
"""

from collections.abc import Mapping

from pybernetes.machinery.releases import DEFAULT, Release

from ..framework import SCORE_MAX, NodeInfo, PodInfo
from ..images import Images

SIZE_MIN = 23 << 20
"""Total image sizes below this score 0."""

SIZE_MAX = 1000 << 20
"""The total image size, per container, that gets the maximum score."""


class ImageLocality:
    """Prefers nodes that have the pod's large images, weighted by how many nodes have them."""

    name = "ImageLocality"

    def __init__(self, images: Images, release: Release = DEFAULT) -> None:
        # From Kubernetes 1.37 on, image volumes count like containers in `max_size_of`.
        self._counts_volumes = not release.predates("1.37")
        self.images = images

    def score(self, pod: PodInfo, node: NodeInfo) -> int:
        """Map the weighted size of the pod's images on a node to 0-100.

        Kubernetes: `ImageLocality.Score`, `sumImageScores`, `calculatePriority`.
        """
        size = sum(
            int(self.images.size_on(node.name, name) * share)
            for name, share in image_shares(pod, self.images).items()
        )
        max_size = self.max_size_of(pod)
        clamped_size = min(max(size, SIZE_MIN), max_size)
        return SCORE_MAX * (clamped_size - SIZE_MIN) // (max_size - SIZE_MIN)

    def normalise(self, scores: Mapping[str, int]) -> Mapping[str, int]:
        return scores

    def max_size_of(self, pod: PodInfo) -> int:
        """Return the total image size at which a pod's score reaches its maximum."""
        spec = pod.pod.spec
        volumes = (
            sum(volume.image is not None for volume in spec.volumes) if self._counts_volumes else 0
        )
        return SIZE_MAX * (len(spec.init_containers) + len(spec.containers) + volumes)


def image_shares(pod: PodInfo, images: Images) -> dict[str, float]:
    """Return the fraction of nodes that have each of a pod's images, omitting zeros.

    This weighting keeps a single node with an image from attracting all pods. If the pod uses an
    image several times, its fraction is added once for each use.

    Kubernetes: `scaledImageScore`.
    """
    spec = pod.pod.spec
    names = [container.image for container in (*spec.init_containers, *spec.containers)]
    names += [volume.image.reference for volume in spec.volumes if volume.image is not None]
    by_image: dict[str, float] = {}
    for name in map(_with_tag, names):
        if share := images.share_with(name):
            by_image[name] = by_image.get(name, 0) + share
    return by_image


def _with_tag(image: str) -> str:
    """Return an image's name as nodes report it. Kubernetes: `normalizedImageName`."""
    _, _, last_part = image.rpartition("/")
    return image if ":" in last_part else f"{image}:latest"
