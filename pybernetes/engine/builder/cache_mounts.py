"""The directories of `RUN --mount=type=cache`, which outlive their builds.

Each cache mount has a directory `KEY/`, of which a container sees only `KEY/files/`. A build locks
`KEY/` while it uses the mount, and that directory's mtime is the time of the last use.

A directory is prepared, and later deleted, in a temporary directory of the layer store. It moves
in and out by a rename, so no build sees it half created or half deleted.
"""

import os
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

from pybernetes.linux.files import names_in

from ..host import directory_locks, usage
from ..images.layer_store import CACHE_BYTES_MAX, CachedLayer, LayerStore, surplus_layers

FILES = "files"


class CacheMounts:
    def __init__(self, path: Path, layers: LayerStore) -> None:
        self.path = path
        self._layers = layers
        self.may_have_grown = False
        """Whether `try_lock` has handed out a directory. If so, the builder calls `trim`."""

    def ensure(self, key: str, set_owner: Callable[[Path], None]) -> None:
        """Create a cache mount if it is missing. `set_owner` gets its new, empty directory."""
        path = self.path / key
        if path.exists():
            return
        with self._layers.temporary() as (staging, _lock):
            files = staging / key / FILES
            files.mkdir(parents=True)
            set_owner(files)
            with self._layers.exclusive():
                if not path.exists():  # another build may have been faster
                    files.parent.rename(path)

    def try_lock(self, key: str, locks: ExitStack, *, is_exclusive: bool) -> Path | None:
        """Lock a cache mount until `locks` is closed, and return the directory with its files.

        Returns None if another build holds a conflicting lock, or has removed the mount.
        """
        path = self.path / key
        lock_type = directory_locks.EXCLUSIVE if is_exclusive else directory_locks.SHARED
        lock = directory_locks.lock(path, lock_type)
        if lock is None:
            return None
        locks.callback(os.close, lock)
        os.utime(path)
        self.may_have_grown = True
        return path / FILES

    def sizes(self) -> dict[str, int]:
        """Return the bytes of each cache mount, by key; this may be slow."""
        sizes = {}
        for key in names_in(self.path):
            with suppress(FileNotFoundError):  # another process has just removed it
                sizes[key] = usage.of_directory(self.path / key).bytes
        return sizes

    def trim(self, keep_bytes: int = CACHE_BYTES_MAX) -> int:
        """Remove the least recently used cache mounts until the rest fit into `keep_bytes`.

        Returns the bytes freed. Mounts in use are skipped. This may be slow.
        """
        sizes = self.sizes()
        # The mounts are described as layers, to reuse the layer store's eviction rule.
        candidates = []
        for key, size in sizes.items():
            with suppress(FileNotFoundError):
                used_at_s = (self.path / key).stat().st_mtime
                # An empty mount counts as one byte, so that a limit of 0 removes it too.
                candidates.append(CachedLayer(key, size_bytes=max(size, 1), used_at_s=used_at_s))
        freed_bytes = 0
        for key in surplus_layers(candidates, keep_bytes):
            if self._remove_if_unused(key):
                freed_bytes += sizes[key]
        return freed_bytes

    def _remove_if_unused(self, key: str) -> bool:
        path = self.path / key
        with (
            self._layers.temporary() as (trash, _lock),
            directory_locks.locked(path, directory_locks.EXCLUSIVE) as lock,
        ):
            if lock is None:
                return False
            path.rename(trash / key)  # `trash` is deleted at the end of the `with` block
            return True
