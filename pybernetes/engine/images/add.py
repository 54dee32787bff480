"""Adds an image to the image store, from any source of blobs."""

from collections.abc import Sequence
from contextlib import ExitStack
from typing import Any

from pybernetes.uninterrupted import in_thread

from ..core import manifests
from ..core.manifests import Manifest
from .layers import Content, ensure
from .store import StoredImage, UnpackingStore


async def add_image(
    store: UnpackingStore,
    manifest: Manifest,
    config: Any,
    names: Sequence[str],
    content: Content,
    *,
    digest: str = "",
    key: str = "",
) -> StoredImage:
    """Unpack an image and tag it with `names`, which are fully qualified. Raises ImageError.

    `config` is the image's parsed OCI configuration, and `content` supplies the blobs of its
    layers. `digest` is the manifest digest, empty for an archive. `key` is the hash of the pull
    credentials.
    """
    diff_ids = manifests.diff_ids(config, len(manifest.layers))
    await in_thread(store.open)  # recreates directories that the user may have deleted
    with ExitStack() as locks:
        # Until the image has a name, only the locks protect its layers from removal.
        layers = await ensure(store, manifest.layers, diff_ids, content, locks)
        image = StoredImage(
            id=manifest.config.digest,
            layers=layers,
            size_bytes=manifest.size,
            document=config,
            digest=digest,
            keys=(key,),
        )
        await in_thread(store.add, image)
        await in_thread(store.tag, image, names)
    return image
