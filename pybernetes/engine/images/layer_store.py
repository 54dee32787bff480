"""The unpacked layers of images, which all clusters of a user may share.

- `layers/CHAIN/`: a layer's files, named by `kind` and chain ID; rootless, the user owns them all
- `layers/CHAIN-owners/`: the same with their owners, which are subordinate IDs of the user
- `layers/LAYER-UID-GID/`: a copy with one owner, which is kept only while it is in use
- `making/LAYER/`: a layer that is being unpacked or removed
- `seals/LAYER`: its `Seal`. Up to version 0.3.0 there were none, and names had no `kind`
- `flushed/LAYER`: exists once the layer is on disk; it has the layer's size and time of last use
- `clusters/HASH`: a symlink to the image records of a cluster, whose layers are kept
- `builds/`: the build cache (`builder/cache.py`), whose layers expire like those of no cluster

Every user of a layer, such as a container's shim, holds a shared lock on its directory, and removal
requires an exclusive lock. There are no reference counts that a crash could corrupt.
"""

import errno
import fcntl
import hashlib
import json
import os
import re
from collections.abc import Collection, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from itertools import accumulate
from pathlib import Path
from typing import Any

from pybernetes.linux import ownership_records, users
from pybernetes.linux.files import (
    names_in,
    replace_file,
    stop_inheritance,
    sync_directory,
    sync_file_system,
)
from pybernetes.linux.machine import boot_id
from pybernetes.linux.xattrs import xattr_names
from pybernetes.primitives.dataclass import dataclass

from ..container import read_record
from ..host import container_files, directory_locks, privileges, usage
from ..host.owner_keeping import OwnerKeeping
from . import seals
from .seals import Seal

REMOVED = "removed-"
"""The name prefix of directories in `making/` that are being removed."""
BUILDS = "builds"
COPY = re.compile(r".+-\d+-\d+")
CACHE_BYTES_MAX = 10 * 10**9
"""How much is kept of the layers that no cluster refers to."""
ROOT_KIND, USER_KIND, TRACED_KIND = KINDS = ("r", "u", "t")


@dataclass(frozen=True, slots=True)
class CachedLayer:
    """A layer that no cluster refers to."""

    name: str
    size_bytes: int
    used_at_s: float


def surplus_layers(layers: Iterable[CachedLayer], bytes_max: int) -> set[str]:
    """Return the least recently used layers, without which the others fit into `bytes_max`."""
    ordered = sorted(layers, key=lambda each: (-each.used_at_s, each.name))
    totals = accumulate(each.size_bytes for each in ordered)
    return {each.name for each, total in zip(ordered, totals, strict=True) if total > bytes_max}


def kind(owners: OwnerKeeping) -> str:
    """Return the first letter of the layers that this process unpacks."""
    if is_machine_root():
        return ROOT_KIND
    return TRACED_KIND if owners.are_recorded else USER_KIND


def is_machine_root() -> bool:
    """Return whether this process can give layers every owner, devices and `trusted` xattrs."""
    return privileges.is_host_root() and users.last_ids().uid == users.ID_MAX


def is_recorded(layer: Path) -> bool:
    """Return whether a layer has records of its owners, which its file system may not allow."""
    is_traced = layer.name.startswith(TRACED_KIND)
    return is_traced and ownership_records.STAT in xattr_names(str(layer))


class LayerStore:
    """The layers in one directory. Methods block for milliseconds, unless noted otherwise."""

    def __init__(self, path: Path, *, is_shared: bool = True) -> None:
        self.path = path
        self.is_shared = is_shared
        self._unflushed_sizes: dict[str, int] = {}
        """The layers that were measured since the last `flush`, which needs their sizes again."""

    def open(self) -> None:
        """Create the directories, and after a reboot discard the layers that were not flushed."""
        self.path.mkdir(parents=True, exist_ok=True, mode=0o700)
        if self.is_shared and self.path.stat().st_uid != os.geteuid():
            raise OSError(errno.EPERM, "the image store belongs to another user", str(self.path))
        self.path.chmod(0o700)  # keep non-root users away from the images' setuid programs
        for name in ("making", "seals", "flushed", "clusters", "layers"):
            (self.path / name).mkdir(exist_ok=True, mode=0o700)
        boot, boot_file = boot_id().encode(), self.path / "boot"
        with self.exclusive():
            if boot_file.exists() and boot_file.read_bytes().strip() == boot:
                return
            flushed = set(os.listdir(self.path / "flushed"))
            for record in records(self.path / "images"):
                if record.get("boot", "") is None:  # how earlier releases marked it as flushed
                    flushed.update(record["layers"])
            self._hide_unlocked(self.names() - flushed)
            for name in self.names() - flushed if self.is_shared else ():
                self._hide_layer(name)  # it is in use, so the user has tried to delete the store
            boot_file.write_bytes(boot)

    def exclusive(self) -> AbstractContextManager[object]:
        """Exclude other changes to the records of all clusters, and the removal of layers."""
        return directory_locks.locked(self.path / "layers", directory_locks.EXCLUSIVE, wait=True)

    def register(self, directory: Path) -> None:
        """Keep the layers of the image records in a directory, for as long as it exists."""
        if self.is_shared:
            directory = directory.resolve()
            name = hashlib.sha256(os.fsencode(directory)).hexdigest()[:32]
            with suppress(FileExistsError):
                (self.path / "clusters" / name).symlink_to(directory)

    # --- one layer ----------------------------------------------------------------------------

    def layer(self, name: str) -> Path:
        """Return a layer's directory, whether or not it exists."""
        return self.path / "layers" / name

    def begin(self, layer: str) -> tuple[Path, int] | None:
        """Return an empty staging directory for a new layer, and its lock descriptor.

        Return None if another process is unpacking the layer or has just finished it.
        """
        self.open()  # the user may have deleted the store
        path = self.path / "making" / layer
        path.mkdir(exist_ok=True)
        descriptor = directory_locks.lock(path, directory_locks.EXCLUSIVE)
        if descriptor is None:
            return None
        exists, has_leftovers = self.layer(layer).exists(), any(path.iterdir())
        if not exists and not has_leftovers:
            self._marker(layer).unlink(missing_ok=True)  # the layer was deleted by hand
            # Every layer and every file of a build starts here, also in a store that has an ACL.
            stop_inheritance(path)
            path.chmod(0o755)
            return path, descriptor
        self.abandon(path, descriptor)
        return None if exists else self.begin(layer)

    @contextmanager
    def temporary(self) -> Iterator[tuple[Path, int]]:
        """Yield an empty directory and its lock descriptor. After a crash, `sweep` removes it."""
        while (started := self.begin(f"temporary-{os.urandom(8).hex()}")) is None:
            pass  # a sweep has locked it first
        try:
            yield started
        finally:
            self.abandon(*started)

    def abandon(self, path: Path, descriptor: int) -> None:
        """Remove a staging directory and release its lock."""
        try:
            container_files.remove(self._hide(path))
        finally:
            os.close(descriptor)

    def finish(self, layer: str, descriptor: int) -> None:
        """Seal a layer and move it into place, keeping a shared lock on it; this may be slow."""
        seal = seals.compute(descriptor, mirror=is_machine_root())
        fcntl.flock(descriptor, directory_locks.SHARED)
        with self.exclusive():
            self._write_seal(layer, seal)
            (self.path / "making" / layer).rename(self.layer(layer))

    def check(self, layer: str, descriptor: int) -> bool:
        """Return whether a locked layer is intact, and otherwise remove it; this may be slow.

        Containers that already run on it keep its files. An older release's layer is sealed as it
        is first found.
        """
        seal, found = self.seal(layer), None
        if os.fstat(descriptor).st_uid != os.geteuid():  # root must change nothing for another user
            return seal is None or seal.matches(seals.compute(descriptor))
        try:
            with suppress(FileNotFoundError):  # it is being deleted
                found = seals.compute(descriptor, mirror=not _is_final(seal))
        except PermissionError:  # only the user namespace that can use its files can list them
            return True
        if seal and found and seal.matches(found) and not found.is_mirrored:
            return True
        self.open()
        is_intact = found and (seal.matches(found) if seal else _is_from_0_3(layer))
        with self.exclusive():
            if not directory_locks.is_same(self.layer(layer), descriptor):
                return False
            if found and is_intact:
                with suppress(OSError):  # a full disk must not keep containers from starting
                    self._write_seal(layer, found)
                return True
            self._hide_layer(layer)
        sync_directory(self.path / "flushed")
        return False

    def seal(self, layer: str) -> Seal | None:
        """Return a layer's seal; None if it is missing or damaged."""
        with suppress(FileNotFoundError, ValueError, TypeError):
            return Seal(*json.loads((self.path / "seals" / layer).read_bytes()))
        return None

    def entries(self, layer: str) -> int | None:
        """Return the number of a layer's files; None if it must be checked before it is used."""
        return seal.entries if (seal := self.seal(layer)) and _is_final(seal) else None

    def use(self, layer: str) -> None:
        """Update a layer's time of last use."""
        with suppress(FileNotFoundError):
            os.utime(self._marker(layer))

    def size_bytes(self, layer: str) -> int:
        """Return a layer's size on disk; this may be slow until it is flushed."""
        with suppress(FileNotFoundError, ValueError):
            return int(self._marker(layer).read_text())
        if known_size := self._unflushed_sizes.get(layer):
            return known_size
        with suppress(FileNotFoundError):
            size = usage.of_directory(self.layer(layer)).bytes
            self._unflushed_sizes[layer] = size
            return size
        return 0

    # --- all layers ---------------------------------------------------------------------------

    def flush(self) -> None:
        """Flush all new layers to disk; this may be slow."""
        new = {name: self._identity(name) for name in self.names() if not self._is_settled(name)}
        if new:
            sizes = {name: self.size_bytes(name) for name in new}
            self._unflushed_sizes.clear()
            sync_file_system(self.path)
            with self.exclusive():
                for name, identity in new.items():
                    if identity is not None and self._identity(name) == identity:
                        self._marker(name).write_text(str(sizes[name]))
            sync_file_system(self.path)

    def migrate(self) -> None:
        """Seal the layers of older releases; this may be slow."""
        for name in (x for x in self.names() if _is_from_0_3(x) and self.entries(x) is None):
            with directory_locks.locked(self.layer(name), directory_locks.SHARED) as descriptor:
                if descriptor is not None:
                    self.check(name, descriptor)

    def sizes(self) -> tuple[dict[str, int], set[str]]:
        """Return the size of each layer, and the layers that a cluster refers to."""
        with self.exclusive():
            referenced = self._referenced()
        return {name: self.size_bytes(name) for name in self.names()}, referenced

    def sweep(self, released: Collection[str] = (), *, keep_bytes: int = CACHE_BYTES_MAX) -> None:
        """Remove unfinished work, and layers that are unreferenced and unlocked; this may be slow.

        It keeps `keep_bytes` of them: those of the build cache, and in a shared store also the
        others, for later clusters, unless they are `released`.
        """

        def choose(unreferenced: set[str]) -> set[str]:
            if not (unreferenced and keep_bytes):
                return unreferenced
            unwanted = {
                name
                for name in unreferenced
                if name in released or COPY.fullmatch(name) or not self.is_shared
            }
            if unwanted:  # most sweeps of a shared store need not read the build cache's records
                unwanted -= self.of_builds()
            cached = filter(None, map(self._cached, unreferenced - unwanted))
            return unwanted | surplus_layers(cached, keep_bytes)

        with self.exclusive():  # new layers stay locked until they are recorded
            self._hide_unlocked(choose(self.names() - self._referenced()))
            for name in {*names_in(self.path / "seals")} - self.names():
                (self.path / "seals" / name).unlink(missing_ok=True)
        errors = []
        for path in (self.path / "making" / each for each in names_in(self.path / "making")):
            if path.is_file():  # earlier releases staged records here
                path.unlink(missing_ok=True)
            elif (descriptor := directory_locks.lock(path, directory_locks.EXCLUSIVE)) is not None:
                try:
                    self.abandon(path, descriptor)
                except OSError as error:  # such as files of subordinate IDs that the user has lost
                    errors.append(error)
        if errors:
            raise errors[0]

    def of_builds(self) -> set[str]:
        """Return the layers that the build cache names."""
        directories = (self.path / BUILDS / each for each in ("images", "steps"))
        return {x for each in directories for record in records(each) for x in record["layers"]}

    def _referenced(self) -> set[str]:
        """Return the layers of all clusters' images, and forget the clusters that are gone."""
        directories = [self.path / "images"]
        for link in (self.path / "clusters" / each for each in names_in(self.path / "clusters")):
            if link.exists():
                directories.append(link)
            else:
                link.unlink(missing_ok=True)
        return {
            name for each in directories for record in records(each) for name in record["layers"]
        }

    def _hide_unlocked(self, names: Collection[str]) -> None:
        """Move layers to `making/` for removal, unless they are in use."""
        for name in names:
            with directory_locks.locked(self.layer(name), directory_locks.EXCLUSIVE) as descriptor:
                if descriptor is not None:
                    self._hide_layer(name)
        if names:  # or a power failure could leave a marker beside a half-removed layer
            sync_directory(self.path / "flushed")

    def _hide_layer(self, name: str) -> None:
        self._marker(name).unlink(missing_ok=True)
        self._hide(self.layer(name))

    def _write_seal(self, layer: str, seal: Seal) -> None:
        replace_file(self.path / "seals" / layer, json.dumps(seal).encode(), fsync=False)

    def _hide(self, path: Path) -> Path:
        """Rename a locked directory to a temporary name, and return the new path."""
        return path.rename(self.path / "making" / f"{REMOVED}{os.urandom(8).hex()}")

    def _cached(self, name: str) -> CachedLayer | None:
        with suppress(FileNotFoundError, ValueError):
            marker = self._marker(name)
            return CachedLayer(name, int(marker.read_text()), marker.stat().st_mtime)
        return None

    def _is_settled(self, name: str) -> bool:
        return bool(COPY.fullmatch(name) or self._cached(name))

    def _identity(self, name: str) -> tuple[int, int] | None:
        """Return what changes if a layer is removed and unpacked again."""
        with suppress(FileNotFoundError):
            info = self.layer(name).stat()
            return info.st_ino, info.st_ctime_ns
        return None

    def names(self) -> set[str]:
        """Return the names of all layers."""
        return {*names_in(self.path / "layers")}

    def _marker(self, name: str) -> Path:
        return self.path / "flushed" / name


def _is_from_0_3(layer: str) -> bool:
    """Return whether a layer may lack a seal, because version 0.3.0 or earlier unpacked it."""
    return not (layer.startswith(KINDS) or COPY.fullmatch(layer))


def _is_final(seal: Seal | None) -> bool:
    """Return whether this process needs no `mirror` to read a layer."""
    return bool(seal and seal.is_mirrored) or not is_machine_root()


def records(directory: Path) -> Iterator[dict[str, Any]]:
    """Yield the records in a directory. Raises OSError if it exists but cannot be read."""
    paths = (directory / each for each in names_in(directory) if each.endswith(".json"))
    yield from filter(None, map(read_record, paths))
