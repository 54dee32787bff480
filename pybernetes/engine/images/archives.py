"""Reads the images in an archive of `docker save` or `podman save`, or in an OCI layout.

Manifests and configs are checked against their digests here, and layers when they are unpacked.

Source: OCI image specification, image-layout.md; Docker's format adds a manifest.json.
"""

import json
import os
import re
from collections.abc import AsyncGenerator, Mapping
from pathlib import Path
from typing import Any, Final

from pybernetes.formats.go_json import unmarshal
from pybernetes.primitives.dataclass import dataclass

from ..core import manifests, references
from ..core.manifests import DOCUMENT_BYTES_MAX, Blob, ImageError, Manifest
from .add import add_image
from .archive_files import DamagedArchive, MissingFile, OpenFile, open_files
from .store import UnpackingStore
from .tar_format import CHUNK_BYTES

DOCKER_LIST = "manifest.json"
DOCKER_LIST_SHAPE: Final = [{"Config": str, "RepoTags": [str], "Layers": [str]}]
"""A shape gives the JSON types that `unmarshal` requires; `object` accepts any value."""
OCI_INDEX = "index.json"
OCI_INDEX_SHAPE: Final = {
    "manifests": [{"digest": str, "size": int, "platform": object, "annotations": {str: str}}]
}
FULL_NAME_ANNOTATION = "io.containerd.image.name"
NAME_OR_TAG_ANNOTATION = "org.opencontainers.image.ref.name"
"""The OCI annotation that holds either a full image reference or only a tag."""
BLOB_PATH = re.compile(r"blobs/sha256/(?P<hex>[0-9a-f]{64})")


@dataclass(frozen=True, slots=True)
class ArchivedImage:
    """An image in an archive."""

    names: tuple[str, ...]
    """The image's fully qualified names; may be empty."""
    manifest: Manifest
    """A layer's `digest` holds either its digest or its file name in the archive."""
    config: Any


async def load(store: UnpackingStore, path: Path, machine: str, name: str = "") -> list[str]:
    """Load an archive's images into the store; return their names. Raises ImageError.

    `machine` is the CPU architecture to choose from a multi-platform image. `name` overrides the
    name of a single-image archive.
    """
    loaded_names: list[str] = []
    with open_files(path) as open_file:
        archive = Archive(open_file, machine)
        for image in archive.images():
            names = (str(references.parse(name)),) if name else image.names
            if not names:
                raise ImageError("the image has no name in its archive: set one with --as")
            await add_image(store, image.manifest, image.config, names, archive.read_blob)
            loaded_names += names
    return loaded_names


class Archive:
    """An open image archive. Its methods raise ImageError."""

    def __init__(self, open_file: OpenFile, machine: str) -> None:
        self._open = open_file
        self._machine = machine

    def images(self) -> list[ArchivedImage]:
        """Return every image for this machine."""
        try:
            entries = self._read_json(DOCKER_LIST, DOCKER_LIST_SHAPE)
        except MissingFile:
            return self._oci_images()
        if not entries:
            raise DamagedArchive(f"{DOCKER_LIST} lists no image")
        return [self._docker_image(entry) for entry in entries]

    async def read_blob(self, blob: Blob) -> AsyncGenerator[bytes]:
        """Yield a blob's data in chunks."""
        with self._open(_blob_path(blob.digest)) as file:
            while chunk := file.read(CHUNK_BYTES):
                yield chunk

    def _docker_image(self, entry: Mapping[str, Any]) -> ArchivedImage:
        config_file = entry.get("Config")
        if not config_file:
            raise DamagedArchive(f"an image in {DOCKER_LIST} has no Config")
        layer_files = entry.get("Layers", [])
        manifests.check_layer_count(len(layer_files))
        config = self._read_document(config_file)  # not verified: scripts edit it in place
        return ArchivedImage(
            names=tuple(_qualified_name(tag) for tag in entry.get("RepoTags", [])),
            manifest=Manifest(
                config=Blob(manifests.digest_of(config), len(config)),
                layers=tuple(Blob(file, self._size_of(file)) for file in layer_files),
            ),
            config=_parse_json(config_file, config),
        )

    def _oci_images(self) -> list[ArchivedImage]:
        """Return the images that have a name, or else the one for this machine."""
        try:
            index = self._read_json(OCI_INDEX, OCI_INDEX_SHAPE)
        except MissingFile:
            raise ImageError(
                f"the archive contains neither {DOCKER_LIST} nor {OCI_INDEX}:"
                " it is truncated, or not an image archive"
            ) from None
        named_images = []
        for descriptor in index.get("manifests", []):
            if name := _annotated_name(descriptor.get("annotations", {})):
                digest = manifests.parse_digest(descriptor.get("digest"))
                document = self._read_json(_blob_path(digest))
                named_images.append(self._oci_image(document, names=(name,)))
        return named_images or [self._oci_image(index, names=())]

    def _oci_image(self, document: Any, names: tuple[str, ...]) -> ArchivedImage:
        """Follow indexes, which may list other indexes, to the image for this machine."""
        while platform_manifest := manifests.choose(document, self._machine):
            document = self._read_json(_blob_path(platform_manifest.digest))
        manifest = manifests.parse(document)
        config = self._read_json(_blob_path(manifest.config.digest))
        return ArchivedImage(names, manifest, config)

    def _read_json(self, file_name: str, shape: object = object) -> Any:
        """Read a JSON file, and verify it if its name is a digest."""
        data = self._read_document(file_name)
        digest = manifests.digest_of(data)
        expected = BLOB_PATH.fullmatch(file_name)
        if expected and digest != f"sha256:{expected['hex']}":
            raise DamagedArchive(f"{file_name} has the wrong digest {digest}")
        return _parse_json(file_name, data, shape)

    def _read_document(self, file_name: str) -> bytes:
        with self._open(file_name) as file:
            return file.read(DOCUMENT_BYTES_MAX)

    def _size_of(self, file_name: str) -> int:
        with self._open(file_name) as file:
            return file.seek(0, os.SEEK_END)


def _parse_json(file_name: str, data: bytes, shape: object = object) -> Any:
    try:
        # As in Go, field names match regardless of their case.
        return unmarshal(json.loads(data), shape, folds_case=True)
    except (ValueError, RecursionError) as error:
        raise DamagedArchive(f"{file_name} is invalid: {error}") from error


def _blob_path(digest_or_file_name: str) -> str:
    """Return a blob's path in an OCI layout; file names are returned unchanged."""
    if digest_or_file_name.startswith("sha256:"):
        return f"blobs/{digest_or_file_name.replace(':', '/')}"
    return digest_or_file_name


def _annotated_name(annotations: Mapping[str, str]) -> str | None:
    if full_name := annotations.get(FULL_NAME_ANNOTATION):
        return _qualified_name(full_name)
    name_or_tag = annotations.get(NAME_OR_TAG_ANNOTATION, "")
    if "/" in name_or_tag or ":" in name_or_tag:
        return _qualified_name(name_or_tag)
    return None


def _qualified_name(name: str) -> str:
    try:
        return str(references.parse(name))
    except ValueError as error:
        raise ImageError(f"the name {name!r} in the archive's manifest: {error}") from error
