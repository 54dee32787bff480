"""The images of one cluster on this machine, which all its agents share.

- `images/ID.json`: an image's config and layers
- `names/HASH.json`: maps a name to an image, with the credentials that pulled it
- `shared`: the path of the `LayerStore` that it shares; without it, this directory is its own
"""

import errno
import hashlib
import json
import os
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import ExitStack, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from pybernetes.linux.files import replace_file, sync_directory
from pybernetes.primitives.dataclass import dataclass

from ..container import read_record
from ..core.configuration import Configuration, configuration
from ..host import directory_locks, user_namespace
from ..host.owner_keeping import OwnerKeeping
from . import location
from .layer_store import LayerStore, kind, records

OWNERS = "-owners"
EMPTY_LAYER = "empty"
"""The placeholder layer for an image without layers: overlayfs needs at least one."""


class DamagedImage(OSError):
    """A layer has changed since it was unpacked."""

    def __init__(self, layer: Path) -> None:
        text = "files of an image's layer were deleted or changed; load or pull the image again"
        super().__init__(errno.EIO, text, str(layer))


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
    is_loaded: bool = False
    """Whether one of its names came from an archive, so that it cannot be pulled again."""


def has_owners(layer: str) -> bool:
    """Return whether the files of a rootless cluster's layer have kept their owners."""
    return layer.endswith(OWNERS)


class Store:
    """The images in one directory. Methods block for milliseconds, unless noted otherwise."""

    def __init__(self, path: Path, *, borrowed_layers: LayerStore | None = None) -> None:
        """With `borrowed_layers`, the images are only a cache: that store may drop their layers."""
        self.path = path
        self._is_cache = borrowed_layers is not None
        self.layers = borrowed_layers or self._chosen() or LayerStore(path, is_shared=False)

    def open(self, *, may_share: bool = True) -> None:
        """Create the directories. The first call decides for good where the layers are kept."""
        for name in ("images", "names"):
            (self.path / name).mkdir(parents=True, exist_ok=True, mode=0o700)
        self.path.chmod(0o700)
        with directory_locks.locked(self.path / "images", directory_locks.EXCLUSIVE, wait=True):
            chosen = self._chosen()
            shared = location.for_new_cluster(self.path) if may_share and not chosen else None
            self.layers = chosen or LayerStore(shared or self.path, is_shared=shared is not None)
            self.layers.open()
            if shared is not None:
                replace_file(self.path / "shared", os.fsencode(shared), fsync=False)
        with self.layers.exclusive():
            self._keep_layers()

    def _keep_layers(self) -> None:
        """Keep the layers of its images in a shared store. The caller holds the store's lock."""
        if not self._is_cache:
            self.layers.register(self.path / "images")

    def _chosen(self) -> LayerStore | None:
        if self._is_cache:
            return self.layers
        directory = location.chosen(self.path)
        if directory is None:
            return None
        return LayerStore(directory, is_shared=directory != self.path)

    # --- images -------------------------------------------------------------------------------

    def find(self, name: str) -> StoredImage | None:
        """Look up an image by fully qualified name or ID."""
        entry = {"id": name} if name.startswith("sha256:") else read_record(self._name(name))
        record = read_record(self._image(entry["id"])) if entry else None
        if not (entry and record and all(self.layer(x).exists() for x in record["layers"])):
            return None
        return StoredImage(
            id=entry["id"],
            layers=tuple(record["layers"]),
            size_bytes=record["size"],
            document=record["document"],
            digest=entry.get("digest", ""),
            keys=tuple(entry.get("keys", ("",))),
        )

    def find_intact(self, name: str) -> StoredImage | None:
        """Like `find`, but check the image's layers; this may be slow."""
        with suppress(DamagedImage), ExitStack() as locks:
            if (image := self.find(name)) and self.hold_all(image, locks):
                return image
        return None

    def images(self) -> Iterator[ImageEntry]:
        """Yield every image."""
        names = self._names()
        for id in self._ids():
            image, entries = self.find(id), names.get(id, ())
            with suppress(FileNotFoundError):
                used_at = datetime.fromtimestamp(self._image(id).stat().st_mtime, UTC)
                if image is not None:
                    is_loaded = any(not each.get("digest") for each in entries)
                    sorted_names = tuple(sorted(each["name"] for each in entries))
                    yield ImageEntry(image, sorted_names, used_at, is_loaded)

    def add(self, image: StoredImage) -> None:
        """Record an image whose layers are present and locked. Tag it before unlocking them."""
        record = {"layers": [*image.layers], "size": image.size_bytes, "document": image.document}
        with self.layers.exclusive():
            self._keep_layers()
            _write(self._image(image.id), record)
        self.use(image)

    def tag(self, image: StoredImage, names: Iterable[str]) -> None:
        """Point these fully qualified names at an image, replacing earlier targets.

        A digest that comes with a tag is implied: it does not keep the image once the tag moves.
        """
        names = list(names)
        has_tag = any("@" not in each for each in names)
        with self.layers.exclusive():
            for name in names:
                content = {"name": name, "id": image.id, "digest": image.digest}
                before, keys = read_record(self._name(name)) or {}, set(image.keys)
                is_implied = has_tag and "@" in name
                if content.items() <= before.items():
                    keys |= set(before.get("keys", ()))
                    is_implied &= before.get("implied", True)
                _write(self._name(name), {**content, "keys": sorted(keys), "implied": is_implied})

    def untag(self, names: Iterable[str]) -> None:
        """Remove fully qualified names."""
        with self.layers.exclusive():
            for name in names:
                self._name(name).unlink(missing_ok=True)

    def flush(self) -> None:
        """Flush all new images to disk; this may be slow."""
        directories = [self.path / "images", self.path / "names"]
        with suppress(FileNotFoundError):  # the store was removed meanwhile
            if not (files := [path for each in directories for path in each.iterdir()]):
                return
            self.layers.flush()
            for path in (*files, self.path / "shared"):
                with suppress(FileNotFoundError), path.open("rb") as file:
                    os.fsync(file.fileno())
            for path in (*directories, self.path, self.layers.path / "clusters"):
                sync_directory(path)

    def use(self, image: StoredImage) -> None:
        """Update an image's time of last use."""
        with suppress(FileNotFoundError):
            os.utime(self._image(image.id))
        for layer in image.layers:
            self.layers.use(layer)

    def remove(self, id: str) -> bool:
        """Remove an image and its unshared layers; return False if a container uses it."""
        with self.layers.exclusive():
            released = self._forget(id, self._names().get(id, ()))
        if released is not None:
            self.layers.sweep(released)
        return released is not None

    def remove_nameless(self) -> None:
        """Remove the images that have neither a name nor a container; this may be slow."""
        released: list[str] = []
        with self.layers.exclusive():
            names = self._names()
            for id in self._ids():
                if all(each.get("implied") for each in names.get(id, ())):
                    released += self._forget(id, names.get(id, ())) or ()
        if released:
            self.layers.sweep(released)

    def tidy(self) -> None:
        """Remove nameless images, unfinished work and the cache's surplus; this may be slow."""
        try:
            self.remove_nameless()
            self.layers.sweep()
        except OSError as error:
            from pybernetes.logs import get_logger

            get_logger("images").warning("cannot remove unused layers", why=str(error))

    def remove_incomplete(self) -> None:
        """Forget the damaged images, since they keep their other layers; this may be slow."""
        for id in self._ids():
            self.find_intact(id)
        self.forget_incomplete()

    def forget_incomplete(self) -> None:
        """Forget the images that have lost a layer."""
        with self.layers.exclusive():
            names = self._names()
            for id in self._ids():
                if self.find(id) is None:
                    self._forget(id, names.get(id, ()))

    def _forget(self, id: str, names: Collection[Mapping[str, Any]]) -> list[str] | None:
        """Remove an image's records and return its layers; None if it is in use."""
        layers: list[str] = (read_record(self._image(id)) or {}).get("layers", [])
        if layers and self.layer(layers[0]).exists():
            with directory_locks.locked(
                self.layer(layers[0]), directory_locks.EXCLUSIVE
            ) as descriptor:
                if descriptor is None:
                    return None
        for each in names:
            self._name(each["name"]).unlink(missing_ok=True)
        self._image(id).unlink(missing_ok=True)
        return layers

    def _ids(self) -> list[str]:
        return sorted(f"sha256:{each.stem}" for each in (self.path / "images").glob("*.json"))

    def _names(self) -> dict[str, list[dict[str, Any]]]:
        """Return the records of all names, by image ID."""
        names: dict[str, list[dict[str, Any]]] = {}
        for entry in records(self.path / "names"):
            names.setdefault(entry["id"], []).append(entry)
        return names

    # --- layers -------------------------------------------------------------------------------

    def layer(self, name: str) -> Path:
        """Return a layer's directory, whether or not it exists."""
        return self.layers.layer(name)

    def hold(self, layer: str) -> int | None:
        """Take a shared lock on a layer and return its descriptor; None if it is missing."""
        return directory_locks.lock(self.layer(layer), directory_locks.SHARED, wait=True)

    def hold_all(self, image: StoredImage, locks: ExitStack, *, check: bool = True) -> bool:
        """Lock an image's layers until `locks` is closed; False if one is missing.

        `check` may be slow, and raises DamagedImage.
        """
        for layer in image.layers:
            descriptor = self.hold(layer)
            if descriptor is None:
                return False
            locks.callback(os.close, descriptor)
            if check and not self.layers.check(layer, descriptor):
                raise DamagedImage(self.layer(layer))
        return True

    def _image(self, id: str) -> Path:
        return self.path / "images" / f"{id.partition(':')[2]}.json"

    def _name(self, name: str) -> Path:
        """Return the record of a name, hashed because names may exceed the file name limit."""
        return self.path / "names" / f"{hashlib.sha256(name.encode()).hexdigest()}.json"


class UnpackingStore(Store):
    """A store that also takes new layers, for which it must know how owners are kept."""

    def __init__(
        self, path: Path, owners: OwnerKeeping, *, borrowed_layers: LayerStore | None = None
    ) -> None:
        super().__init__(path, borrowed_layers=borrowed_layers)
        self.owners = owners

    def layer_name(self, chain: str) -> str:
        """Return the name of a layer that this process unpacks."""
        suffix = OWNERS if user_namespace.has_subordinate_ids() else ""
        return kind(self.owners) + chain[1:] + suffix

    def is_outdated(self, layer: str) -> bool:
        """Return whether this process would unpack a layer differently."""
        return layer not in (EMPTY_LAYER, self.layer_name(layer.removesuffix(OWNERS)))

    def reuse(self, image: StoredImage, locks: ExitStack) -> bool:
        """Lock the layers of a new image, if they are intact and of this process's kind."""
        with suppress(DamagedImage):
            return image.layers[0].startswith(kind(self.owners)) and self.hold_all(image, locks)
        return False


def _write(path: Path, record: Mapping[str, Any]) -> None:
    """Replace a record unless it is unchanged: a power failure could empty the new file."""
    if read_record(path) != record:
        replace_file(path, json.dumps(record).encode(), fsync=False)
