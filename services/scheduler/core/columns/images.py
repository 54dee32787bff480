"""The ImageLocality plugin for large clusters: it scores many rows of the node table at once."""

from functools import partial

import numpy as np

from ..framework import SCORE_MAX, NodeInfo, PodInfo
from ..plugins.image_locality import SIZE_MIN, ImageLocality, image_shares
from .table import Ints, Scores, Table


class ImageLocalityForm:
    """The vectorised form of ImageLocality."""

    def __init__(self, plugin: ImageLocality) -> None:
        self._plugin = plugin
        self._images = plugin.images

    def scores(self, pod: PodInfo, table: Table, rows: Ints) -> Scores:
        """Score the nodes in `rows` by the size of the pod's images that they already have.

        Each size is weighted by the image's share.
        """
        if not (share_by_image := image_shares(pod, self._images)):
            return 0
        weighted_sum = np.zeros(len(rows), np.int64)
        for name, share in share_by_image.items():
            # The image's size on every node.
            sizes = table.column(("image", name), partial(self._size, name))
            weighted_sum += (sizes[rows] * share).astype(np.int64)
        max_size = self._plugin.max_size_of(pod)
        # Scale linearly: SIZE_MIN or less scores 0, and `max_size` or more scores SCORE_MAX.
        scores: Ints = (
            SCORE_MAX
            * (np.clip(weighted_sum, SIZE_MIN, max_size) - SIZE_MIN)
            // (max_size - SIZE_MIN)
        )
        return scores

    def _size(self, name: str, node: NodeInfo) -> int:
        return self._images.size_on(node.name, name)
