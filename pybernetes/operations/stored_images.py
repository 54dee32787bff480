"""Lists and removes the images of the image store: a cluster's, and the user's own."""

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.engine.builder.cache import BuildCache
from pybernetes.engine.core.references import parse
from pybernetes.engine.images import built, location
from pybernetes.engine.images.layer_store import BUILDS, LayerStore
from pybernetes.engine.images.store import ImageEntry, Store
from pybernetes.primitives.dataclass import dataclass

from .images import runtime_of

ID_PREFIX = re.compile(r"(?:sha256:)?([0-9a-f]{4,64})")


@dataclass(frozen=True, slots=True)
class Space:
    """The disk space of the layers in an image store."""

    directory: Path
    total_bytes: int
    own_bytes: int
    """The layers of the images that were asked about: a cluster's, or the user's."""
    unreferenced_bytes: int
    build_cache_bytes: int
    """The cache mounts, and the layers that only the build cache has."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Stores:
    """The images that a command is about."""

    cluster: Store | None = None
    user: Store | None = None
    """The images that were built without a cluster; None if there are none."""
    cluster_note: str = ""
    """Why the selected cluster's images are not included."""


def open_stores(spec: ClusterSpec | None, *, with_user: bool = False) -> Stores:
    """Return a cluster's images, and perhaps the user's. Raises ClusterError."""
    user = _store_of_user() if with_user else None
    if spec is None:
        return Stores(user=user)
    try:
        return Stores(cluster=_store_of(spec), user=user)
    except ClusterError as error:
        if user is None:
            raise
        return Stores(user=user, cluster_note=str(error))


def space_of(store: Store) -> Space:
    """Return the space that the layer store of these images uses."""
    sizes, referenced = store.layers.sizes()
    own = {layer for each in store.images() for layer in each.image.layers}
    mounts = sum(BuildCache(store.layers).mounts.sizes().values())
    of_builds = store.layers.of_builds() - referenced
    groups = (own, {*sizes} - referenced - of_builds, of_builds)
    used, unused, cached = (sum(sizes.get(each, 0) for each in names) for names in groups)
    return Space(store.layers.path, sum(sizes.values()) + mounts, used, unused, cached + mounts)


def remove_images(stores: Stores, references: Sequence[str]) -> Iterator[str]:
    """Remove names, or images by ID, and yield a line for each. Raises ClusterError.

    If both stores have one, the cluster's is removed. An image without a name is freed once no
    container uses it.
    """
    for store, entry, names in [_select(stores, each) for each in references]:
        store.untag(names)
        store.remove_nameless()
        left = next((each for each in store.images() if each.image.id == entry.image.id), None)
        if left is None:
            note = ""
        elif any("@" not in each for each in left.names):
            note = "; the image has another name"
        else:
            note = "; the image is freed once no container uses it"
        where = " from the images built without a cluster" if store is stores.user else ""
        yield f"Removed {names[0] if names else entry.image.id[7:19]}{where}{note}"


def remove_user_images() -> list[str]:
    """Remove the images that the user has built without a cluster; return their names.

    `prune_images` frees their layers, and the clusters that have loaded one keep it.
    """
    store = built.open_user_images()
    if store is None:
        return []
    store.forget_incomplete()
    names = [name for entry in store.images() for name in entry.names]
    store.untag(names)
    return sorted(names)


def prune_images(spec: ClusterSpec | None, *, with_names: bool) -> int:
    """Remove a cluster's unused nameless images, the layers of no cluster, and the build cache.

    Return the freed bytes. `with_names` also removes its unused images that have a name.
    """
    has_store = spec and any((spec.image_store / each).exists() for each in ("names", BUILDS))
    store = Store(spec.image_store) if spec and has_store else None
    stores = {}
    if (directory := location.configured()) is not None and directory.exists():
        stores[directory] = LayerStore(directory)
        stores[directory].open()
    if store is not None:
        store.open()
        stores[store.layers.path] = store.layers
    before = [(each, each.sizes()[0]) for each in stores.values()]
    if store is not None:
        store.remove_incomplete()
        store.remove_nameless()
        if with_names:
            for entry in list(store.images()):
                store.remove(entry.image.id)
    if user_images := built.open_user_images():
        user_images.remove_nameless()
    mounts = 0
    for each in stores.values():
        each.sweep(keep_bytes=0)
        built.cluster_builds(each).forget_incomplete()
        mounts += BuildCache(each).mounts.trim(keep_bytes=0)
        BuildCache(each).trim_records(steps_max=0)
    return mounts + sum(
        size
        for each, sizes in before
        for name, size in sizes.items()
        if not each.layer(name).exists()
    )


def _select(stores: Stores, text: str) -> tuple[Store, ImageEntry, Sequence[str]]:
    """Return the image of a name or an ID, and the names to remove. Raises ClusterError."""
    for store in (stores.cluster, stores.user):
        if store and (selected := _select_among(list(store.images()), text)):
            return store, *selected
    owner = "the cluster" if stores.cluster else "yours"
    raise ClusterError(f"{text} is not an image of {owner}; `pybernetes images` lists them")


def _select_among(
    entries: Sequence[ImageEntry], text: str
) -> tuple[ImageEntry, Sequence[str]] | None:
    with suppress(ValueError):  # it may be an ID
        name = str(parse(text))
        for each in entries:
            if name in each.names:
                is_last = all("@" in other or other == name for other in each.names)
                is_tag = "@" not in name
                return each, (name, *each.names) if is_last and is_tag else (name,)
    prefix = ID_PREFIX.fullmatch(text)
    found = [each for each in entries if prefix and each.image.id[7:].startswith(prefix[1])]
    if len(found) > 1:
        raise ClusterError(
            f"{text} is the start of several image IDs; `pybernetes images` lists them"
        )
    return (found[0], found[0].names) if found else None


def _store_of_user() -> Store | None:
    store = built.open_user_images()
    return store if store and any(store.images()) else None


def _store_of(spec: ClusterSpec) -> Store:
    """Return the store of a cluster that uses the process runtime. Raises ClusterError."""
    runtime = runtime_of(spec)
    if runtime != "process":
        cache = BuildCache(LayerStore(location.for_builds() or spec.image_store))
        size_mb = space_of(cache.base_images).build_cache_bytes / 1e6 if cache.path.exists() else 0
        note = f". The build cache has {size_mb:.1f} MB, which `pybernetes images prune` frees"
        raise ClusterError(
            f"the {runtime} runtime manages this cluster's images; use its own tool, such as"
            f" `docker images` or `crictl images`{note if size_mb else ''}"
        )
    store = Store(spec.image_store)
    if spec.data_dir.stat().st_uid == os.geteuid():  # root must create nothing for another user
        store.open()
    return store
