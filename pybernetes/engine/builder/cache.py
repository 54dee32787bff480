"""The build cache, in `builds/` of a layer store.

- `steps/KEY.json`: the record of a `CachedStep`; the file's mtime is the time of its last use
- `images/`, `names/`: the records of base images, which an image `Store` manages
- `mounts/`: the directories of `RUN --mount=type=cache`

A step's record names its layer, but does not keep the layer store from evicting it when it is among
the least recently used. A record without its layer is simply a cache miss, so no crash can damage
the cache.
"""

import hashlib
import json
import os
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Self

from pybernetes.linux.files import names_in, replace_file
from pybernetes.primitives.dataclass import dataclass

from ..container import read_record
from ..images.layer_store import BUILDS, LayerStore
from ..images.store import Store, UnpackingStore
from .cache_mounts import CacheMounts

STEPS_MAX = 2000
"""How many steps are remembered; a sweep of the store may read them all."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CachedStep:
    """The result of a step."""

    layer: str
    """The layer's name in the store."""
    diff_id: str
    size_bytes: int
    created: str
    """When the step was performed, in RFC 3339."""

    @classmethod
    def parse(cls, record: Mapping[str, Any]) -> Self:
        return cls(
            layer=record["layers"][0],
            diff_id=record["diff_id"],
            size_bytes=record["size"],
            created=record["created"],
        )

    def format(self) -> bytes:
        record = {
            "layers": [self.layer],  # a list, because the store reads it like an image's record
            "diff_id": self.diff_id,
            "size": self.size_bytes,
            "created": self.created,
        }
        return json.dumps(record).encode()


def cache_key(*parts: object) -> str:
    """Return a hash of the `repr` of these values."""
    return hashlib.sha256(ascii(parts).encode()).hexdigest()


def layer_kind(store: UnpackingStore) -> str:
    """Return the part of a cache key that says how the store's layers keep the owners of files.

    A layer's name is made of its OCI chain ID and of markers for the way owners are kept. With an
    empty chain ID, only those markers remain.
    """
    return store.layer_name(chain_id="")


class BuildCache:
    """The steps, base images and cache mounts of all builds on a layer store."""

    def __init__(self, layers: LayerStore) -> None:
        self.layers = layers
        self.path = layers.path / BUILDS
        self.steps_directory = self.path / "steps"
        self.base_images = Store(self.path, borrowed_layers=layers)
        self.mounts = CacheMounts(self.path / "mounts", layers)

    def open(self) -> None:
        """Create the directories."""
        self.layers.open()
        self.base_images.open()
        self.steps_directory.mkdir(exist_ok=True)
        self.mounts.path.mkdir(exist_ok=True)

    def find_step(self, key: str, locks: ExitStack) -> CachedStep | None:
        """Return the cached step for a key; None if there is none, or its layer is gone or damaged.

        The layer stays locked against removal until the caller closes `locks`. Verifying the layer
        may be slow.
        """
        path = self._step_path(key)
        record = read_record(path)
        if not record:
            return None
        step = CachedStep.parse(record)
        lock = self.base_images.lock_layer(step.layer)
        if lock is None:
            return None
        locks.callback(os.close, lock)
        with suppress(FileNotFoundError):  # another build has just trimmed the records
            os.utime(path)
        self.layers.record_use(step.layer)
        is_intact = self.layers.check(step.layer, lock)
        return step if is_intact else None

    def add_step(self, key: str, step: CachedStep) -> None:
        with self.layers.exclusive():
            replace_file(self._step_path(key), step.format(), fsync=False)

    def trim_records(self, steps_max: int = STEPS_MAX) -> None:
        """Forget the least recently used steps, and the base images that have lost a layer."""
        with self.layers.exclusive():
            paths = [self.steps_directory / name for name in names_in(self.steps_directory)]
            if len(paths) > steps_max:
                newest_first = sorted(paths, key=os.path.getmtime, reverse=True)
                for path in newest_first[steps_max:]:
                    path.unlink()
        self.base_images.forget_incomplete()

    def _step_path(self, key: str) -> Path:
        return self.steps_directory / f"{key}.json"
