"""The unpacked layers of images, which all clusters of a user may share.

Below, CHAIN is the letter of a layer's kind (see `layer_kinds`), followed by its OCI chain ID.
LAYER is any layer's name, which is the name of its directory under `layers/`.

- `layers/CHAIN/`: a layer's files. If they were unpacked without root, the user owns them all.
- `layers/CHAIN-owners/`: the same files, with their owners mapped to the user's subordinate IDs.
- `layers/LAYER-UID-GID/`: a copy with one owner, which is kept only while it is in use.
- `making/LAYER/`: a layer that is being unpacked or removed.
- `seals/LAYER`: the layer's `Seal`. Up to version 0.3.0 there were no seals, and names lacked the
  first letter.
- `flushed/LAYER`: exists once the layer is on disk; it has the layer's size and time of last use.
- `clusters/HASH`: a symlink to the image records of a cluster, whose layers are kept.
- `pins/`: the layers that are kept for a cluster that has been moved (see `pins`).
- `images/`, `names/`: more images whose layers are kept. If the store is private to one cluster,
  they are that cluster's images. In a shared store, the user has built them without a cluster.
- `version`: the last of the `migrations` that the store has taken.
- `builds/`: the build cache. Its layers expire like the layers that no cluster refers to.

A layer's life: `begin` gives it a staging directory, `finish` seals it and moves it into place,
and `flush` lets it survive a reboot. `sweep`, or a failed `check`, discards it: one rename takes it
back to `making/`, where its files are removed. So `layers/` never has a partial layer.

Every process that uses a layer holds a shared lock on its directory, and removal requires an
exclusive lock. There are no reference counts that a crash could corrupt. A `lock` is the descriptor
of the locked directory. An attempt to lock gives None if the lock is taken.

A *record* is the JSON file of one image, which lists its layers.
"""

import errno
import fcntl
import hashlib
import json
import os
import re
from collections.abc import Collection, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

from pybernetes.linux.files import (
    names_in,
    replace_file,
    stop_inheritance,
    sync_directory,
    sync_file_system,
)
from pybernetes.linux.machine import boot_id
from pybernetes.primitives.dataclass import dataclass

from ..container import read_record
from ..host import container_files, directory_locks, usage
from . import migrations, pins, seals
from .layer_kinds import KINDS, is_machine_root
from .seals import Seal

REMOVED_PREFIX = "removed-"
"""The name prefix of directories in `making/` that are being removed."""
BUILDS = "builds"
SINGLE_OWNER_COPY = re.compile(r".+-\d+-\d+")
CACHE_BYTES_MAX = 10 * 10**9
"""How much is kept of the layers that no cluster refers to."""
CLUSTER_HASH_CHARACTERS = 32


class Staging(NamedTuple):
    """A directory in `making/`."""

    path: Path
    lock: int
    """The descriptor that holds the directory's exclusive lock."""


@dataclass(frozen=True, slots=True)
class CachedLayer:
    """A layer that no cluster refers to."""

    name: str
    size_bytes: int
    used_at_s: float


def surplus_layers(layers: Iterable[CachedLayer], bytes_max: int) -> set[str]:
    """Return the least recently used layers, without which the others fit into `bytes_max`."""
    surplus = set()
    total_bytes = 0
    for layer in sorted(layers, key=lambda layer: (-layer.used_at_s, layer.name)):
        total_bytes += layer.size_bytes
        if total_bytes > bytes_max:
            surplus.add(layer.name)
    return surplus


class LayerStore:
    """The layers in one directory. Methods block for milliseconds, unless noted otherwise."""

    def __init__(self, path: Path, *, is_shared: bool = True) -> None:
        self.path = path
        self.is_shared = is_shared
        self._unflushed_sizes: dict[str, int] = {}
        """The layers that were measured since the last `flush`, which needs their sizes again."""

    def open(self) -> None:
        """Create or migrate the store, and after a reboot discard the unflushed layers."""
        self.path.mkdir(parents=True, exist_ok=True, mode=0o700)
        if self.is_shared and self.path.stat().st_uid != os.geteuid():
            raise OSError(errno.EPERM, "the image store belongs to another user", str(self.path))
        self.path.chmod(0o700)  # keep non-root users away from the images' setuid programs
        for subdirectory in ("making", "seals", "flushed", "clusters", "layers"):
            (self.path / subdirectory).mkdir(exist_ok=True, mode=0o700)
        this_boot = boot_id().encode()
        boot_file = self.path / "boot"
        with self.exclusive():
            migrations.run(self.path)
            if not boot_file.exists() or boot_file.read_bytes().strip() != this_boot:
                self._discard_unflushed()
                boot_file.write_bytes(this_boot)

    def _discard_unflushed(self) -> None:
        flushed = set(os.listdir(self.path / "flushed"))
        self._discard_unlocked(self.names() - flushed)
        if self.is_shared:
            # The remaining unflushed layers are locked, so there was no reboot. Instead, the user
            # has tried to delete the store, and these layers may be incomplete.
            for name in self.names() - flushed:
                self._discard(name)

    def exclusive(self) -> AbstractContextManager[object]:
        """Return the store-wide lock, which guards changes to image records and layer removal."""
        return directory_locks.locked(self.path / "layers", directory_locks.EXCLUSIVE, wait=True)

    def register(self, directory: Path) -> None:
        """Keep the layers of the image records in a directory, for as long as it exists."""
        if self.is_shared:
            directory = directory.resolve()
            path_hash = hashlib.sha256(os.fsencode(directory)).hexdigest()[:CLUSTER_HASH_CHARACTERS]
            with suppress(FileExistsError):
                (self.path / "clusters" / path_hash).symlink_to(directory)

    # --- one layer ----------------------------------------------------------------------------

    def layer(self, name: str) -> Path:
        """Return a layer's directory, whether or not it exists."""
        return self.path / "layers" / name

    def begin(self, name: str) -> Staging | None:
        """Return an empty, locked staging directory for a new layer.

        Return None if another process is unpacking the layer or has just finished it.
        """
        self.open()  # the user may have deleted the store
        path = self.path / "making" / name
        path.mkdir(exist_ok=True)
        lock = directory_locks.lock(path, directory_locks.EXCLUSIVE)
        if lock is None:
            return None
        staging = Staging(path, lock)
        if self.layer(name).exists():
            self.abandon(staging)
            return None
        if any(path.iterdir()):  # an earlier attempt has crashed
            self.abandon(staging)
            return self.begin(name)
        self._flush_marker(name).unlink(missing_ok=True)  # the layer was deleted by hand
        # Keep the new files from inheriting a default ACL from the store's directory.
        stop_inheritance(path)
        path.chmod(0o755)
        return staging

    @contextmanager
    def temporary(self) -> Iterator[Staging]:
        """Yield an empty, locked directory. After a crash, `sweep` removes it."""
        staging = None
        while staging is None:  # a sweep may lock a new directory first
            staging = self.begin(_unique_name("temporary-"))
        try:
            yield staging
        finally:
            self.abandon(staging)

    def abandon(self, staging: Staging) -> None:
        """Remove a staging directory and release its lock."""
        try:
            container_files.remove(self._rename_for_removal(staging.path))
        finally:
            os.close(staging.lock)

    def finish(self, name: str, lock: int) -> None:
        """Seal a layer and move it into place, keeping a shared lock on it; this may be slow."""
        seal = seals.compute(lock, mirror=is_machine_root())
        fcntl.flock(lock, directory_locks.SHARED)
        with self.exclusive():
            self._write_seal(name, seal)
            (self.path / "making" / name).rename(self.layer(name))

    def check(self, name: str, lock: int) -> bool:
        """Return whether a locked layer is intact, and otherwise discard it; this may be slow.

        Containers that already run on a discarded layer keep its files. An older release's layer
        that has no seal is assumed to be intact, and is sealed in its current state.
        """
        stored_seal = self.seal(name)
        is_foreign = os.fstat(lock).st_uid != os.geteuid()
        if is_foreign:  # root must change nothing for another user
            return stored_seal is None or stored_seal.matches(seals.compute(lock))
        try:
            current_seal = seals.compute(lock, mirror=_needs_mirroring(stored_seal))
        except PermissionError:  # it can only be checked inside the user namespace of its owners
            return True
        except FileNotFoundError:  # its files are being deleted
            self._discard_damaged(name, lock)
            return False
        is_intact = stored_seal.matches(current_seal) if stored_seal else _predates_seals(name)
        if not is_intact:
            self._discard_damaged(name, lock)
            return False
        if stored_seal is None or current_seal.is_mirrored:
            return self._reseal(name, lock, current_seal)
        return True

    def _discard_damaged(self, name: str, lock: int) -> None:
        self.open()
        with self.exclusive():
            if not directory_locks.is_same(self.layer(name), lock):
                return  # another process was first, and may have unpacked the layer again
            self._discard(name)
        sync_directory(self.path / "flushed")

    def _reseal(self, name: str, lock: int, seal: Seal) -> bool:
        """Store a layer's new seal; return False if another process has discarded the layer."""
        self.open()
        with self.exclusive():
            if not directory_locks.is_same(self.layer(name), lock):
                return False
            with suppress(OSError):  # a full disk must not keep containers from starting
                self._write_seal(name, seal)
        return True

    def seal(self, name: str) -> Seal | None:
        """Return a layer's seal; None if it is missing or damaged."""
        path = self.path / "seals" / name
        with suppress(FileNotFoundError, ValueError, TypeError):
            return Seal(*json.loads(path.read_bytes()))
        return None

    def entries(self, name: str) -> int | None:
        """Return the number of a layer's files; None if it must be checked before it is used."""
        seal = self.seal(name)
        if seal is None or _needs_mirroring(seal):
            return None
        return seal.entries

    def record_use(self, name: str) -> None:
        """Update a layer's time of last use."""
        with suppress(FileNotFoundError):
            os.utime(self._flush_marker(name))

    def size_bytes(self, name: str) -> int:
        """Return a layer's size on disk; this may be slow until it is flushed."""
        with suppress(FileNotFoundError, ValueError):
            return int(self._flush_marker(name).read_text())
        if known_size := self._unflushed_sizes.get(name):
            return known_size
        with suppress(FileNotFoundError):
            size = usage.of_directory(self.layer(name)).bytes
            self._unflushed_sizes[name] = size
            return size
        return 0

    # --- all layers ---------------------------------------------------------------------------

    def flush(self) -> None:
        """Flush all new layers to disk; this may be slow."""
        identities = {
            name: self._inode_and_ctime(name) for name in self.names() if self._needs_flush(name)
        }
        if not identities:
            return
        sizes = {name: self.size_bytes(name) for name in identities}
        self._unflushed_sizes.clear()
        sync_file_system(self.path)
        with self.exclusive():
            for name, identity in identities.items():
                # A layer that was unpacked again meanwhile may have missed the sync.
                if identity is not None and self._inode_and_ctime(name) == identity:
                    self._flush_marker(name).write_text(str(sizes[name]))
        sync_file_system(self.path)

    def seal_old_layers(self) -> None:
        """Seal the layers of 0.3.0 and earlier before their next use; this may be slow."""
        for name in self.names():
            if _predates_seals(name) and self.entries(name) is None:
                with directory_locks.locked(self.layer(name), directory_locks.SHARED) as lock:
                    if lock is not None:
                        self.check(name, lock)

    def sizes(self) -> tuple[dict[str, int], set[str]]:
        """Return the size of each layer, and the layers that a cluster refers to."""
        with self.exclusive():
            referenced = self._collect_references()
        return {name: self.size_bytes(name) for name in self.names()}, referenced

    def sweep(self, released: Collection[str] = (), *, keep_bytes: int = CACHE_BYTES_MAX) -> None:
        """Remove unfinished work, and layers that are unreferenced and unlocked; this may be slow.

        Up to `keep_bytes` of such layers stay as a cache: see `_choose_for_removal`.
        """
        with self.exclusive():  # new layers stay locked until they are recorded
            self._discard_unlocked(self._choose_for_removal(released, keep_bytes))
            sealed = set(names_in(self.path / "seals"))
            for name in sealed - self.names():
                (self.path / "seals" / name).unlink(missing_ok=True)
        self._remove_unlocked_staging()

    def _choose_for_removal(self, released: Collection[str], keep_bytes: int) -> set[str]:
        """Return the unreferenced layers that are not worth caching, or that exceed `keep_bytes`.

        The build cache's layers are always worth caching. A shared store also caches other layers
        for later clusters, except single-owner copies and `released`, the layers of an image that
        was just removed.
        """
        unreferenced = self.names() - self._collect_references()
        if not keep_bytes:
            return unreferenced
        unwanted = {
            name
            for name in unreferenced
            if not self.is_shared or name in released or SINGLE_OWNER_COPY.fullmatch(name)
        }
        if unwanted:  # most sweeps of a shared store need not read the build cache's records
            unwanted -= self.build_cache_layers()
        cached_layers = [self._read_flush_marker(name) for name in unreferenced - unwanted]
        flushed = [layer for layer in cached_layers if layer is not None]
        return unwanted | surplus_layers(flushed, keep_bytes)

    def _remove_unlocked_staging(self) -> None:
        """Remove as much of `making/` as possible, and then raise the first error."""
        errors = []
        for name in names_in(self.path / "making"):
            path = self.path / "making" / name
            lock = directory_locks.lock(path, directory_locks.EXCLUSIVE)
            if lock is None:
                continue
            try:
                self.abandon(Staging(path, lock))
            except OSError as error:  # such as files of subordinate IDs that the user has lost
                errors.append(error)
        if errors:
            raise errors[0]

    def build_cache_layers(self) -> set[str]:
        """Return the layers that the build cache names."""
        cache = self.path / BUILDS
        return _layers_named_in(cache / "images") | _layers_named_in(cache / "steps")

    def _collect_references(self) -> set[str]:
        """Return the layers of all clusters' images, and forget the clusters that are gone."""
        referenced = _layers_named_in(self.path / "images")
        for path_hash in names_in(self.path / "clusters"):
            link = self.path / "clusters" / path_hash
            if link.exists():
                referenced |= _layers_named_in(link)
            else:
                link.unlink(missing_ok=True)
        for pin in pins.of_missing_clusters(self.path):
            referenced.update(pin.layer_names)
        return referenced

    def _discard_unlocked(self, names: Collection[str]) -> None:
        """Move layers to `making/` for removal, unless they are in use."""
        for name in names:
            with directory_locks.locked(self.layer(name), directory_locks.EXCLUSIVE) as lock:
                if lock is not None:
                    self._discard(name)
        if names:  # or a power failure could leave a marker beside a half-removed layer
            sync_directory(self.path / "flushed")

    def _discard(self, name: str) -> None:
        self._unflushed_sizes.pop(name, None)
        self._flush_marker(name).unlink(missing_ok=True)
        self._rename_for_removal(self.layer(name))

    def _write_seal(self, name: str, seal: Seal) -> None:
        replace_file(self.path / "seals" / name, json.dumps(seal).encode(), fsync=False)

    def _rename_for_removal(self, path: Path) -> Path:
        """Rename a locked directory to a temporary name, and return the new path."""
        return path.rename(self.path / "making" / _unique_name(REMOVED_PREFIX))

    def _read_flush_marker(self, name: str) -> CachedLayer | None:
        with suppress(FileNotFoundError, ValueError):
            marker = self._flush_marker(name)
            return CachedLayer(
                name, size_bytes=int(marker.read_text()), used_at_s=marker.stat().st_mtime
            )
        return None

    def _needs_flush(self, name: str) -> bool:
        return not SINGLE_OWNER_COPY.fullmatch(name) and self._read_flush_marker(name) is None

    def _inode_and_ctime(self, name: str) -> tuple[int, int] | None:
        """Return what changes if a layer is removed and unpacked again."""
        with suppress(FileNotFoundError):
            info = self.layer(name).stat()
            return info.st_ino, info.st_ctime_ns
        return None

    def names(self) -> set[str]:
        """Return the names of all layers."""
        return set(names_in(self.path / "layers"))

    def _flush_marker(self, name: str) -> Path:
        return self.path / "flushed" / name


def _predates_seals(name: str) -> bool:
    """Return whether version 0.3.0 or earlier has unpacked a layer."""
    return not (name.startswith(KINDS) or SINGLE_OWNER_COPY.fullmatch(name))


def _needs_mirroring(seal: Seal | None) -> bool:
    """Return whether this process must mirror a layer's xattrs before using it; see `seals`."""
    is_mirrored = seal is not None and seal.is_mirrored
    return not is_mirrored and is_machine_root()


def _unique_name(prefix: str) -> str:
    return prefix + os.urandom(8).hex()


def _layers_named_in(directory: Path) -> set[str]:
    return {layer for record in records(directory) for layer in record["layers"]}


def records(directory: Path) -> Iterator[dict[str, Any]]:
    """Yield the records in a directory. Raises OSError if it exists but cannot be read."""
    for name in names_in(directory):
        if name.endswith(".json") and (record := read_record(directory / name)):
            yield record
