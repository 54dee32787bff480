"""The unpacked layers of images, which all clusters of a user may share.

- `layers/CHAIN/`: a layer's files, named by its chain ID; rootless, they all belong to the user
- `layers/CHAIN-owners/`: the same with their owners, which are subordinate IDs of the user
- `layers/LAYER-UID-GID/`: a copy with one owner, which is kept only while it is in use
- `making/LAYER/`: a layer that is being unpacked or removed
- `flushed/LAYER`: exists once the layer is on disk; it has the layer's size and time of last use
- `clusters/HASH`: a symlink to the image records of a cluster, whose layers are kept

Every user of a layer, such as a container's shim, holds a shared lock on its directory, and removal
requires an exclusive lock. There are no reference counts that a crash could corrupt.
"""

import errno
import fcntl
import hashlib
import json
import os
import re
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from pybernetes.linux.files import sync_directory
from pybernetes.linux.machine import boot_id

from ..core.images.garbage import CachedLayer, surplus_layers
from ..host import folders, usage

REMOVED = "removed-"
"""The name prefix of directories in `making/` that are being removed."""
COPY = re.compile(r".+-\d+-\d+")
CACHE_BYTES_MAX = 10 * 10**9
"""How much is kept of the layers that no cluster refers to."""


class LayerStore:
    """The layers in one directory. Methods block for milliseconds, unless noted otherwise."""

    def __init__(self, path: Path, *, is_shared: bool = True) -> None:
        self.path = path
        self.is_shared = is_shared

    def open(self) -> None:
        """Create the directories, and after a reboot discard the layers that were not flushed."""
        self.path.mkdir(parents=True, exist_ok=True, mode=0o700)
        if self.is_shared and self.path.stat().st_uid != os.geteuid():
            raise OSError(errno.EPERM, "the image store belongs to another user", str(self.path))
        self.path.chmod(0o700)  # keep non-root users away from the images' setuid programs
        for name in ("making", "flushed", "clusters", "layers"):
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
            boot_file.write_bytes(boot)

    @contextmanager
    def exclusive(self) -> Iterator[None]:
        """Exclude other changes to the records of all clusters, and the removal of layers."""
        descriptor = folders.lock(self.path / "layers", folders.EXCLUSIVE, wait=True)
        try:
            yield
        finally:
            if descriptor is not None:
                fcntl.flock(descriptor, fcntl.LOCK_UN)  # another thread may have forked
                os.close(descriptor)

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
        if not (self.path / "layers").exists():  # the user has deleted the store
            self.open()
        path = self.path / "making" / layer
        path.mkdir(exist_ok=True)
        descriptor = folders.lock(path, folders.EXCLUSIVE)
        if descriptor is None:
            return None
        exists, has_leftovers = self.layer(layer).exists(), any(path.iterdir())
        if not exists and not has_leftovers:
            self._marker(layer).unlink(missing_ok=True)  # the layer was deleted by hand
            path.chmod(0o755)
            return path, descriptor
        self.abandon(path, descriptor)
        return None if exists else self.begin(layer)

    def abandon(self, path: Path, descriptor: int) -> None:
        """Remove a staging directory and release its lock."""
        try:
            folders.remove(self._hide(path))
        finally:
            os.close(descriptor)

    def finish(self, layer: str, descriptor: int) -> None:
        """Move a complete layer into place, keeping a shared lock on it."""
        folders.share(descriptor)
        (self.path / "making" / layer).rename(self.layer(layer))

    def use(self, layer: str) -> None:
        """Update a layer's time of last use."""
        with suppress(FileNotFoundError):
            os.utime(self._marker(layer))

    def size_bytes(self, layer: str) -> int:
        """Return a layer's size on disk; this may be slow until it is flushed."""
        with suppress(FileNotFoundError, ValueError):
            return int(self._marker(layer).read_text())
        with suppress(FileNotFoundError):
            return usage.of_directory(self.layer(layer)).bytes
        return 0

    # --- all layers ---------------------------------------------------------------------------

    def flush(self) -> None:
        """Flush all new layers to disk; this may be slow."""
        new = {name: self._identity(name) for name in self.names() if not self._is_settled(name)}
        if new:
            sizes = {name: self.size_bytes(name) for name in new}
            folders.sync(self.path)
            with self.exclusive():
                for name, identity in new.items():
                    if identity is not None and self._identity(name) == identity:
                        self._marker(name).write_text(str(sizes[name]))
            folders.sync(self.path)

    def sizes(self) -> tuple[dict[str, int], set[str]]:
        """Return the size of each layer, and the layers that a cluster refers to."""
        with self.exclusive():
            referenced = self._referenced()
        return {name: self.size_bytes(name) for name in self.names()}, referenced

    def sweep(self, released: Collection[str] = (), *, keep_bytes: int = CACHE_BYTES_MAX) -> None:
        """Remove unfinished work, and layers that are unreferenced and unlocked; this may be slow.

        A shared store keeps `keep_bytes` of them for later clusters, but none that is `released`.
        """

        def choose(unreferenced: set[str]) -> set[str]:
            if not (self.is_shared and keep_bytes):
                return unreferenced
            unwanted = {each for each in unreferenced if each in released or COPY.fullmatch(each)}
            cached = filter(None, map(self._cached, unreferenced - unwanted))
            return unwanted | surplus_layers(cached, keep_bytes)

        with self.exclusive():  # new layers stay locked until they are recorded
            self._hide_unlocked(choose(self.names() - self._referenced()))
        errors = []
        for path in _entries(self.path / "making"):
            if path.is_file():  # earlier releases staged records here
                path.unlink(missing_ok=True)
            elif (descriptor := folders.lock(path, folders.EXCLUSIVE)) is not None:
                try:
                    self.abandon(path, descriptor)
                except OSError as error:  # such as files of subordinate IDs that the user has lost
                    errors.append(error)
        if errors:
            raise errors[0]

    def _referenced(self) -> set[str]:
        """Return the layers of all clusters' images, and forget the clusters that are gone."""
        directories = [self.path / "images"]
        for link in _entries(self.path / "clusters"):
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
            if (descriptor := folders.lock(self.layer(name), folders.EXCLUSIVE)) is not None:
                try:
                    self._marker(name).unlink(missing_ok=True)
                    self._hide(self.layer(name))
                finally:
                    os.close(descriptor)
        if names:  # or a power failure could leave a marker beside a half-removed layer
            sync_directory(self.path / "flushed")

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
        return {each.name for each in _entries(self.path / "layers")}

    def _marker(self, name: str) -> Path:
        return self.path / "flushed" / name


def records(directory: Path) -> Iterator[dict[str, Any]]:
    """Yield the records in a directory. Raises OSError if it exists but cannot be read."""
    paths = (each for each in _entries(directory) if each.suffix == ".json")
    yield from filter(None, map(read_record, paths))


def read_record(path: Path) -> dict[str, Any] | None:
    """Return a record; None if it is missing, or a power failure has left it incomplete."""
    try:
        content: dict[str, Any] = json.loads(path.read_bytes())
    except (FileNotFoundError, ValueError):
        return None
    return content


def _entries(directory: Path) -> list[Path]:
    try:
        return list(directory.iterdir())
    except FileNotFoundError:
        return []
