"""The images that builds have named, in a layer store. `load` can give them to any cluster.

- An image that was built without a cluster belongs to the user. Its layers stay until it is
  removed, and FROM finds it.
- An image that was built for a cluster is in that cluster's own store. The record here only lets
  `load` find it for other clusters. It keeps no layer, so a deleted cluster's images expire.

A name is in one of the two places, or in both if it was last built for a cluster.
"""

from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime
from operator import attrgetter
from typing import NamedTuple, Self

from ..core.manifests import ImageError
from . import location
from .layer_store import BUILDS, LayerStore
from .store import Store, StoredImage

DAMAGED = "its layers are damaged; load or build it again"
CLUSTER_IMAGES_MAX = 200
"""How many images of clusters are remembered; each build reads all their records."""


class BuiltImage(NamedTuple):
    """The image that a name was last built as."""

    name: str
    store: Store
    image: StoredImage
    built_at: datetime


class BuiltImages:
    """The built images of one layer store."""

    def __init__(self, layers: LayerStore) -> None:
        self.of_user = Store(layers.path, borrowed_layers=layers)
        """Only a shared store has these. In a private one, this directory is its cluster's."""
        self.of_clusters = Store(layers.path / BUILDS / "named", borrowed_layers=layers)

    @classmethod
    def in_shared_store(cls) -> Self | None:
        """Return those of the user's image store; None if that does not exist."""
        directory = location.for_builds()
        if directory is None or not directory.exists():
            return None
        layers = LayerStore(directory)
        layers.open()  # after a reboot, this discards the layers that were not flushed
        return cls(layers)

    def add_for_user(self, image: StoredImage, names: Sequence[str]) -> None:
        """Record an image whose layers are locked; this may be slow."""
        _add(self.of_user, image, names)
        self.of_clusters.untag(names)
        self.of_clusters.remove_nameless()

    def add_for_cluster(self, image: StoredImage, names: Sequence[str]) -> None:
        """Like `add_for_user`, for an image that a cluster gets."""
        self.of_clusters.forget_incomplete()
        newest_first = sorted(self.of_clusters.images(), key=attrgetter("used_at"), reverse=True)
        for entry in newest_first[CLUSTER_IMAGES_MAX - 1 :]:
            self.of_clusters.untag(entry.names)
        _add(self.of_clusters, image, names)

    def find(self, name: str) -> BuiltImage | None:
        """Return the last build of a fully qualified name. Raises ImageError."""
        for store in (self.of_clusters, self.of_user):
            image = store.find(name)
            if image and image.built_at:
                return BuiltImage(name, store, image, image.built_at)
        if self.of_user.has_lost(name):  # an older image of that name must not replace it
            raise ImageError(DAMAGED)
        return None


def _add(store: Store, image: StoredImage, names: Sequence[str]) -> None:
    store.open()
    # First, or a reboot could discard the image after it has taken the previous one's names.
    store.layers.flush()
    store.add(image)
    now = datetime.now(UTC)  # noqa: TID251 - it is compared with Docker's clock, not a cluster's
    store.tag(replace(image, built_at=now), names)
    store.flush()
    store.remove_nameless()
