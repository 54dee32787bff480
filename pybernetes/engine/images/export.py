"""Writes a stored image as an archive that is both Docker's format and an OCI layout.

The store has only unpacked layers, so they are packed again and get other digests than in their
registry. Source: OCI image specification, image-layout.md.
"""

import hashlib
import json
import os
import tarfile
from collections.abc import Sequence
from typing import IO

from ..core.manifests import Blob
from .archives import DOCKER_LIST, FULL_NAME_ANNOTATION, NAME_OR_TAG_ANNOTATION, OCI_INDEX
from .layers import Pieces, stream_in_thread
from .pack import pack_layer
from .store import EMPTY_LAYER, StoredImage, UnpackingStore
from .tar_format import END_OF_ARCHIVE, padding

LAYER_TYPE = "application/vnd.oci.image.layer.v1.tar"
CONFIG_TYPE = "application/vnd.oci.image.config.v1+json"
MANIFEST_TYPE = "application/vnd.oci.image.manifest.v1+json"
SCHEMA_VERSION = 2


async def export(
    store: UnpackingStore, image: StoredImage, names: Sequence[str], file: IO[bytes]
) -> str:
    """Write an image to a seekable file; return the ID that the image has in that archive.

    The caller must have locked the image's layers in the store. Raises OSError.
    """
    archive = _ArchiveWriter(file)
    # The store lists the topmost layer first, whereas an archive begins with the lowest.
    # EMPTY_LAYER is only the store's placeholder for an image without layers.
    layers = [
        await archive.add(pack_layer(store.layer(name), store.owners))
        for name in reversed(image.layers)
        if name != EMPTY_LAYER
    ]
    rootfs = {"type": "layers", "diff_ids": [layer.digest for layer in layers]}
    config = await archive.add_json({**image.document, "rootfs": rootfs})
    manifest = await archive.add_json(_oci_manifest(config, layers))
    await archive.add_json(_oci_index(manifest, names), path=OCI_INDEX)
    await archive.add_json({"imageLayoutVersion": "1.0.0"}, path="oci-layout")
    await archive.add_json(_docker_manifest(config, layers, names), path=DOCKER_LIST)
    file.write(END_OF_ARCHIVE)
    return config.digest


class _ArchiveWriter:
    """Appends members to a tar archive, without knowing their sizes or digests in advance."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self._paths: set[str] = set()

    async def add(self, content: Pieces, *, path: str = "") -> Blob:
        """Add a file whose bytes `content` yields; return its digest and size.

        Without a `path`, the file is named after its digest.
        """
        header_offset = self._file.tell()
        self._file.write(bytes(tarfile.BLOCKSIZE))  # room for the header
        blob = await self._write_content(content)
        header = tarfile.TarInfo(path or _blob_path(blob))
        header.size = blob.size
        self._file.seek(header_offset)
        if header.name in self._paths:  # two equal layers share a blob
            self._file.truncate()
        else:
            self._file.write(header.tobuf(tarfile.GNU_FORMAT))  # one block, whatever the size
            self._file.seek(0, os.SEEK_END)
            self._paths.add(header.name)
        return blob

    async def add_json(self, document: object, *, path: str = "") -> Blob:
        def content() -> Pieces:
            yield json.dumps(document).encode()

        return await self.add(content(), path=path)

    async def _write_content(self, content: Pieces) -> Blob:
        digest = hashlib.sha256()
        size = 0
        async for chunk in stream_in_thread(content):
            digest.update(chunk)
            size += self._file.write(chunk)
        self._file.write(padding(size))
        return Blob(f"sha256:{digest.hexdigest()}", size)


def _oci_manifest(config: Blob, layers: Sequence[Blob]) -> object:
    return {
        "schemaVersion": SCHEMA_VERSION,
        "mediaType": MANIFEST_TYPE,
        "config": _descriptor(config, CONFIG_TYPE),
        "layers": [_descriptor(layer, LAYER_TYPE) for layer in layers],
    }


def _oci_index(manifest: Blob, names: Sequence[str]) -> object:
    descriptor = _descriptor(manifest, MANIFEST_TYPE)
    named_descriptors = [
        {**descriptor, "annotations": {FULL_NAME_ANNOTATION: name, NAME_OR_TAG_ANNOTATION: name}}
        for name in names
    ]
    return {"schemaVersion": SCHEMA_VERSION, "manifests": named_descriptors or [descriptor]}


def _docker_manifest(config: Blob, layers: Sequence[Blob], names: Sequence[str]) -> object:
    layer_paths = [_blob_path(layer) for layer in layers]
    return [{"Config": _blob_path(config), "RepoTags": names, "Layers": layer_paths}]


def _descriptor(blob: Blob, media_type: str) -> dict[str, object]:
    return {"mediaType": media_type, "digest": blob.digest, "size": blob.size}


def _blob_path(blob: Blob) -> str:
    return "blobs/" + blob.digest.replace(":", "/")
