"""The on-disk image store, shared by all agents of a host that use the same directory.

layers/CHAIN/     a layer's files, named by the layer and all that is below it
making/CHAIN/     a layer that is being unpacked, or removed
images/ID.json    an image's configuration and layers
names/HASH.json   which image has a name

Whoever uses a layer holds a shared lock on its directory, as the shim of each container does; who
can lock it alone may remove it. So nothing has to be noted that a kill could make wrong.
"""

import hashlib
import json
import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from pybernetes.machinery.dataclass import dataclass

from ..core.images.configuration import Configuration, configuration
from . import folders

REMOVED = "removed-"
"""Begins the name of what is being removed, in the directory of what is being made."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredImage:
    """An image that is here, ready to be mounted."""

    id: str
    layers: tuple[str, ...]
    """Names of their directories, the top first."""
    size_bytes: int
    """What its registry, or its archive, has of it."""
    document: Mapping[str, Any]
    """Its configuration, as it came."""
    digest: str = ""
    """Of the manifest that its name meant at its registry; empty: it was loaded from an archive."""
    keys: tuple[str, ...] = ("",)
    """What logins have opened it at its registry; an empty one: nobody needs any."""

    @property
    def configuration(self) -> Configuration:
        """How it wants to be run."""
        return configuration(self.document)


@dataclass(frozen=True, slots=True)
class Listed:
    """An image, and what else is known of it."""

    image: StoredImage
    names: tuple[str, ...]
    used_at: datetime


class Store:
    """The images below one directory. Its methods block for milliseconds, if not said otherwise."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()

    def open(self) -> None:
        """Make the directories, and remove what was never finished.

        After a restart of the machine also what may not have reached the disk; that takes a while.
        """
        for name in ("layers", "making", "images", "names"):
            (self.path / name).mkdir(parents=True, exist_ok=True, mode=0o700)
        self.path.chmod(0o700)  # who is not root must not reach the setuid programs in it
        noted = self.path / "boot"
        if not noted.exists() or noted.read_text() != self._boot:
            for path in (self.path / "images").glob("*.json"):
                if (_read(path) or {}).get("boot") not in (None, self._boot):
                    path.unlink(missing_ok=True)
            self._replace(noted, self._boot)
        self.sweep()
        self._empty()

    # --- images -------------------------------------------------------------------------------

    def find(self, name: str) -> StoredImage | None:
        """Return the image of a full name, or of an id."""
        known = {"id": name} if name.startswith("sha256:") else _read(self._name(name))
        found = _read(self._image(known["id"])) if known else None
        if not known or not found or not all(self.layer(each).exists() for each in found["layers"]):
            return None
        return StoredImage(
            id=known["id"],
            layers=tuple(found["layers"]),
            size_bytes=found["size"],
            document=found["document"],
            digest=known.get("digest", ""),
            keys=tuple(known.get("keys", ("",))),
        )

    def images(self) -> Iterator[Listed]:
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
                    yield Listed(image, tuple(sorted(names.get(image.id, ()))), used_at)

    def add(self, image: StoredImage) -> None:
        """Note an image, whose layers are here and held."""
        content = {
            "layers": list(image.layers),
            "size": image.size_bytes,
            "document": image.document,
            "boot": self._boot,
        }
        self._replace(self._image(image.id), json.dumps(content))

    def call(self, image: StoredImage, names: Iterable[str]) -> None:
        """Have an image go by these full names, whatever image did so before."""
        for name in names:
            content = {"name": name, "id": image.id, "digest": image.digest}
            before, keys = _read(self._name(name)) or {}, set(image.keys)
            if content.items() <= before.items():
                keys |= set(before.get("keys", ()))
            self._replace(self._name(name), json.dumps({**content, "keys": sorted(keys)}))

    def settle(self) -> None:
        """Have all images survive a power cut. Takes as long as the disk wants."""
        fresh = [
            path
            for path in (self.path / "images").glob("*.json")
            if (_read(path) or {}).get("boot") is not None
        ]
        if not fresh:
            return
        with suppress(FileNotFoundError):  # all has been removed meanwhile
            folders.sync(self.path)
        for path in fresh:
            with suppress(FileNotFoundError), self.alone():
                used, content = path.stat().st_mtime, _read(path)
                if content is not None:
                    self._replace(path, json.dumps({**content, "boot": None}), used)

    @contextmanager
    def alone(self) -> Iterator[None]:
        """Let nobody remove an image meanwhile: what is written anew would bring it back."""
        held = folders.lock(self.path / "images", folders.ALONE, wait=True)
        try:
            yield
        finally:
            if held is not None:
                os.close(held)

    def use(self, id: str) -> None:
        """Note that a container begins to use an image."""
        with suppress(FileNotFoundError):
            os.utime(self._image(id))

    def remove(self, id: str) -> bool:
        """Remove an image and the layers that only it has; False: a container uses it."""
        image = self.find(id)
        if image is None:
            return True
        top = self.layer(image.layers[0])
        descriptor = folders.lock(top, folders.ALONE)
        if descriptor is None and top.exists():
            return False
        for path in (self.path / "names").glob("*.json"):
            if (_read(path) or {}).get("id") == id:
                path.unlink(missing_ok=True)
        with self.alone():
            self._image(id).unlink(missing_ok=True)
        if descriptor is not None:
            os.close(descriptor)
        self.sweep()
        return True

    # --- layers -------------------------------------------------------------------------------

    def layer(self, name: str) -> Path:
        """Return where a layer is, or will be."""
        return self.path / "layers" / name

    def hold(self, layer: str) -> int | None:
        """Keep a layer from being removed until the descriptor is closed; None: it is not here."""
        return folders.lock(self.layer(layer), folders.SHARED, wait=True)

    def hold_all(self, image: StoredImage, held: ExitStack) -> bool:
        """Keep an image's layers until `held` ends; False: one of them is gone."""
        for layer in image.layers:
            descriptor = self.hold(layer)
            if descriptor is None:
                return False
            held.callback(os.close, descriptor)
        return True

    def begin(self, layer: str) -> tuple[Path, int] | None:
        """Return an empty directory for a new layer, and what locks it.

        None: somebody else makes it, or has just done so.
        """
        path = self.path / "making" / layer
        path.mkdir(exist_ok=True)
        descriptor = folders.lock(path, folders.ALONE)
        if descriptor is None:
            return None
        is_made, is_left = self.layer(layer).exists(), any(path.iterdir())
        if not is_made and not is_left:
            path.chmod(0o755)
            return path, descriptor
        self.abandon(path, descriptor)
        return None if is_made else self.begin(layer)

    def abandon(self, path: Path, descriptor: int) -> None:
        """Remove what was begun."""
        folders.remove(self._hide(path))
        os.close(descriptor)

    def finish(self, layer: str, descriptor: int) -> None:
        """Put a layer in place that is whole; it is still held."""
        folders.share(descriptor)
        (self.path / "making" / layer).rename(self.layer(layer))

    def sweep(self) -> None:
        """Remove the layers that no image has and nobody holds. Takes a while."""
        gone = []
        with ExitStack() as locks:
            alone = []
            for path in (self.path / "layers").iterdir():
                descriptor = folders.lock(path, folders.ALONE)
                if descriptor is not None:
                    locks.callback(os.close, descriptor)
                    alone.append(path)
            named = {  # read after locking: what is noted now was held until it was
                layer
                for path in (self.path / "images").glob("*.json")
                for layer in (_read(path) or {"layers": ()})["layers"]
            }
            for path in alone:
                if path.name not in named:
                    gone.append(self._hide(path))
        for path in gone:
            folders.remove(path)

    def _empty(self) -> None:
        """Remove what others began to make, or to remove, and will not finish."""
        for path in (self.path / "making").iterdir():
            if path.is_file():
                path.unlink(missing_ok=True)
            elif (descriptor := folders.lock(path, folders.ALONE)) is not None:
                self.abandon(path, descriptor)

    def _hide(self, path: Path) -> Path:
        """Take a directory that we have locked from where others look for it; return its place."""
        hidden = self.path / "making" / f"{REMOVED}{os.urandom(8).hex()}"
        path.rename(hidden)
        return hidden

    def _replace(self, path: Path, text: str, mtime_s: float | None = None) -> None:
        """Put a file in place whole or not at all, with its modification time."""
        while True:
            partial = self.path / "making" / f"note-{os.urandom(8).hex()}"
            partial.write_text(text)
            with suppress(FileNotFoundError):  # somebody has just cleared away what was left
                if mtime_s is not None:
                    os.utime(partial, (mtime_s, mtime_s))
                partial.rename(path)
                return

    def _image(self, id: str) -> Path:
        return self.path / "images" / f"{id.partition(':')[2]}.json"

    def _name(self, name: str) -> Path:
        """Names are longer than those of files may be."""
        return self.path / "names" / f"{hashlib.sha256(name.encode()).hexdigest()}.json"


def _read(path: Path) -> dict[str, Any] | None:
    try:
        content: dict[str, Any] = json.loads(path.read_text())
    except FileNotFoundError:
        return None
    return content
