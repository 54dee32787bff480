"""Writes a stored image as an archive that is both Docker's format and an OCI layout.

The store has only unpacked layers, so they are packed again and get other digests than in their
registry. Source: OCI image specification, image-layout.md.
"""

import hashlib
import json
import os
import tarfile
from collections.abc import Sequence
from typing import IO, Any

from .archives import DOCKER, FULL_NAME, OCI, SHORT_NAME
from .layers import Pieces, streamed
from .pack import pack_layer
from .store import EMPTY_LAYER, StoredImage, UnpackingStore

TYPE = "application/vnd.oci.image."


async def export(
    store: UnpackingStore, image: StoredImage, names: Sequence[str], file: IO[bytes]
) -> None:
    """Write an image whose layers are locked to a seekable file. Raises OSError."""
    written: set[str] = set()

    async def add(pieces: Pieces, kind: str = "", name: str = "") -> dict[str, Any]:
        """Add a member, by default as a blob; return its descriptor."""
        start, digest, size = file.tell(), hashlib.sha256(), 0
        file.write(bytes(tarfile.BLOCKSIZE))
        async for chunk in streamed(pieces):
            digest.update(chunk)
            size += file.write(chunk)
        file.write(bytes(-size % tarfile.BLOCKSIZE))
        info = tarfile.TarInfo(name or f"blobs/sha256/{digest.hexdigest()}")
        info.size = size
        file.seek(start)
        if info.name in written:
            file.truncate()
        else:
            file.write(info.tobuf(tarfile.GNU_FORMAT))  # one block, whatever the size
            file.seek(0, os.SEEK_END)
        written.add(info.name)
        return {"mediaType": TYPE + kind, "digest": f"sha256:{digest.hexdigest()}", "size": size}

    directories = (store.layer(each) for each in reversed(image.layers) if each != EMPTY_LAYER)
    layers = [await add(pack_layer(each, store.owners), "layer.v1.tar") for each in directories]
    rootfs = {"type": "layers", "diff_ids": [each["digest"] for each in layers]}
    config = await add(_json({**image.document, "rootfs": rootfs}), "config.v1+json")
    head = {"schemaVersion": 2, "mediaType": f"{TYPE}manifest.v1+json"}
    manifest = await add(_json({**head, "config": config, "layers": layers}), "manifest.v1+json")
    named = [{**manifest, "annotations": {FULL_NAME: x, SHORT_NAME: x}} for x in names]
    await add(_json({"schemaVersion": 2, "manifests": named or [manifest]}), name=OCI)
    await add(_json({"imageLayoutVersion": "1.0.0"}), name="oci-layout")
    paths = ["blobs/" + each["digest"].replace(":", "/") for each in (config, *layers)]
    await add(_json([{"Config": paths[0], "RepoTags": names, "Layers": paths[1:]}]), name=DOCKER)
    file.write(bytes(2 * tarfile.BLOCKSIZE))


def _json(document: object) -> Pieces:
    yield json.dumps(document).encode()
