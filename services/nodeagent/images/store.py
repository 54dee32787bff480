"""The on-disk image store, shared by all agents of a host that use the same directory.

- `layers/CHAIN/`: a layer's files, named by its chain ID; rootless, they all belong to the user
- `layers/CHAIN-owners/`: the same with their owners, which are subordinate IDs of the user
- `layers/LAYER-UID-GID/`: a copy with one owner, which is kept only while it is in use
- `making/CHAIN/`: a layer that is being unpacked or removed
- `images/ID.json`: an image's config and layers
- `names/HASH.json`: maps a name to an image

Every user of a layer, such as a container's shim, holds a shared lock on its directory, and removal
requires an exclusive lock. There are no reference counts that a crash could corrupt.
"""

import hashlib
import json
import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from pybernetes.primitives.dataclass import dataclass

from ..core.images.configuration import Configuration, configuration
from ..host import folders, user_namespace

REMOVED = "removed-"
"""The name prefix of directories in `making/` that are being removed."""
OWNERS = "-owners"


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredImage:
    """An unpacked image, ready to be mounted."""

    id: str
    layers: tuple[str, ...]
    """Layer directory names, topmost first."""
    size_bytes: int
    """The size in the registry or archive."""
    document: Mapping[str, Any]
    """The unmodified image config."""
    digest: str = ""
    """The manifest digest in the registry; empty if loaded from an archive."""
    keys: tuple[str, ...] = ("",)
    """Hashes of the credentials that pulled it; "" means an anonymous pull."""

    @property
    def configuration(self) -> Configuration:
        return configuration(self.document)


@dataclass(frozen=True, slots=True)
class ImageEntry:
    """An image with its names and time of last use."""

    image: StoredImage
    names: tuple[str, ...]
    used_at: datetime


def layer_name(chain: str) -> str:
    """Return the name of a layer that this process unpacks."""
    return chain + OWNERS * user_namespace.has_subordinate_ids()


def is_outdated(image: StoredImage) -> bool:
    """Return whether an image lacks the owners that this process would give it."""
    return user_namespace.has_subordinate_ids() and not has_owners(image.layers[0])


def has_owners(layer: str) -> bool:
    """Return whether the files of a rootless cluster's layer have kept their owners."""
    return layer.endswith(OWNERS)


class Store:
    """The images in one directory. Methods block for milliseconds, unless noted otherwise."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()

    def open(self) -> None:
        """Create the directories and remove unfinished work.

        After a reboot, also remove images that may not have been flushed to disk, which can be
        slow.
        """
        for name in ("layers", "making", "images", "names"):
            (self.path / name).mkdir(parents=True, exist_ok=True, mode=0o700)
        self.path.chmod(0o700)  # keep non-root users away from the images' setuid programs
        boot_file = self.path / "boot"
        if not boot_file.exists() or boot_file.read_text() != self._boot:
            for path in (self.path / "images").glob("*.json"):
                if (_read(path) or {}).get("boot") not in (None, self._boot):
                    path.unlink(missing_ok=True)
            self._replace(boot_file, self._boot)
        self.sweep()
        self._clear_staging()

    # --- images -------------------------------------------------------------------------------

    def find(self, name: str) -> StoredImage | None:
        """Look up an image by fully qualified name or ID."""
        entry = {"id": name} if name.startswith("sha256:") else _read(self._name(name))
        record = _read(self._image(entry["id"])) if entry else None
        if (
            not entry
            or not record
            or not all(self.layer(each).exists() for each in record["layers"])
        ):
            return None
        return StoredImage(
            id=entry["id"],
            layers=tuple(record["layers"]),
            size_bytes=record["size"],
            document=record["document"],
            digest=entry.get("digest", ""),
            keys=tuple(entry.get("keys", ("",))),
        )

    def images(self) -> Iterator[ImageEntry]:
        """Yield every image."""
        names: dict[str, list[str]] = {}
        for path in (self.path / "names").glob("*.json"):
            if entry := _read(path):
                names.setdefault(entry["id"], []).append(entry["name"])
        for path in sorted((self.path / "images").glob("*.json")):
            image = self.find(f"sha256:{path.stem}")
            with suppress(FileNotFoundError):
                used_at = datetime.fromtimestamp(path.stat().st_mtime, UTC)
                if image is not None:
                    yield ImageEntry(image, tuple(sorted(names.get(image.id, ()))), used_at)

    def add(self, image: StoredImage) -> None:
        """Record an image whose layers are present and locked."""
        content = {
            "layers": list(image.layers),
            "size": image.size_bytes,
            "document": image.document,
            "boot": self._boot,
        }
        self._replace(self._image(image.id), json.dumps(content))

    def tag(self, image: StoredImage, names: Iterable[str]) -> None:
        """Point these fully qualified names at an image, replacing earlier targets."""
        for name in names:
            content = {"name": name, "id": image.id, "digest": image.digest}
            before, keys = _read(self._name(name)) or {}, set(image.keys)
            if content.items() <= before.items():
                keys |= set(before.get("keys", ()))
            self._replace(self._name(name), json.dumps({**content, "keys": sorted(keys)}))

    def flush(self) -> None:
        """Flush all new images to disk; this may be slow."""
        unflushed = [
            path
            for path in (self.path / "images").glob("*.json")
            if (_read(path) or {}).get("boot") is not None
        ]
        if not unflushed:
            return
        with suppress(FileNotFoundError):  # the store was removed meanwhile
            folders.sync(self.path)
        for path in unflushed:
            with suppress(FileNotFoundError), self.exclusive():
                used, content = path.stat().st_mtime, _read(path)
                if content is not None:
                    self._replace(path, json.dumps({**content, "boot": None}), used)

    @contextmanager
    def exclusive(self) -> Iterator[None]:
        """Lock the image records, so that a rewrite cannot resurrect a removed image."""
        lock_fd = folders.lock(self.path / "images", folders.EXCLUSIVE, wait=True)
        try:
            yield
        finally:
            if lock_fd is not None:
                os.close(lock_fd)

    def use(self, id: str) -> None:
        """Update an image's time of last use."""
        with suppress(FileNotFoundError):
            os.utime(self._image(id))

    def remove(self, id: str) -> bool:
        """Remove an image and its unshared layers; return False if a container uses it."""
        image = self.find(id)
        if image is None:
            return True
        top = self.layer(image.layers[0])
        descriptor = folders.lock(top, folders.EXCLUSIVE)
        if descriptor is None and top.exists():
            return False
        for path in (self.path / "names").glob("*.json"):
            if (_read(path) or {}).get("id") == id:
                path.unlink(missing_ok=True)
        with self.exclusive():
            self._image(id).unlink(missing_ok=True)
        if descriptor is not None:
            os.close(descriptor)
        self.sweep()
        return True

    # --- layers -------------------------------------------------------------------------------

    def layer(self, name: str) -> Path:
        """Return a layer's directory, whether or not it exists."""
        return self.path / "layers" / name

    def hold(self, layer: str) -> int | None:
        """Take a shared lock on a layer and return its descriptor; None if it is missing."""
        return folders.lock(self.layer(layer), folders.SHARED, wait=True)

    def hold_all(self, image: StoredImage, locks: ExitStack) -> bool:
        """Lock an image's layers until `locks` is closed; False if one is missing."""
        for layer in image.layers:
            descriptor = self.hold(layer)
            if descriptor is None:
                return False
            locks.callback(os.close, descriptor)
        return True

    def begin(self, layer: str) -> tuple[Path, int] | None:
        """Return an empty staging directory for a new layer, and its lock descriptor.

        Return None if another process is unpacking the layer or has just finished it.
        """
        path = self.path / "making" / layer
        path.mkdir(exist_ok=True)
        descriptor = folders.lock(path, folders.EXCLUSIVE)
        if descriptor is None:
            return None
        exists, has_leftovers = self.layer(layer).exists(), any(path.iterdir())
        if not exists and not has_leftovers:
            path.chmod(0o755)
            return path, descriptor
        self.abandon(path, descriptor)
        return None if exists else self.begin(layer)

    def abandon(self, path: Path, descriptor: int) -> None:
        """Remove a staging directory and release its lock."""
        folders.remove(self._hide(path))
        os.close(descriptor)

    def finish(self, layer: str, descriptor: int) -> None:
        """Move a complete layer into place, keeping a shared lock on it."""
        folders.share(descriptor)
        (self.path / "making" / layer).rename(self.layer(layer))

    def sweep(self) -> None:
        """Remove the layers that are unreferenced and unlocked; this may be slow."""
        removed = []
        with ExitStack() as locks:
            unlocked = []
            for path in (self.path / "layers").iterdir():
                descriptor = folders.lock(path, folders.EXCLUSIVE)
                if descriptor is not None:
                    locks.callback(os.close, descriptor)
                    unlocked.append(path)
            referenced = {  # read after locking: new layers stay locked until recorded
                layer
                for path in (self.path / "images").glob("*.json")
                for layer in (_read(path) or {"layers": ()})["layers"]
            }
            for path in unlocked:
                if path.name not in referenced:
                    removed.append(self._hide(path))
        for path in removed:
            folders.remove(path)

    def _clear_staging(self) -> None:
        """Remove staging entries left behind by other processes."""
        for path in (self.path / "making").iterdir():
            if path.is_file():
                path.unlink(missing_ok=True)
            elif (descriptor := folders.lock(path, folders.EXCLUSIVE)) is not None:
                self.abandon(path, descriptor)

    def _hide(self, path: Path) -> Path:
        """Rename a locked directory to a temporary name, and return the new path."""
        hidden = self.path / "making" / f"{REMOVED}{os.urandom(8).hex()}"
        path.rename(hidden)
        return hidden

    def _replace(self, path: Path, text: str, mtime_s: float | None = None) -> None:
        """Replace a file atomically, optionally setting its modification time."""
        while True:
            partial = self.path / "making" / f"note-{os.urandom(8).hex()}"
            partial.write_text(text)
            # another process has just cleaned up the staging directory
            with suppress(FileNotFoundError):
                if mtime_s is not None:
                    os.utime(partial, (mtime_s, mtime_s))
                partial.rename(path)
                return

    def _image(self, id: str) -> Path:
        return self.path / "images" / f"{id.partition(':')[2]}.json"

    def _name(self, name: str) -> Path:
        """Return the record of a name, hashed because names may exceed the file name limit."""
        return self.path / "names" / f"{hashlib.sha256(name.encode()).hexdigest()}.json"


def _read(path: Path) -> dict[str, Any] | None:
    try:
        content: dict[str, Any] = json.loads(path.read_text())
    except FileNotFoundError:
        return None
    return content
