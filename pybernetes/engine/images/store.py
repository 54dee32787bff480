"""The images of one cluster on this machine, which all its agents share.

- `images/ID.json`: an image's config and layers
- `names/HASH.json`: maps a name to an image, with the credentials that pulled it
- `shared`: the path of the cluster's `LayerStore`; without this file, the layers are kept here
- `pin`: see `pins`

An image exists only while its record and all its layers do. It stays as long as it has a name or a
container. Every change to the records holds the exclusive lock of the `LayerStore`.
"""

import errno
import hashlib
import json
import os
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import ExitStack, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NotRequired, TypedDict, cast

from pybernetes.linux.files import replace_file, sync_directory
from pybernetes.primitives.dataclass import dataclass

from ..container import read_record
from ..core.configuration import Configuration, configuration
from ..host import directory_locks, user_namespace
from ..host.owner_keeping import OwnerKeeping
from . import location, pins
from .layer_kinds import kind
from .layer_store import LayerStore, records

OWNERS_SUFFIX = "-owners"
"""Ends the name of a rootless cluster's layer whose files have their real owners."""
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
    built_at: datetime | None = None
    """When a build last assigned the name under which the image was looked up; else None."""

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


class _NameRecord(TypedDict):
    """A file in `names/`. Older releases wrote fewer fields."""

    name: str
    id: str
    digest: NotRequired[str]
    keys: NotRequired[list[str]]
    built_at: NotRequired[str]
    implied: NotRequired[bool]
    """Whether the name is a `repo@sha256:...` that was only recorded along with a tag.

    Such a name does not keep the image from being removed.
    """


def has_owners(layer: str) -> bool:
    """Return whether the files of a rootless cluster's layer have kept their owners."""
    return layer.endswith(OWNERS_SUFFIX)


class Store:
    """The images in one directory. Methods block for milliseconds, unless noted otherwise."""

    def __init__(self, path: Path, *, borrowed_layers: LayerStore | None = None) -> None:
        """Use the image records in `path`.

        With `borrowed_layers`, the images are only a cache: their layers are in that layer store,
        which may remove them. It never does so if `path` is the layer store's own directory.
        """
        self.path = path
        self._is_cache = borrowed_layers is not None
        self.layers = (
            borrowed_layers or self._chosen_layer_store() or LayerStore(path, is_shared=False)
        )

    def open(self, *, may_share: bool = True) -> None:
        """Create the directories. The first call decides for good where the layers are kept."""
        for subdirectory in ("images", "names"):
            (self.path / subdirectory).mkdir(parents=True, exist_ok=True, mode=0o700)
        self.path.chmod(0o700)
        with directory_locks.locked(self.path / "images", directory_locks.EXCLUSIVE, wait=True):
            chosen_store = self._chosen_layer_store()
            shared_path = None
            if may_share and not chosen_store:
                shared_path = location.for_new_cluster(self.path)
            self.layers = chosen_store or LayerStore(
                shared_path or self.path, is_shared=shared_path is not None
            )
            self.layers.open()
            if shared_path is not None:
                replace_file(self.path / "shared", os.fsencode(shared_path), fsync=False)
        with self.layers.exclusive():
            self._register_with_layer_store()
            if pins.has_moved(self.layers.path, self.path):
                self._write_pin()

    def pin(self) -> None:
        """Make a shared store keep the loaded images, even if this directory is moved."""
        with self.layers.exclusive():
            self._write_pin()

    def unpin(self) -> None:
        """Undo `pin`, before this directory is deleted."""
        with self.layers.exclusive():
            pins.remove(self.layers.path, self.path)

    def _write_pin(self) -> None:
        loaded = [entry.image for entry in self.images() if entry.is_loaded]
        pins.write(self.layers.path, self.path, {name for image in loaded for name in image.layers})

    def _register_with_layer_store(self) -> None:
        """Make a shared store keep this cluster's layers. The caller holds that store's lock."""
        if not self._is_cache:
            self.layers.register(self.path / "images")

    def _chosen_layer_store(self) -> LayerStore | None:
        """Return the layer store of these images; None until `open` has chosen one."""
        if self._is_cache:
            return self.layers
        directory = location.chosen(self.path)
        if directory is None:
            return None
        return LayerStore(directory, is_shared=directory != self.path)

    # --- images -------------------------------------------------------------------------------

    def find(self, name: str) -> StoredImage | None:
        """Look up an image by fully qualified name or ID."""
        if name.startswith("sha256:"):
            return self._read_image(_NameRecord(name=name, id=name))
        name_record = self._read_name(name)
        return self._read_image(name_record) if name_record else None

    def has_name(self, name: str) -> bool:
        """Return whether a name is recorded, even if its image has lost a layer."""
        return self._read_name(name) is not None

    def _read_name(self, name: str) -> _NameRecord | None:
        record = read_record(self._name_path(name))
        return cast(_NameRecord, record) if record else None

    def _read_image(self, name_record: _NameRecord) -> StoredImage | None:
        image_record = read_record(self._image_path(name_record["id"]))
        if not image_record:
            return None
        if not all(self.layer(layer).exists() for layer in image_record["layers"]):
            return None
        built_at = name_record.get("built_at")
        return StoredImage(
            id=name_record["id"],
            layers=tuple(image_record["layers"]),
            size_bytes=image_record["size"],
            document=image_record["document"],
            digest=name_record.get("digest", ""),
            keys=tuple(name_record.get("keys", [""])),
            built_at=datetime.fromisoformat(built_at) if built_at else None,
        )

    def find_intact(self, name: str) -> StoredImage | None:
        """Like `find`, but check the image's layers; this may be slow."""
        with suppress(DamagedImage), ExitStack() as locks:
            if (image := self.find(name)) and self.lock_layers(image, locks):
                return image
        return None

    def images(self) -> Iterator[ImageEntry]:
        """Yield every image."""
        names_by_image = self._names_by_image()
        for image_id in self._image_ids():
            image = self.find(image_id)
            if image is None:
                continue
            try:
                used_at_s = self._image_path(image_id).stat().st_mtime
            except FileNotFoundError:  # another process has just removed the image
                continue
            name_records = names_by_image.get(image_id, [])
            yield ImageEntry(
                image,
                names=tuple(sorted(record["name"] for record in name_records)),
                used_at=datetime.fromtimestamp(used_at_s, UTC),
                # Only a name that was pulled from a registry has a digest.
                is_loaded=any(not record.get("digest") for record in name_records),
            )

    def add(self, image: StoredImage) -> None:
        """Record an image whose layers are present and locked. Tag it before unlocking them."""
        image_record = {
            "layers": [*image.layers],
            "size": image.size_bytes,
            "document": image.document,
        }
        with self.layers.exclusive():
            self._register_with_layer_store()
            _write_record(self._image_path(image.id), image_record)
        self.record_use(image)

    def tag(self, image: StoredImage, names: Iterable[str]) -> None:
        """Point these fully qualified names at an image, replacing earlier targets."""
        names = list(names)
        has_tag = any("@" not in name for name in names)  # a name with "@" is a digest
        with self.layers.exclusive():
            for name in names:
                self._write_name(name, image, is_implied=has_tag and "@" in name)
            if not image.digest and pins.is_pinned(self.path):
                self._write_pin()

    def _write_name(self, name: str, image: StoredImage, *, is_implied: bool) -> None:
        keys = set(image.keys)
        earlier = self._read_name(name)
        if earlier and earlier.get("id") == image.id and earlier.get("digest") == image.digest:
            # The same image was pulled before. Its credentials stay valid, and a digest that was
            # once requested explicitly does not become implied.
            keys.update(earlier.get("keys", []))
            is_implied = is_implied and earlier.get("implied", True)
        record = _NameRecord(
            name=name, id=image.id, digest=image.digest, keys=sorted(keys), implied=is_implied
        )
        if image.built_at:
            record["built_at"] = image.built_at.isoformat()
        _write_record(self._name_path(name), record)

    def untag(self, names: Iterable[str]) -> None:
        """Remove fully qualified names."""
        with self.layers.exclusive():
            for name in names:
                self._name_path(name).unlink(missing_ok=True)

    def flush(self) -> None:
        """Flush all new images to disk; this may be slow."""
        directories = [self.path / "images", self.path / "names"]
        with suppress(FileNotFoundError):  # the store was removed meanwhile
            files = [path for directory in directories for path in directory.iterdir()]
            if not files:
                return
            self.layers.flush()
            for path in (*files, self.path / "shared"):
                with suppress(FileNotFoundError), path.open("rb") as file:
                    os.fsync(file.fileno())
            for path in (*directories, self.path, self.layers.path / "clusters"):
                sync_directory(path)

    def record_use(self, image: StoredImage) -> None:
        """Update an image's time of last use."""
        with suppress(FileNotFoundError):
            os.utime(self._image_path(image.id))
        for layer in image.layers:
            self.layers.record_use(layer)

    def remove(self, image_id: str) -> bool:
        """Remove an image and its unshared layers; return False if a container uses it."""
        with self.layers.exclusive():
            name_records = self._names_by_image().get(image_id, [])
            released = self._forget_unless_in_use(image_id, name_records)
        if released is None:
            return False
        self.layers.sweep(released)
        return True

    def remove_nameless(self) -> None:
        """Remove the images that have neither a name nor a container; this may be slow."""
        released: list[str] = []
        with self.layers.exclusive():
            names_by_image = self._names_by_image()
            for image_id in self._image_ids():
                name_records = names_by_image.get(image_id, [])
                has_explicit_name = any(not record.get("implied") for record in name_records)
                if not has_explicit_name:
                    released += self._forget_unless_in_use(image_id, name_records) or []
        if released:
            self.layers.sweep(released)

    def tidy(self) -> None:
        """Remove nameless images, and let the layer store drop what it no longer needs; slow."""
        try:
            self.remove_nameless()
            self.layers.sweep()
        except OSError as error:
            from pybernetes.logs import get_logger

            get_logger("images").warning("cannot remove unused layers", why=str(error))

    def remove_incomplete(self) -> None:
        """Check all layers, and forget the images that have a damaged one; this may be slow.

        Otherwise such an image would keep its intact layers from being removed.
        """
        for image_id in self._image_ids():
            self.find_intact(image_id)  # discards a damaged layer
        self.forget_incomplete()

    def forget_incomplete(self) -> None:
        """Forget the images that have lost a layer."""
        with self.layers.exclusive():
            names_by_image = self._names_by_image()
            for image_id in self._image_ids():
                if self.find(image_id) is None:
                    self._forget_unless_in_use(image_id, names_by_image.get(image_id, []))

    def _forget_unless_in_use(
        self, image_id: str, name_records: Collection[_NameRecord]
    ) -> list[str] | None:
        """Remove an image's records and return its layers; None if it is in use."""
        image_record = read_record(self._image_path(image_id)) or {}
        layer_names: list[str] = image_record.get("layers", [])
        # Only the top layer is tested: containers of other images may have locked the lower ones.
        if layer_names and self._is_in_use(layer_names[0]):
            return None
        for name_record in name_records:
            self._name_path(name_record["name"]).unlink(missing_ok=True)
        self._image_path(image_id).unlink(missing_ok=True)
        return layer_names

    def _is_in_use(self, layer: str) -> bool:
        if not self.layer(layer).exists():
            return False
        with directory_locks.locked(self.layer(layer), directory_locks.EXCLUSIVE) as lock:
            return lock is None  # someone else holds a lock

    def _image_ids(self) -> list[str]:
        return sorted(f"sha256:{path.stem}" for path in (self.path / "images").glob("*.json"))

    def _names_by_image(self) -> dict[str, list[_NameRecord]]:
        """Return the records of all names, by image ID."""
        records_by_image: dict[str, list[_NameRecord]] = {}
        for record in records(self.path / "names"):
            records_by_image.setdefault(record["id"], []).append(cast(_NameRecord, record))
        return records_by_image

    # --- layers -------------------------------------------------------------------------------

    def layer(self, name: str) -> Path:
        """Return a layer's directory, whether or not it exists."""
        return self.layers.layer(name)

    def lock_layer(self, layer: str) -> int | None:
        """Take a shared lock on a layer and return its descriptor; None if it is missing."""
        return directory_locks.lock(self.layer(layer), directory_locks.SHARED, wait=True)

    def lock_layers(self, image: StoredImage, locks: ExitStack, *, check: bool = True) -> bool:
        """Lock an image's layers until `locks` is closed; False if one is missing.

        `check` may be slow, and raises DamagedImage.
        """
        for layer in image.layers:
            descriptor = self.lock_layer(layer)
            if descriptor is None:
                return False
            locks.callback(os.close, descriptor)
            if check and not self.layers.check(layer, descriptor):
                raise DamagedImage(self.layer(layer))
        return True

    def _image_path(self, image_id: str) -> Path:
        _algorithm, _, hex_digest = image_id.partition(":")
        return self.path / "images" / f"{hex_digest}.json"

    def _name_path(self, name: str) -> Path:
        """Return the path of a name's record. A name itself may be too long for a file name."""
        return self.path / "names" / f"{hashlib.sha256(name.encode()).hexdigest()}.json"


class UnpackingStore(Store):
    """A store into which new layers can be unpacked.

    `owners` says how this process preserves the owners of files. That decides the kind of its
    layers (see `layer_kinds`).
    """

    def __init__(
        self, path: Path, owners: OwnerKeeping, *, borrowed_layers: LayerStore | None = None
    ) -> None:
        super().__init__(path, borrowed_layers=borrowed_layers)
        self.owners = owners

    def layer_name(self, chain_id: str) -> str:
        """Return the directory name that this process gives the layer with this OCI chain ID."""
        suffix = OWNERS_SUFFIX if user_namespace.has_subordinate_ids() else ""
        return kind(self.owners) + chain_id[1:] + suffix  # the kind replaces the first character

    def is_outdated(self, layer: str) -> bool:
        """Return whether this process would unpack a layer differently."""
        current_name = self.layer_name(layer.removesuffix(OWNERS_SUFFIX))
        return layer not in (EMPTY_LAYER, current_name)

    def reuse(self, image: StoredImage, locks: ExitStack) -> bool:
        """Lock the existing layers of a new image; return whether they can be reused.

        They must be intact, and unpacked in the way in which this process would unpack them.
        """
        if not image.layers[0].startswith(kind(self.owners)):
            return False
        try:
            return self.lock_layers(image, locks)
        except DamagedImage:
            return False


def _write_record(path: Path, record: Mapping[str, Any]) -> None:
    """Replace a record unless it is unchanged: a power failure could empty the new file."""
    if read_record(path) != record:
        replace_file(path, json.dumps(record).encode(), fsync=False)
