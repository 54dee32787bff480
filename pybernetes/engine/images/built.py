"""Remembers the images that builds have named, so that `load` can give them to any cluster.

A `LayerStore` holds unpacked layers. It is either shared by all clusters of a user, or private to
one. A `Store` holds image records, which refer to such layers. Built images are recorded in two:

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
    """An image that a build has given a name."""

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
    """Return the images that were built for the clusters of a layer store."""
    return Store(layers.path / BUILDS / "named", borrowed_layers=layers)


def add_for_user(shared_layers: LayerStore, image: StoredImage, names: Sequence[str]) -> None:
    """Record a user image, whose layers the caller has locked. This waits for the disk."""
    _add(_user_images(shared_layers), image, names)
    superseded = cluster_builds(shared_layers)
    superseded.untag(names)
    superseded.remove_nameless()


def add_for_cluster(
    layers: LayerStore, image: StoredImage, names: Sequence[str], *, user_images: Store | None
) -> None:
    """Like `add_for_user`, for an image that a cluster gets."""
    names_of_user = []
    if user_images and user_images.layers.path == layers.path:
        names_of_user = [name for name in names if user_images.has_name(name)]
    if names_of_user:
        add_for_user(layers, image, names_of_user)
    store = cluster_builds(layers)
    store.forget_incomplete()
    newest_first = sorted(store.images(), key=attrgetter("used_at"), reverse=True)
    # Forget the least recently used images, leaving room for the new one.
    for entry in newest_first[CLUSTER_BUILDS_MAX - 1 :]:
        store.untag(entry.names)
    _add(store, image, [name for name in names if name not in names_of_user])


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
