"""Lists, removes and prunes stored images, for `pybernetes images`.

A cluster with the process runtime has one image store, and the user's images are in another. Both
keep their files in a layer store, which they may share with other clusters and with the build
cache.
"""

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.engine.builder.cache import BuildCache
from pybernetes.engine.core.references import parse as parse_reference
from pybernetes.engine.images import built, location, pins
from pybernetes.engine.images.layer_store import BUILDS, LayerStore
from pybernetes.engine.images.store import ImageEntry, Store
from pybernetes.primitives.dataclass import dataclass

from .loading import runtime_of

ID_PREFIX = re.compile(r"(?:sha256:)?([0-9a-f]{4,64})")
SHORT_ID_DIGITS = 12


@dataclass(frozen=True, slots=True)
class Space:
    """The disk space of the layers in an image store."""

    directory: Path
    total_bytes: int
    own_bytes: int
    """The layers of the images that were asked about: a cluster's, or the user's."""
    unreferenced_bytes: int
    build_cache_bytes: int
    """The directories of `RUN --mount=type=cache`, and the layers that only the build cache has."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Stores:
    """The images that a command is about."""

    cluster: Store | None = None
    user: Store | None = None
    """The images that were built without a cluster; None if there are none."""
    cluster_note: str = ""
    """Why the selected cluster's images are not included."""


def short_id(image_id: str) -> str:
    """Return the first digits of an image's ID, as `docker images` shows them."""
    return image_id.removeprefix("sha256:")[:SHORT_ID_DIGITS]


def open_stores(spec: ClusterSpec | None, *, with_user: bool = False) -> Stores:
    """Return a cluster's images, and perhaps the user's. Raises ClusterError."""
    user = _store_of_user() if with_user else None
    if spec is None:
        return Stores(user=user)
    try:
        return Stores(cluster=_store_of_cluster(spec), user=user)
    except ClusterError as error:
        if user is None:
            raise
        return Stores(user=user, cluster_note=str(error))


def space_of(store: Store) -> Space:
    """Return the space that the layer store of these images uses."""
    sizes, referenced = store.layers.sizes()
    own_layers = {layer for entry in store.images() for layer in entry.image.layers}
    mount_bytes = sum(BuildCache(store.layers).mounts.sizes().values())
    cache_layers = store.layers.build_cache_layers() - referenced

    def size_of(layers: set[str]) -> int:
        return sum(sizes.get(layer, 0) for layer in layers)

    return Space(
        directory=store.layers.path,
        total_bytes=sum(sizes.values()) + mount_bytes,
        own_bytes=size_of(own_layers),
        unreferenced_bytes=size_of(set(sizes) - referenced - cache_layers),
        build_cache_bytes=size_of(cache_layers) + mount_bytes,
    )


def remove_images(stores: Stores, references: Sequence[str]) -> Iterator[str]:
    """Remove names, or images by ID, and yield a message for each. Raises ClusterError.

    If a reference matches in both stores, only the cluster's image is affected. An image without a
    name is freed once no container uses it.
    """
    # All are looked up first, so that an unknown reference removes nothing.
    selections = [_select(stores, reference) for reference in references]
    for store, entry, names in selections:
        store.untag(names)
        store.remove_nameless()
        image_id = entry.image.id
        remaining = next((other for other in store.images() if other.image.id == image_id), None)
        if remaining is None:
            note = ""
        elif any("@" not in name for name in remaining.names):  # a tag, not a NAME@DIGEST
            note = "; the image has another name"
        else:
            note = "; the image is freed once no container uses it"
        where = " from the images built without a cluster" if store is stores.user else ""
        yield f"Removed {names[0] if names else short_id(image_id)}{where}{note}"


def remove_user_images() -> list[str]:
    """Remove the images that the user has built without a cluster; return their names.

    Their layers stay until `prune_images`. A cluster that has loaded such an image keeps it.
    """
    store = built.open_user_images()
    if store is None:
        return []
    store.forget_incomplete()
    names = [name for entry in store.images() for name in entry.names]
    store.untag(names)
    return sorted(names)


def missing_clusters() -> list[Path]:
    """Return the former data directories of the clusters for which only a pin keeps images."""
    shared_directory = location.configured()
    found = pins.of_missing_clusters(shared_directory) if shared_directory else []
    return sorted({pin.cluster.parent for pin in found if pin.layer_names})


def prune_images(spec: ClusterSpec | None, *, with_names: bool, with_moved: bool = False) -> int:
    """Free the disk space that no cluster needs, and return the freed bytes.

    This removes the cluster's unused nameless images, the layers that no image refers to, and the
    build cache. `with_names` also removes the cluster's unused images that have a name.
    `with_moved` also frees the images of the `missing_clusters`.
    """
    # The cluster's store exists if it has a directory for image names or for builds.
    has_store = spec and any((spec.image_store / name).exists() for name in ("names", BUILDS))
    store = Store(spec.image_store) if spec and has_store else None
    layer_stores = _open_layer_stores(store)
    sizes_before: dict[Path, int] = {}
    for layers in layer_stores:
        sizes, _referenced = layers.sizes()
        sizes_before |= {layers.layer(name): size for name, size in sizes.items()}

    if store is not None:
        store.remove_incomplete()
        store.remove_nameless()
        if with_names:
            for entry in list(store.images()):
                # `remove` leaves an image alone while a container uses it.
                store.remove(entry.image.id)
    if user_images := built.open_user_images():
        user_images.remove_nameless()

    freed_mount_bytes = 0
    for layers in layer_stores:
        with layers.exclusive():
            for pin in pins.of_missing_clusters(layers.path):
                if with_moved or not pin.layer_names:
                    pin.file.unlink()
        layers.sweep(keep_bytes=0)
        built.cluster_builds(layers).forget_incomplete()
        freed_mount_bytes += BuildCache(layers).mounts.trim(keep_bytes=0)
        BuildCache(layers).trim_records(steps_max=0)
    freed_layer_bytes = sum(size for layer, size in sizes_before.items() if not layer.exists())
    return freed_mount_bytes + freed_layer_bytes


def _open_layer_stores(store: Store | None) -> list[LayerStore]:
    """Open the shared layer store and a cluster's store; return their distinct layer stores."""
    by_path = {}
    shared_directory = location.configured()
    if shared_directory is not None and shared_directory.exists():
        by_path[shared_directory] = LayerStore(shared_directory)
        by_path[shared_directory].open()
    if store is not None:
        store.open()
        by_path[store.layers.path] = store.layers
    return list(by_path.values())


def _select(stores: Stores, reference: str) -> tuple[Store, ImageEntry, Sequence[str]]:
    """Return the image of a name or an ID, and the names to remove. Raises ClusterError."""
    for store in (stores.cluster, stores.user):
        if store and (selected := _select_among(list(store.images()), reference)):
            return store, *selected
    owner = "the cluster" if stores.cluster else "yours"
    raise ClusterError(f"{reference} is not an image of {owner}; `pybernetes images` lists them")


def _select_among(
    entries: Sequence[ImageEntry], reference: str
) -> tuple[ImageEntry, Sequence[str]] | None:
    """Like `_select`, among the images of one store; None if `reference` matches none."""
    with suppress(ValueError):  # it may be an ID
        name = str(parse_reference(reference))
        for entry in entries:
            if name in entry.names:
                # An image's last tag takes its NAME@DIGEST references with it.
                tags = {other for other in entry.names if "@" not in other}
                names_to_remove = (name, *entry.names) if tags == {name} else (name,)
                return entry, names_to_remove
    prefix = ID_PREFIX.fullmatch(reference)
    if prefix is None:
        return None
    matches = [entry for entry in entries if entry.image.id.startswith(f"sha256:{prefix[1]}")]
    if len(matches) > 1:
        raise ClusterError(
            f"{reference} is the start of several image IDs; `pybernetes images` lists them"
        )
    return (matches[0], matches[0].names) if matches else None


def _store_of_user() -> Store | None:
    store = built.open_user_images()
    return store if store and any(store.images()) else None


def _store_of_cluster(spec: ClusterSpec) -> Store:
    """Return the store of a cluster that uses the process runtime. Raises ClusterError."""
    runtime = runtime_of(spec)
    if runtime != "process":
        # The error mentions our build cache, which exists with any runtime.
        cache = BuildCache(LayerStore(location.for_builds() or spec.image_store))
        size_mb = space_of(cache.base_images).build_cache_bytes / 1e6 if cache.path.exists() else 0
        cache_note = (
            f". The build cache has {size_mb:.1f} MB, which `pybernetes images prune` frees"
        )
        raise ClusterError(
            f"the {runtime} runtime manages this cluster's images; use its own tool, such as"
            f" `docker images` or `crictl images`{cache_note if size_mb else ''}"
        )
    store = Store(spec.image_store)
    # Opening creates files, which root must not do in another user's data directory.
    if spec.data_dir.stat().st_uid == os.geteuid():
        store.open()
    return store
