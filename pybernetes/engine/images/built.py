"""Records the images from `pybernetes build`, so that `pybernetes load` finds them by name.

Two `Store`s record built images:

- The *user images* were built without a cluster. Their layers stay until the user removes them,
  and a Dockerfile's FROM finds them. Only the shared layer store has these.
- The *cluster builds* were built for a cluster, which has its own record of each. The record here
  only lets `load` find the image. It does not keep the layers, so it expires with the cluster.

If a build for a cluster reuses the name of a user image, it replaces that user image. Otherwise the
older image would reappear under the name once the newer one has expired.
"""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from operator import attrgetter
from typing import NamedTuple

from . import location
from .layer_store import BUILDS, LayerStore
from .store import Store, StoredImage

DAMAGED = "its layers are damaged; load or build it again"
"""The error for an image that has lost a layer, and that no pull can replace."""
CLUSTER_BUILDS_MAX = 200
"""How many images of clusters are remembered; each build reads all their records."""


class BuiltImage(NamedTuple):
    """A built image, with one of its tags and the store that records it."""

    name: str
    store: Store
    image: StoredImage
    built_at: datetime


def open_user_images() -> Store | None:
    """Return the user's images; None if the shared layer store does not exist."""
    directory = location.for_builds()
    if directory is None or not directory.exists():
        return None
    layers = LayerStore(directory)
    layers.open()  # after a reboot, this discards the layers that were not flushed
    return _user_images(layers)


def _user_images(shared_layers: LayerStore) -> Store:
    return Store(shared_layers.path, borrowed_layers=shared_layers)


def cluster_builds(layers: LayerStore) -> Store:
    """Return the store of the cluster builds whose layers are in `layers`."""
    return Store(layers.path / BUILDS / "named", borrowed_layers=layers)


def add_for_user(shared_layers: LayerStore, image: StoredImage, names: Sequence[str]) -> None:
    """Record a user image, which takes over its names from any cluster builds.

    The caller must have locked the image's layers. This blocks until the record is on disk.
    """
    _add(_user_images(shared_layers), image, names)
    superseded = cluster_builds(shared_layers)
    superseded.untag(names)
    superseded.remove_nameless()


def add_for_cluster(
    layers: LayerStore, image: StoredImage, names: Sequence[str], *, user_images: Store | None
) -> None:
    """Record an image that was built for a cluster. The caller must have locked its layers.

    If the user images are in the same layer store, the names that they already have are recorded
    there. All other names are recorded as a cluster build.
    """
    user_image_names = []
    if user_images and user_images.layers.path == layers.path:
        user_image_names = [name for name in names if user_images.has_name(name)]
    if user_image_names:
        add_for_user(layers, image, user_image_names)
    store = cluster_builds(layers)
    store.forget_incomplete()
    newest_first = sorted(store.images(), key=attrgetter("used_at"), reverse=True)
    # Forget the least recently used images, leaving room for the new one.
    for entry in newest_first[CLUSTER_BUILDS_MAX - 1 :]:
        store.untag(entry.names)
    _add(store, image, [name for name in names if name not in user_image_names])


def find(name: str, stores: Iterable[Store]) -> BuiltImage | None:
    """Return the last build of a fully qualified name."""
    builds = []
    for store in stores:
        image = store.find(name)
        if image and image.built_at:
            builds.append(BuiltImage(name, store, image, image.built_at))
    return max(builds, key=attrgetter("built_at"), default=None)


def _add(store: Store, image: StoredImage, names: Sequence[str]) -> None:
    store.open()
    # Flush the layers first. Otherwise a reboot could discard the new image after it has taken the
    # previous image's names.
    store.layers.flush()
    store.add(image)
    now = datetime.now(UTC)  # noqa: TID251 - it is compared with Docker's clock, not a cluster's
    store.tag(replace(image, built_at=now), names)
    store.flush()
    store.remove_nameless()
