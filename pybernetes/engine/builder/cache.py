"""The build cache, in `builds/` of a layer store.

- `steps/KEY.json`: the layer that a step has made
- `images/`, `names/`: base images, as in a cluster's `Store`
- `mounts/HASH/files/`: a cache mount; builds lock its parent while they use it

Its records keep no layer. The store removes the least recently used ones, as it does those of
deleted clusters, and a record without its layer is a miss. So no crash can damage the cache.
"""

import hashlib
import json
import os
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from pybernetes.linux.files import names_in, replace_file

from ..container import read_record
from ..host import directory_locks, usage
from ..images.layer_store import BUILDS, CACHE_BYTES_MAX, CachedLayer, LayerStore, surplus_layers
from ..images.store import Store

STEPS_MAX = 2000
"""How many steps are remembered; a sweep of the store reads them all."""


def key_of(*parts: object) -> str:
    return hashlib.sha256(ascii(parts).encode()).hexdigest()


class Cache:
    """The steps, base images and cache mounts of all builds on a layer store."""

    def __init__(self, layers: LayerStore) -> None:
        self.path = layers.path / BUILDS
        self.layers = layers
        self.base_images = Store(self.path, borrowed_layers=layers)

    def open(self) -> None:
        self.layers.open()
        for name in ("images", "names", "steps", "mounts"):
            (self.path / name).mkdir(parents=True, exist_ok=True)

    def find_step(self, key: str, locks: ExitStack) -> dict[str, Any] | None:
        """Return the record of a step, and lock its layer, if that is intact; this may be slow."""
        if not (record := read_record(path := self.path / "steps" / f"{key}.json")):
            return None
        if (lock := self.base_images.hold(name := record["layers"][0])) is None:
            return None
        locks.callback(os.close, lock)
        with suppress(FileNotFoundError):
            os.utime(path)
        self.layers.use(name)
        return record if self.layers.check(name, lock) else None

    def add_step(self, key: str, record: dict[str, Any]) -> None:
        with self.layers.exclusive():
            replace_file(
                self.path / "steps" / f"{key}.json", json.dumps(record).encode(), fsync=False
            )

    def mount(self, key: str) -> Path:
        """Return the directory of a cache mount, whether or not it exists."""
        return self.path / "mounts" / key

    def mount_sizes(self) -> dict[str, int]:
        """Return the size of each cache mount; this may be slow."""
        sizes = {}
        for name in names_in(self.path / "mounts"):
            with suppress(FileNotFoundError):
                sizes[name] = usage.of_directory(self.mount(name)).bytes
        return sizes

    def trim_mounts(self, keep_bytes: int = CACHE_BYTES_MAX) -> int:
        """Remove the least recently used cache mounts, and return their size; this may be slow."""
        mounts, sizes, freed = [], self.mount_sizes(), 0
        for name, size in sizes.items():
            with suppress(FileNotFoundError):
                mounts.append(CachedLayer(name, size + 1, self.mount(name).stat().st_mtime))
        for name in surplus_layers(mounts, keep_bytes):
            with (
                self.layers.temporary() as (trash, _),
                directory_locks.locked(self.mount(name), directory_locks.EXCLUSIVE) as lock,
            ):
                if lock is not None:
                    self.mount(name).rename(trash / name)
                    freed += sizes[name]
        return freed

    def trim_records(self, steps_max: int = STEPS_MAX) -> None:
        """Forget the least recently used steps, and the base images that have lost a layer."""
        with self.layers.exclusive():
            steps = [self.path / "steps" / each for each in names_in(self.path / "steps")]
            if len(steps) > steps_max:
                for path in sorted(steps, key=os.path.getmtime, reverse=True)[steps_max:]:
                    path.unlink()
        self.base_images.forget_incomplete()
