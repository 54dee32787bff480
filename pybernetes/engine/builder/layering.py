"""Finds the layer of an image build's next step in the cache, or makes it by performing the step.

A step that reads the context reads it twice: once for the digest that is looked up, and after a
miss once more for the layer. The user may edit a file in between, so the layer is stored under the
digest of the second pass.
"""

import os
import shutil
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path

from pybernetes.component.clock import SystemClock
from pybernetes.primitives.dataclass import dataclass
from pybernetes.uninterrupted import in_thread

from ..core.manifests import check_layer_count, digest_of
from ..images import layers as image_layers
from ..images.file_trees import FileTree, image_tree
from ..images.pack import pack_layer
from ..images.store import EMPTY_LAYER
from ..images.unpack_client import FREE_BYTES_MIN, run_unpacker
from .cache import CachedStep, cache_key, layer_kind
from .copying import tar_of_path, tar_of_step
from .core.mounts import RunMount
from .core.steps import Copy, Run, Step
from .id_range import warn_of_lost_ids
from .layer_tar import LayerTar
from .running import fit_for_overlay, run_step
from .workspace import Workspace

BIND_COPY_NAME = "source"
"""A RUN's bind mount gets a copy of its source under this name, as in `bind-0/source`."""
KEY_VERSION = 1
"""A part of every cache key. Raise it when a change of the builder changes what steps produce."""
RANDOM_ID_BYTES = 32


@dataclass(frozen=True, slots=True, kw_only=True)
class RootFs:
    """The layers of an image or a stage."""

    layers: tuple[str, ...] = ()
    """The layers' names in the store, topmost first."""
    diff_ids: tuple[str, ...] = ()
    """The layers' digests, lowest first."""
    size_bytes: int = 0

    @property
    def mountable_layers(self) -> tuple[str, ...]:
        """The layers' names, or one empty layer if there are none: overlayfs needs at least one."""
        return self.layers or (EMPTY_LAYER,)

    def with_step(self, step_layer: CachedStep) -> RootFs:
        """Return these layers with a step's on top. Raises ImageError if they are too many."""
        check_layer_count(len(self.layers) + 1)
        return RootFs(
            layers=(step_layer.layer, *self.layers),
            diff_ids=(*self.diff_ids, step_layer.diff_id),
            size_bytes=self.size_bytes + step_layer.size_bytes,
        )


async def ensure_layer(
    workspace: Workspace, step: Step, *, below: RootFs, origins: Mapping[str, RootFs]
) -> CachedStep | None:
    """Return a step's layer, locked against removal; None for a WORKDIR whose directory exists.

    `origins` has the layers of each name in `step.origins`. Raises ValueError, OSError, ImageError
    and StartError.
    """
    maker = _LayerMaker(workspace, below, origins)
    if isinstance(step, Copy):
        return await maker.copy(step)
    return await maker.run(step)


class _LayerMaker:
    """Finds or makes one layer on top of `below`."""

    def __init__(self, workspace: Workspace, below: RootFs, origins: Mapping[str, RootFs]) -> None:
        self._workspace = workspace
        self._store = workspace.store
        self._cache = workspace.cache
        self._below = below
        self._origins = origins

    # --- COPY, ADD and WORKDIR ----------------------------------------------------------------

    async def copy(self, step: Copy) -> CachedStep | None:
        image_files = self._tree_of(self._below)
        if step.is_workdir:
            existing = image_files.follow(step.destination)
            if existing and existing.is_directory:
                return None
        if not _arguments_determine_content(step):
            return await self._copy_by_content(step, image_files)
        # The result is also cached by the step's arguments. A hit under that key saves reading and
        # downloading the files.
        origin_layers = self._origins[step.origin].layers if step.origin else None
        key = self._cache_key(step, origin_layers)
        if cached := await self._find_cached(key):
            return cached
        layer = await self._copy_by_content(step, image_files)
        self._cache.add_step(key, layer)
        return layer

    async def _copy_by_content(self, step: Copy, image_files: FileTree) -> CachedStep:
        """Find or make the layer of a copy, keyed by the digest of the copied files."""
        with ExitStack() as cleanup:
            downloads = {url: await self._download(url, step, cleanup) for url in step.urls}
            origin = self._tree_of_origin(step.origin)
            new_tar = partial(
                tar_of_step, step, origin=origin, image=image_files, downloads=downloads
            )
            tar = new_tar()
            digest = await self._digest_for_lookup(tar)
            layer = await self._find_cached(self._cache_key(digest))
            if layer is None:
                tar = new_tar()
                layer = await self._store_tar(tar.pieces())
                self._cache.add_step(self._cache_key(tar.digest), layer)
        warn_of_lost_ids(tar.highest_ids, self._store.owners, self._workspace.progress)
        return layer

    async def _download(self, url: str, step: Copy, cleanup: ExitStack) -> Path:
        from .download import download  # its HTTP client takes 100 ms to import

        directory, _lock = cleanup.enter_context(self._store.layers.temporary())
        path = directory / "download"
        await download(url, path, step.checksum)
        return path

    # --- RUN ----------------------------------------------------------------------------------

    async def run(self, step: Run) -> CachedStep:
        binds = step.mounts_of_type("bind")
        context_binds = [mount for mount in binds if not mount.origin]
        lookup_digests = [
            await self._digest_for_lookup(self._tar_of_bind(mount)) for mount in context_binds
        ]
        if cached := await self._find_cached(self._cache_key_of_run(step, lookup_digests)):
            return cached
        tars = {mount: self._tar_of_bind(mount) for mount in binds}
        with (
            self._store.layers.temporary() as (directory, lock),
            fit_for_overlay(directory, self._workspace.mode),
        ):
            bind_copies = await self._unpack_binds(tars, directory, lock)
            changes_directory = await run_step(
                self._workspace,
                step,
                layers=self._directories_of(self._below),
                directory=directory,
                bind_copies=bind_copies,
            )
            layer = await self._store_directory(changes_directory)
        mounted_digests = [tars[mount].digest for mount in context_binds]
        self._cache.add_step(self._cache_key_of_run(step, mounted_digests), layer)
        return layer

    def _tar_of_bind(self, bind: RunMount) -> LayerTar:
        origin = self._tree_of_origin(bind.origin)
        return tar_of_path(origin, bind.source, destination=f"/{BIND_COPY_NAME}")

    async def _unpack_binds(
        self, tars: Mapping[RunMount, LayerTar], directory: Path, lock: int
    ) -> dict[RunMount, Path]:
        """Copy what bind mounts show, so that .dockerignore applies and writes are discarded."""
        copies = {}
        for number, (mount, tar) in enumerate(tars.items()):
            parent = directory / f"bind-{number}"
            parent.mkdir()
            await run_unpacker(
                parent, lock, image_layers.stream_in_thread(tar.pieces()), self._store.owners
            )
            copies[mount] = parent / BIND_COPY_NAME
        return copies

    def _cache_key_of_run(self, step: Run, context_digests: list[str]) -> str:
        sorted_env = sorted(step.env.items())  # the order of the variables does not count
        origin_layers = [origin.layers for origin in self._origins.values()]
        return self._cache_key(replace(step, env={}), sorted_env, origin_layers, context_digests)

    # --- the cache ----------------------------------------------------------------------------

    def _cache_key(self, *parts: object) -> str:
        """Return a cache key for `parts` on top of the layers below."""
        return cache_key(KEY_VERSION, layer_kind(self._store), self._below.layers, *parts)

    async def _find_cached(self, key: str) -> CachedStep | None:
        if not self._workspace.request.uses_cache:
            return None
        cached = await in_thread(self._cache.find_step, key, self._workspace.layer_locks)
        if cached:
            self._workspace.progress.show("cached")
        return cached

    async def _digest_for_lookup(self, tar: LayerTar) -> str:
        """Read a tar stream only to compute its digest; return "" if the cache is not used."""
        if not self._workspace.request.uses_cache:
            return ""
        async for _chunk in image_layers.stream_in_thread(tar.pieces(has_headers=False)):
            pass  # in chunks, so that Ctrl-C need not wait for a large context
        return tar.digest

    # --- the store ----------------------------------------------------------------------------

    def _directories_of(self, rootfs: RootFs) -> list[Path]:
        return [self._store.layer(name) for name in rootfs.mountable_layers]

    def _tree_of(self, rootfs: RootFs) -> FileTree:
        return image_tree(self._directories_of(rootfs), self._store.owners)

    def _tree_of_origin(self, origin: str) -> FileTree:
        if origin:
            return self._tree_of(self._origins[origin])
        return self._workspace.read_context()

    async def _store_tar(self, tar_pieces: image_layers.Pieces) -> CachedStep:
        locks = self._workspace.layer_locks
        name, blob = await image_layers.create(self._store, tar_pieces, self._below.layers, locks)
        return CachedStep(layer=name, diff_id=blob.digest, size_bytes=blob.size, created=_now())

    async def _store_directory(self, directory: Path) -> CachedStep:
        """Move a directory's files into a new layer, or copy them if they are on a tmpfs."""
        if not _is_on_same_device(directory, self._cache.path):
            return await self._store_tar(pack_layer(directory, self._store.owners))
        if shutil.disk_usage(directory).free < FREE_BYTES_MIN:
            raise ValueError("not enough disk space for the layer")
        # A random diff ID saves reading every file. An exported archive gets real digests.
        diff_id = digest_of(os.urandom(RANDOM_ID_BYTES))
        locks = self._workspace.layer_locks
        name = await image_layers.adopt(self._store, directory, self._below.layers, diff_id, locks)
        size_bytes = await in_thread(self._store.layers.size_bytes, name)
        return CachedStep(layer=name, diff_id=diff_id, size_bytes=size_bytes, created=_now())


def _arguments_determine_content(step: Copy) -> bool:
    """Return False if a step reads what may change: the context, or a URL without a checksum."""
    if step.urls:
        return bool(step.checksum)
    return bool(step.origin) or not step.sources


def _is_on_same_device(first: Path, second: Path) -> bool:
    return first.stat().st_dev == second.stat().st_dev


def _now() -> str:
    return SystemClock().now().isoformat().replace("+00:00", "Z")
