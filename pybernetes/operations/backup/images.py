"""The child process that packs the process runtime's images into an archive, and unpacks them.

The part `images` lists the images, and `layer-N` is a layer in the OCI format.

The image store keeps layers unpacked, and a user's clusters share it. A layer that is packed again
from its files gets a different digest than it has in the registry. A restore stores it under that
new digest, so an archive cannot overwrite the layers that the user's other clusters use.

An image *has owners* if its files keep the UIDs and GIDs from its layers: as real IDs, or recorded
by the tracer. Otherwise, all its files belong to one user. A rootless user's real IDs are
subordinate IDs, which can be used only inside a user namespace.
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
from pybernetes.engine.images import layer_kinds, layer_store, layers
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

INDEX_PART: Final = "images"
# These two are read at import, before this program enters a user namespace.
HOST_IDS = user_namespace.host_ids()
IS_HOST_ROOT = privileges.is_host_root()

Digest = Annotated[str, msgspec.Meta(pattern=r"\Asha256:[0-9a-f]{64}\Z")]


class Layer(msgspec.Struct, frozen=True):
    """A packed layer."""

    chain: Annotated[str, msgspec.Meta(pattern=r"\A\w+\Z")]
    """Its name in the store from which it was packed, without OWNERS_SUFFIX."""
    number: int
    """The N of the part `layer-N`."""
    diff_id: Digest


class Image(msgspec.Struct, frozen=True):
    """An image with its names."""

    id: Digest
    size_bytes: int
    document: dict[str, Any]
    names: dict[str, tuple[str, tuple[str, ...]]]
    """For each of the image's names, its manifest digest and the hashes of its pull credentials."""
    layers: Annotated[list[Layer], msgspec.Meta(min_length=1)]
    """The image's layers, the lowest first."""
    has_owners: bool


def pack(data_dir: Path) -> None:
    """Pack the images that have a name.

    Raises OSError if an image from `pybernetes load` cannot be packed, since no registry could
    replace it.
    """
    store = Store(data_dir / "images")
    packed_layers: dict[str, Layer] = {}
    images = []
    loaded_names_before = _loaded_names(store)
    for entry in store.images():
        image = entry.image
        names = {}
        for name in entry.names:
            tagged = store.find(name)
            if tagged and tagged.id == image.id:
                names[name] = (tagged.digest, tagged.keys)
        with ExitStack() as locks:
            if not (names and store.lock_layers(image, locks)):
                continue  # it has no name, or was replaced meanwhile
            for layer_name in image.layers:
                if layer_name not in packed_layers:
                    packed_layers[layer_name] = _pack_layer(
                        store.layer(layer_name), len(packed_layers) + 1
                    )
            has_recorded_owners = layer_kinds.is_recorded(store.layer(image.layers[0]))
        images.append(
            Image(
                id=image.id,
                size_bytes=image.size_bytes,
                document=dict(image.document),
                names=names,
                layers=[packed_layers[name] for name in reversed(image.layers)],
                has_owners=IS_HOST_ROOT or has_recorded_owners or has_owners(image.layers[0]),
            )
        )
    # A name that was added or removed during the packing does not count as lost.
    expected_names = loaded_names_before & _loaded_names(store)
    packed_names = {name for packed in images for name in packed.names}
    if lost := expected_names - packed_names:
        raise OSError(
            f"the layers of {', '.join(sorted(lost))} were deleted or replaced; `pybernetes load`"
            " restores an image, and `pybernetes images prune` forgets it"
        )
    parts.emit_values(INDEX_PART, images)


def _loaded_names(store: Store) -> set[str]:
    """Return the names of the images that were not pulled from a registry."""
    records = layer_store.records(store.path / "names")
    return {record["name"] for record in records if not record.get("digest")}


def _pack_layer(directory: Path, number: int) -> Layer:
    """Write a layer's directory to the archive as the part `layer-N`, hashing it on the way."""
    digest = hashlib.sha256()

    def contents() -> Iterator[bytes]:
        # REAL_OWNERS suits every layer, since one with recorded owners is recognised by its name.
        for batch in batches(pack_layer(directory, REAL_OWNERS), parts.FRAME_BYTES):
            content = b"".join(batch)
            digest.update(content)
            yield content

    parts.emit(f"layer-{number}", contents())
    chain = directory.name.removesuffix(OWNERS_SUFFIX)
    return Layer(chain=chain, number=number, diff_id=f"sha256:{digest.hexdigest()}")


def unpack(data_dir: Path, source: parts.Source) -> None:
    """Add the images to a new cluster, and unpack the layers that the user does not have."""
    images = sorted(source.values(INDEX_PART, Image), key=lambda image: image.has_owners)
    # The images without owners come first. They must get neither subordinate IDs nor records, so
    # the store switches to keeping owners only at the first image that has them.
    store = UnpackingStore(data_dir / "images", REAL_OWNERS)  # the caller has opened it
    try:
        for image in images:
            if image.has_owners:
                store = _start_keeping_owners(store)
            asyncio.run(_add_image(store, image, source))
    except ImageError as error:
        raise OSError(str(error)) from error
    store.flush()
    if IS_HOST_ROOT and not all(image.has_owners for image in images):
        print("The archive's images were stored without owners, so root owns all their files.")


def _start_keeping_owners(store: UnpackingStore) -> UnpackingStore:
    """Return a store that keeps the owners of unpacked files, as far as this user can."""
    # `parts.main` may have entered a user namespace with subordinate IDs. The store does not use
    # them until `record_entry` announces the namespace. Before that, `host_ids` returns the IDs
    # inside the namespace, which therefore differ from HOST_IDS.
    is_in_unannounced_namespace = user_namespace.host_ids() != HOST_IDS
    if is_in_unannounced_namespace:
        user_namespace.record_entry(HOST_IDS)  # from now on, layers are named with OWNERS_SUFFIX
        return store
    if store.owners.are_recorded:
        return store
    return UnpackingStore(store.path, detect_owner_keeping())


async def _add_image(store: UnpackingStore, packed: Image, source: parts.Source) -> None:
    """Add an image and its names, with the store's own layers if it has them all."""

    async def frames_of(blob: Blob) -> AsyncGenerator[bytes]:
        for frame in source.frames(f"layer-{blob.digest}"):
            yield frame

    image = StoredImage(
        id=packed.id, layers=(), size_bytes=packed.size_bytes, document=packed.document
    )
    with ExitStack() as locks:
        if reused := _with_existing_layers(store, image, packed, locks):
            image = reused
        else:
            # `layers.ensure` unpacks what `frames_of` yields for each blob. So a blob's "digest" is
            # the N of the part `layer-N` here.
            blobs = [Blob(str(layer.number), 0) for layer in packed.layers]
            diff_ids = [layer.diff_id for layer in packed.layers]
            layer_names = await layers.ensure(store, blobs, diff_ids, frames_of, locks)
            image = replace(image, layers=layer_names)
        store.add(image)
        for name, (digest, credential_hashes) in packed.names.items():
            store.tag(replace(image, digest=digest, keys=credential_hashes), [name])


def _with_existing_layers(
    store: UnpackingStore, image: StoredImage, packed: Image, locks: ExitStack
) -> StoredImage | None:
    """Return the image with the store's own copies of its layers, locked; None if any is missing.

    Layers with owners are preferred. Those without are not used if unpacking would restore owners.
    """
    for suffix in (OWNERS_SUFFIX, ""):
        layer_names = tuple(layer.chain + suffix for layer in reversed(packed.layers))
        candidate = replace(image, layers=layer_names)
        loses_owners = packed.has_owners and user_namespace.has_subordinate_ids() and not suffix
        if not loses_owners and store.reuse(candidate, locks):
            return candidate
    return None


if __name__ == "__main__":
    parts.main(pack, unpack)
