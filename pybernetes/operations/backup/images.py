"""The program that packs and unpacks the process runtime's images; see `parts`.

The part `images` lists them, and `layer-N` is a layer in the OCI format. A layer that is packed
again from its files has another digest than in the registry. It is stored under that digest, so an
archive cannot change what the user's other clusters find in the shared store.
"""

import asyncio
import hashlib
from collections.abc import AsyncGenerator, Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec

from pybernetes.engine.core.manifests import Blob, ImageError
from pybernetes.engine.host import privileges, user_namespace
from pybernetes.engine.host.owner_keeping import REAL_OWNERS, detect_owner_keeping
from pybernetes.engine.images import layer_store, layers
from pybernetes.engine.images.pack import pack_layer
from pybernetes.engine.images.store import (
    OWNERS_SUFFIX,
    Store,
    StoredImage,
    UnpackingStore,
    has_owners,
)
from pybernetes.primitives.batches import batches

from . import parts

INDEX: Final = "images"
ON_HOST, IS_HOST_ROOT = user_namespace.host_ids(), privileges.is_host_root()
"""Known before this program enters a user namespace."""

Digest = Annotated[str, msgspec.Meta(pattern=r"\Asha256:[0-9a-f]{64}\Z")]


class Layer(msgspec.Struct, frozen=True):
    """A packed layer."""

    chain: Annotated[str, msgspec.Meta(pattern=r"\A\w+\Z")]
    """Its name in the store from which it was packed, without OWNERS_SUFFIX."""
    number: int
    diff_id: Digest


class Image(msgspec.Struct, frozen=True):
    """An image with its names."""

    id: Digest
    size_bytes: int
    document: dict[str, Any]
    names: dict[str, tuple[str, tuple[str, ...]]]
    """The manifest digest and the hashes of the credentials, by name."""
    layers: Annotated[list[Layer], msgspec.Meta(min_length=1)]
    """The lowest first."""
    has_owners: bool


def pack(data_dir: Path) -> None:
    """Pack the images that have a name. Raises OSError if one is lost that cannot be pulled."""
    store = Store(data_dir / "images")
    packed = dict[str, Layer]()
    images = []
    loaded = _loaded(store)
    for entry in store.images():
        image = entry.image
        found = {name: each for name in entry.names if (each := store.find(name))}
        names = {name: (it.digest, it.keys) for name, it in found.items() if it.id == image.id}
        with ExitStack() as locks:
            if not (names and store.lock_layers(image, locks)):  # or it was replaced meanwhile
                continue
            for name in image.layers:
                if name not in packed:
                    packed[name] = _pack_layer(store.layer(name), len(packed) + 1)
            is_recorded = layer_store.is_recorded(store.layer(image.layers[0]))
        stack = [packed[name] for name in reversed(image.layers)]
        is_owned = IS_HOST_ROOT or is_recorded or has_owners(image.layers[0])
        images.append(Image(image.id, image.size_bytes, {**image.document}, names, stack, is_owned))
    if lost := (loaded & _loaded(store)).difference(*(each.names for each in images)):
        raise OSError(
            f"the layers of {', '.join(sorted(lost))} were deleted or replaced; `pybernetes load`"
            " restores an image, and `pybernetes images prune` forgets it"
        )
    parts.emit_values(INDEX, images)


def _loaded(store: Store) -> set[str]:
    return {
        each["name"] for each in layer_store.records(store.path / "names") if not each.get("digest")
    }


def _pack_layer(directory: Path, number: int) -> Layer:
    digest = hashlib.sha256()

    def contents() -> Iterator[bytes]:
        # A layer with records is recognised by its name.
        for batch in batches(pack_layer(directory, REAL_OWNERS), parts.FRAME_BYTES):
            digest.update(content := b"".join(batch))
            yield content

    parts.emit(f"layer-{number}", contents())
    return Layer(directory.name.removesuffix(OWNERS_SUFFIX), number, f"sha256:{digest.hexdigest()}")


def unpack(data_dir: Path, source: parts.Source) -> None:
    """Add the images to a new cluster, and unpack the layers that the user does not have."""
    images = sorted(source.values(INDEX, Image), key=lambda each: each.has_owners)
    # The images without owners come first, and must get no records.
    store = UnpackingStore(data_dir / "images", REAL_OWNERS)  # the caller has opened it
    try:
        for image in images:
            if image.has_owners and user_namespace.host_ids() != ON_HOST:
                # From now on, layers are named with OWNERS_SUFFIX.
                user_namespace.record_entry(ON_HOST)
            elif image.has_owners and not store.owners.are_recorded:
                store = UnpackingStore(store.path, detect_owner_keeping())
            asyncio.run(_add(store, image, source))
    except ImageError as error:
        raise OSError(str(error)) from error
    store.flush()
    if IS_HOST_ROOT and not all(each.has_owners for each in images):
        print("The archive's images were stored without owners, so root owns all their files.")


async def _add(store: UnpackingStore, saved: Image, source: parts.Source) -> None:
    async def content(blob: Blob) -> AsyncGenerator[bytes, None]:
        for frame in source.frames(f"layer-{blob.digest}"):
            yield frame

    image = StoredImage(
        id=saved.id, layers=(), size_bytes=saved.size_bytes, document=saved.document
    )
    with ExitStack() as locks:
        for suffix in (OWNERS_SUFFIX, ""):
            image = replace(image, layers=tuple(x.chain + suffix for x in reversed(saved.layers)))
            loses_owners = saved.has_owners and user_namespace.has_subordinate_ids() and not suffix
            if not loses_owners and store.reuse(image, locks):
                break
        else:
            blobs = [Blob(str(each.number), 0) for each in saved.layers]
            diff_ids = [each.diff_id for each in saved.layers]
            image = replace(
                image, layers=await layers.ensure(store, blobs, diff_ids, content, locks)
            )
        store.add(image)
        for name, (digest, keys) in saved.names.items():
            store.tag(replace(image, digest=digest, keys=keys), [name])


if __name__ == "__main__":
    parts.main(pack, unpack)
