"""Turns an unpacked layer into an OCI layer again."""

import os
import stat
import tarfile
from collections.abc import Generator, Iterable, Iterator
from pathlib import Path
from typing import Final

from ..host import recorded_stream, tree_stream
from ..host.owner_keeping import OwnerKeeping
from ..layer_stack import OPAQUE_MARKER, WHITEOUT
from .layer_store import is_recorded
from .unpack import OVERLAY_XATTRS, XATTR

TYPES: Final = {
    stat.S_IFREG: tarfile.REGTYPE,
    stat.S_IFDIR: tarfile.DIRTYPE,
    stat.S_IFLNK: tarfile.SYMTYPE,
    stat.S_IFIFO: tarfile.FIFOTYPE,
    stat.S_IFCHR: tarfile.CHRTYPE,
    stat.S_IFBLK: tarfile.BLKTYPE,
}


def pack_layer(layer: Path, owners: OwnerKeeping) -> Generator[bytes, None, None]:
    """Yield the tar archive of a layer, with the owners that its containers see."""
    records = tree_stream.read(layer, names := os.listdir(layer))
    has_records = owners.are_recorded or is_recorded(layer)
    yield from as_tar(recorded_stream.as_seen(records, names) if has_records else records)


def as_tar(records: Iterable[tree_stream.Record]) -> Iterator[bytes]:
    """Yield an OCI layer with the files of an overlayfs layer."""
    path: list[str] = []
    linked: dict[int, str] = {}
    written = size = 0
    for each in records:
        if isinstance(each, tree_stream.Data):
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


def _headers(
    entry: tree_stream.Entry, path: list[str], linked: dict[int, str]
) -> list[tarfile.TarInfo]:
    xattrs = {os.fsdecode(k): v.decode(errors="surrogateescape") for k, v in entry.xattrs}
    overlay = {k.rpartition(".")[2]: v for k, v in xattrs.items() if k.startswith(OVERLAY_XATTRS)}
    if "whiteout" in overlay or (stat.S_ISCHR(entry.mode) and not entry.device):
        return [tarfile.TarInfo("/".join((*path[:-1], WHITEOUT + path[-1])))]
    if stat.S_ISSOCK(entry.mode):  # tar has no type for it
        return []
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
    return [info, tarfile.TarInfo(f"{info.name}/{OPAQUE_MARKER}")] if is_opaque else [info]


def _zeros(count: int) -> Iterator[bytes]:
    for start in range(0, count, tree_stream.DATA_BYTES_MAX):
        yield bytes(min(tree_stream.DATA_BYTES_MAX, count - start))
