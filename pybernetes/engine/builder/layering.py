"""Gives a stage the layer of its next step: from the cache, or by performing the step."""

import os
import shutil
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

from pybernetes.component.clock import SystemClock
from pybernetes.primitives.dataclass import dataclass
from pybernetes.uninterrupted import in_thread

from ..core.manifests import Blob, check_layer_count, digest_of
from ..images import layers
from ..images.pack import pack_layer
from ..images.store import EMPTY_LAYER, UnpackingStore
from .cache import Cache, key_of
from .copying import Copier
from .core.mounts import RunMount
from .core.steps import Copy, Run
from .files import Tree, of_layers, resolve
from .running import Runner

Record = dict[str, Any]
"""What the cache keeps of a step: its `layers`, `diff_id`, `size` and `created`."""
BOUND = "/source"
FORMAT = 1
"""A part of every key. Raise it when a step would make another layer than it has so far."""


@dataclass(frozen=True, slots=True)
class Files:
    """The layers of an image or a stage."""

    names: tuple[str, ...] = ()
    """Topmost first."""
    diff_ids: tuple[str, ...] = ()
    """Base layer first."""
    size_bytes: int = 0

    def with_layer(self, record: Record) -> "Files":
        """Raises ImageError if there are too many."""
        check_layer_count(len(self.names) + 1)
        names = (*record["layers"], *self.names)
        return Files(names, (*self.diff_ids, record["diff_id"]), self.size_bytes + record["size"])


@dataclass(frozen=True, slots=True, kw_only=True)
class Layering:
    """Makes the layers of one build, which stay locked until `locks` is closed.

    Methods take the files below the step, and those of each --from by its value.
    """

    cache: Cache
    store: UnpackingStore
    context: Callable[[], Tree]
    """Lists it anew, because the user may edit it during a slow step."""
    runner: Runner
    locks: ExitStack
    uses_cache: bool
    say: Callable[[str], None]

    async def copy(self, step: Copy, below: Files, origins: Mapping[str, Files]) -> Record | None:
        """Return None if WORKDIR finds its directory."""
        origin, image = origins.get(step.origin), self._tree(below)
        if not (step.sources or step.urls or step.texts):
            existing = image.get(resolve(step.destination, image.get))
            if existing and existing.is_directory:
                return None
        # If the arguments identify the sources, a hit need not read them.
        is_known = bool(step.checksum) if step.urls else bool(origin or not step.sources)
        known_key = self._key(below, step, origin and origin.names)
        if is_known and (record := await self._find(known_key)):
            return record
        with ExitStack() as stack:
            downloads = await self._download(step, stack)
            source = self._tree(origin) if origin else self.context()
            digest = await self._digest(Copier(step, source, image, downloads))
            if not (record := await self._find(self._key(below, digest))):
                copier = Copier(step, source, image, downloads)
                record = await self._create(copier.tar(), below)
                self.cache.add_step(
                    self._key(below, copier.digest), record
                )  # a file may have changed
        if is_known:
            self.cache.add_step(known_key, record)
        return record

    async def run(self, step: Run, below: Files, origins: Mapping[str, Files]) -> Record:
        binds = [each for each in step.mounts if each.type == "bind"]

        def copier_of(mount: RunMount) -> Copier:
            source = self._tree(origins[mount.origin]) if mount.origin else self.context()
            return Copier(
                Copy(destination=BOUND),
                source,
                of_layers((), self.store.owners),
                whole=mount.source or "/",
            )

        def key_with(digests: list[str]) -> str:
            env = sorted(step.env.items())
            return self._key(
                below, replace(step, env={}), env, [x.names for x in origins.values()], digests
            )

        digests = [await self._digest(copier_of(each)) for each in binds if not each.origin]
        if record := await self._find(key_with(digests)):
            return record
        with self.cache.layers.temporary() as (directory, lock), ExitStack() as stack:
            self.runner.prepare(directory, stack)
            bound, digests = dict[RunMount, Path](), []
            for number, each in enumerate(binds):
                (copy := directory / f"bind-{number}").mkdir()
                await layers.unpack(
                    copy,
                    lock,
                    layers.streamed((copier := copier_of(each)).tar()),
                    self.store.owners,
                )
                bound[each] = copy / BOUND[1:]
                digests += [] if each.origin else [copier.digest]
            paths = [*map(self.store.layer, below.names or (EMPTY_LAYER,))]
            changes = await self.runner.run(step, paths, directory, bound)
            record = await self._adopt(changes, below)
        self.cache.add_step(key_with(digests), record)
        return record

    def _tree(self, files: Files) -> Tree:
        return of_layers([*map(self.store.layer, files.names or (EMPTY_LAYER,))], self.store.owners)

    async def _find(self, key: str) -> Record | None:
        record = await in_thread(self.cache.find_step, key, self.locks) if self.uses_cache else None
        if record:
            self.say("cached")
        return record

    async def _digest(self, copier: Copier) -> str:
        if self.uses_cache:
            async for _ in layers.streamed(copier.tar(has_headers=False)):
                pass
        return copier.digest

    async def _create(self, tar: layers.Pieces, below: Files) -> Record:
        return _record(*await layers.create(self.store, tar, below.names, self.locks))

    async def _adopt(self, changes: Path, below: Files) -> Record:
        """Its diff ID is random, which saves reading every file. An archive gets real digests."""
        if not _is_on_same_device(changes, self.cache.path):
            return await self._create(pack_layer(changes, self.store.owners), below)
        if shutil.disk_usage(changes).free < layers.FREE_BYTES_MIN:
            raise ValueError("not enough disk space for the layer")
        diff_id = digest_of(os.urandom(32))
        name = await layers.adopt(self.store, changes, below.names, diff_id, self.locks)
        return _record(name, Blob(diff_id, await in_thread(self.store.layers.size_bytes, name)))

    async def _download(self, step: Copy, stack: ExitStack) -> dict[str, str]:
        files = {}
        for url in step.urls:
            from .download import download  # its HTTP client takes 100 ms to import

            path = stack.enter_context(self.cache.layers.temporary())[0] / "download"
            await download(url, path, step.checksum)
            files[url] = str(path)
        return files

    def _key(self, below: Files, *parts: object) -> str:
        return key_of(FORMAT, self.store.layer_name("-"), below.names, *parts)


def _record(layer: str, blob: Blob) -> Record:
    created = SystemClock().now().isoformat().replace("+00:00", "Z")
    return {"layers": [layer], "diff_id": blob.digest, "size": blob.size, "created": created}


def _is_on_same_device(*paths: Path) -> bool:
    return len({each.stat().st_dev for each in paths}) == 1
