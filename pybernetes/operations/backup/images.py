"""The program that packs and unpacks the process runtime's images; see `parts`.

The part `images` lists them, and `layer-N` is a layer in the OCI format. A layer that is packed
again from its files has another digest than in the registry. It is stored under that digest, so an
archive cannot change what the user's other clusters find in the shared store.
"""

import asyncio
import hashlib
import os
import stat
import tarfile
from collections.abc import AsyncGenerator, Iterable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec

from pybernetes.engine.core.manifests import Blob, ImageError
from pybernetes.engine.host import privileges, trees, user_namespace
from pybernetes.engine.images import layer_store, layers
from pybernetes.engine.images.store import OWNERS, Store, StoredImage, has_owners
from pybernetes.engine.images.unpack import OPAQUE, OVERLAY_XATTRS, WHITEOUT, XATTR

from . import parts

INDEX: Final = "images"
ON_HOST, IS_HOST_ROOT = user_namespace.host_ids(), privileges.is_host_root()
"""Known before this program enters a user namespace."""
TYPES: Final = {
    stat.S_IFREG: tarfile.REGTYPE,
    stat.S_IFDIR: tarfile.DIRTYPE,
    stat.S_IFLNK: tarfile.SYMTYPE,
    stat.S_IFIFO: tarfile.FIFOTYPE,
    stat.S_IFCHR: tarfile.CHRTYPE,
    stat.S_IFBLK: tarfile.BLKTYPE,
}

Digest = Annotated[str, msgspec.Meta(pattern=r"\Asha256:[0-9a-f]{64}\Z")]


class Layer(msgspec.Struct, frozen=True):
    """A packed layer."""

    chain: Annotated[str, msgspec.Meta(pattern=r"\A\w+\Z")]
    """Its name in the store from which it was packed, without OWNERS."""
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
    store, packed, images = Store(data_dir / "images"), dict[str, Layer](), []
    loaded = _loaded(store)
    for entry in store.images():
        image = entry.image
        found = {name: each for name in entry.names if (each := store.find(name))}
        names = {name: (it.digest, it.keys) for name, it in found.items() if it.id == image.id}
        with ExitStack() as locks:
            if not (names and store.hold_all(image, locks)):  # or it was replaced meanwhile
                continue
            for name in image.layers:
                if name not in packed:
                    packed[name] = _pack_layer(store.layer(name), len(packed) + 1)
        stack = [packed[name] for name in reversed(image.layers)]
        is_owned = IS_HOST_ROOT or has_owners(image.layers[0])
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
        for batch in parts.batches(as_tar(trees.read(directory, os.listdir(directory)))):
            digest.update(content := b"".join(batch))
            yield content

    parts.emit(f"layer-{number}", contents())
    return Layer(directory.name.removesuffix(OWNERS), number, f"sha256:{digest.hexdigest()}")


def as_tar(records: Iterable[trees.Record]) -> Iterator[bytes]:
    """Yield an OCI layer with the files of an overlayfs layer."""
    path: list[str] = []
    linked: dict[int, str] = {}
    written = size = 0
    for each in records:
        if isinstance(each, trees.Data):
            yield from _zeros(each.offset - written)
            yield each.content
            written = each.offset + len(each.content)
            continue
        yield from _zeros(size - written + -size % tarfile.BLOCKSIZE)
        path[each.depth :], written, size = [each.name.decode(errors="surrogateescape")], 0, 0
        for info in _headers(each, path, linked):
            size = info.size
            yield info.tobuf(tarfile.PAX_FORMAT, "utf-8", "surrogateescape")
    yield from _zeros(size - written + -size % tarfile.BLOCKSIZE + 2 * tarfile.BLOCKSIZE)


def _headers(entry: trees.Entry, path: list[str], linked: dict[int, str]) -> list[tarfile.TarInfo]:
    xattrs = {os.fsdecode(k): v.decode(errors="surrogateescape") for k, v in entry.xattrs}
    overlay = {k.rpartition(".")[2]: v for k, v in xattrs.items() if k.startswith(OVERLAY_XATTRS)}
    if "whiteout" in overlay or (stat.S_ISCHR(entry.mode) and not entry.device):
        return [tarfile.TarInfo("/".join((*path[:-1], WHITEOUT + path[-1])))]
    info = tarfile.TarInfo("/".join(path))
    info.mode, info.uid, info.gid = stat.S_IMODE(entry.mode), entry.uid, entry.gid
    info.mtime = entry.times_ns[1] // 10**9
    if entry.inode and (first := linked.setdefault(entry.inode, info.name)) != info.name:
        info.type, info.linkname = tarfile.LNKTYPE, first
        return [info]
    info.type, info.size = TYPES[stat.S_IFMT(entry.mode)], entry.size
    info.linkname = entry.target.decode(errors="surrogateescape")
    info.devmajor, info.devminor = os.major(entry.device), os.minor(entry.device)
    info.pax_headers = {XATTR + k: v for k, v in xattrs.items() if not k.startswith(OVERLAY_XATTRS)}
    is_opaque = overlay.get("opaque") == "y"
    return [info, tarfile.TarInfo(f"{info.name}/{OPAQUE}")] if is_opaque else [info]


def _zeros(count: int) -> Iterator[bytes]:
    for start in range(0, count, trees.DATA_BYTES_MAX):
        yield bytes(min(trees.DATA_BYTES_MAX, count - start))


def unpack(data_dir: Path, source: parts.Source) -> None:
    """Add the images to a new cluster, and unpack the layers that the user does not have."""
    images = sorted(source.values(INDEX, Image), key=lambda each: each.has_owners)
    store = Store(data_dir / "images")  # the caller has opened it
    try:
        for image in images:
            if image.has_owners and user_namespace.host_ids() != ON_HOST:
                user_namespace.record_entry(ON_HOST)  # from now on, layers are named with OWNERS
            asyncio.run(_add(store, image, source))
    except ImageError as error:
        raise OSError(str(error)) from error
    store.flush()
    if IS_HOST_ROOT and not all(each.has_owners for each in images):
        print("The archive's images were stored without owners, so root owns all their files.")


async def _add(store: Store, saved: Image, source: parts.Source) -> None:
    async def content(blob: Blob) -> AsyncGenerator[bytes, None]:
        for frame in source.frames(f"layer-{blob.digest}"):
            yield frame

    image = StoredImage(
        id=saved.id, layers=(), size_bytes=saved.size_bytes, document=saved.document
    )
    with ExitStack() as locks:
        for suffix in (OWNERS, ""):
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
