"""Unpacks one image layer in a separate process that can see only that layer.

Started with a bare interpreter, and given a directory, its size limit, and whether to record
owners for the tracer. Reads a tar archive, possibly compressed, from standard input. On success,
prints JSON with the compressed and uncompressed digests, the size, and the implicit directories.
Otherwise prints the error and exits with 1.

Paths in a layer may escape through `..` and symlinks, so it resolves them inside the directory, and
also chroots there if the host allows that. OCI whiteouts are converted to overlayfs whiteouts, or
kept where no overlay can use the layer. Source: OCI image specification, layer.md; kernel,
Documentation/filesystems/overlayfs.rst.
"""

import hashlib
import json
import os
import re
import resource
import stat
import sys
import tarfile
from collections.abc import Iterator
from posixpath import normpath
from posixpath import split as split_path
from tarfile import TarInfo
from typing import IO, Any, cast

from pybernetes.linux import capabilities, namespaces, ownership_records, users
from pybernetes.linux.capabilities import DAC_OVERRIDE, FOWNER, FSETID, MKNOD, SETFCAP, SYS_ADMIN
from pybernetes.linux.machine import is_gvisor
from pybernetes.linux.ownership_records import PREFIX, Ownership
from pybernetes.linux.removal import remove_tree

from ..layer_stack import OPAQUE_MARKER, WHITEOUT

CHUNK = 1 << 20
RESERVED = ".wh..wh."
XATTR = "SCHILY.xattr."
OVERLAY_XATTRS = ("trusted.overlay.", "user.overlay.")
"""Xattrs that overlayfs trusts; a layer must not set them."""
NESTED_WHITEOUTS_SINCE = (6, 8)
"""The Linux version that introduced xattr whiteouts."""
MEMORY_BYTES_MAX = 1 << 30
"""A memory limit, because tar headers may declare any size."""
KEPT_CAPABILITIES = (DAC_OVERRIDE, FOWNER, FSETID, MKNOD, SETFCAP)
LINKS_MAX = 40
IMPLIED = Ownership(0, 0, stat.S_IFDIR | 0o755)
DEVICES = {tarfile.CHRTYPE: stat.S_IFCHR, tarfile.BLKTYPE: stat.S_IFBLK}


class LayerError(Exception):
    """The layer cannot be unpacked; the message gives the reason."""


class Stream:
    """A forward-only stream that hashes the data it reads."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self._hash = hashlib.sha256()
        self.at = 0
        self.last = b""
        """The result of the latest read."""

    def read(self, size: int = CHUNK) -> bytes:
        """Read `size` bytes; fewer only at EOF."""
        data = self.last = self._file.read(size)
        self.at += len(data)
        self._hash.update(data)
        return data

    def readinto(self, buffer: bytearray) -> int:
        data = self.read(len(buffer))
        buffer[: len(data)] = data
        return len(data)

    def tell(self) -> int:
        return self.at

    def seek(self, offset: int) -> None:
        """Skip forward to an offset."""
        while self.at < offset and self.read(min(CHUNK, offset - self.at)):
            pass

    def digest(self) -> str:
        """Return the digest of the data read so far."""
        return f"sha256:{self._hash.hexdigest()}"


def decompress(compressed: IO[bytes], magic: bytes) -> Any:
    """Return a layer's tar stream, decompressing gzip or zstd as needed."""
    if magic.startswith(b"\x1f\x8b"):
        from isal import igzip

        return igzip.open(compressed, "rb")  # type: ignore[no-untyped-call]
    if magic.startswith(b"\x28\xb5\x2f\xfd") or magic[1:4] == b"\x2a\x4d\x18":
        if sys.version_info >= (3, 14):
            from compression import zstd
        else:
            from backports import zstd
        return zstd.open(compressed, "rb")
    return compressed


class Layer:
    """Extracts a layer's files into `top`, which is empty after a chroot."""

    def __init__(
        self, tar: tarfile.TarFile, stream: Stream, bytes_max: int, last_ids: users.Ids, top: str
    ) -> None:
        self.implied: set[str] = set()
        """Parent directories without a tar entry of their own."""
        self._tar = tar
        self._stream = stream
        self._bytes_left = bytes_max
        self._top = top
        self._parents: dict[str, str] = {}
        """The resolved path of each parent directory, by its name in the archive."""
        self._times: dict[str, float] = {}
        self._has_overlay = capabilities.has(SYS_ADMIN)
        self._is_root = self._has_overlay and last_ids.uid == users.ID_MAX
        """Whether this is the machine's root, not that of a user namespace or a container."""
        self._last_ids = last_ids
        self._records = False
        self._xattr = f"{'trusted' if self._is_root else 'user'}.overlay"
        self._opaque: set[str] = set()
        self._whiteouts: set[str] = set()

    def unpack(self, *, records: bool) -> None:
        """Extract all entries; with `records`, record their owners if the file system can."""
        self._records = records and ownership_records.write(self._top or "/", IMPLIED)
        for member in self._members():
            try:
                self._add(member)
            except (OSError, ValueError, OverflowError) as error:
                raise LayerError(f"{member.name}: {error}") from error
        # last, because creating entries changes a directory's mtime
        for path, time in self._times.items():
            os.utime(path, (time, time))

    def _members(self) -> Iterator[TarInfo]:
        """Yield the entries. As in Go's archive/tar, the last one's padding may be missing."""
        while (member := self._tar.next()) is not None:
            self._tar.members.clear()  # type: ignore[attr-defined]
            yield member
            self._stream.seek(self._tar.offset)
            if self._stream.at < self._tar.offset:
                if not member.sparse and self._stream.at < member.offset_data + member.size:
                    raise LayerError(f"{member.name}: the layer is truncated")
                return
        if any(self._stream.last):  # tarfile takes a bad header for the end of the archive
            raise LayerError("the layer is truncated or damaged: invalid tar header")

    def _add(self, member: TarInfo) -> None:
        path = normpath("/" + member.name.lstrip("/"))
        if path == "/":  # as in containerd; without root, mode 0555 would prevent its rename
            return
        parent, name = split_path(path)
        parent = self._directory(parent)
        if not name.startswith(WHITEOUT):
            self._make(member, f"{parent}/{name}")
        elif name == OPAQUE_MARKER:
            self._make_opaque(parent or "/")
        elif not name.startswith(RESERVED) and name[len(WHITEOUT) :] not in ("", ".", ".."):
            self._whiteout(f"{parent}/{name[len(WHITEOUT) :]}")

    def _directory(self, name: str) -> str:
        """Resolve a directory below the top. A missing one is implied, and created."""
        if name in self._parents:
            return self._parents[name]
        path, parts, links = self._top, name.split("/")[::-1], 0
        while parts:
            if (part := parts.pop()) == ".." and path != self._top:
                path = path.rpartition("/")[0]
            elif part in ("", ".", ".."):
                continue
            elif os.path.islink(child := f"{path}/{part}"):
                if (links := links + 1) > LINKS_MAX:
                    raise ValueError("too many levels of symbolic links")
                parts += (target := os.readlink(child)).split("/")[::-1]
                path = self._top if target.startswith("/") else path
            elif not os.path.lexists(path := child):
                os.mkdir(path, 0o755)  # a later entry or a lower layer may define it
                self.implied.add(path)
                if self._records:
                    ownership_records.write(path, IMPLIED)
        self._parents[name] = path
        return path

    def _whiteout(self, path: str) -> None:
        """Create a whiteout, which hides the path in lower layers."""
        try:
            os.mknod(path, stat.S_IFCHR, 0)
        except FileExistsError:
            if os.path.isdir(path) and not os.path.islink(path):
                self._make_opaque(path)
        except PermissionError:
            self._whiteout_with_xattr(path)

    def _whiteout_with_xattr(self, path: str) -> None:
        """Create an xattr whiteout, since overlayfs (a container's root) rejects the device."""
        parent, name = split_path(path)
        if not self._has_overlay:
            mark(f"{parent}/{WHITEOUT}{name}")
        elif tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) < NESTED_WHITEOUTS_SINCE:
            raise LayerError("images cannot be stored on overlayfs; put --data-dir on a volume")
        elif parent not in self._opaque:
            os.mknod(path)
            os.setxattr(path, f"{self._xattr}.whiteout", b"y")
            os.setxattr(parent, f"{self._xattr}.opaque", b"x")
            self._whiteouts.add(path)

    def _make_opaque(self, directory: str) -> None:
        """Mark a directory opaque, which hides its contents in lower layers."""
        try:
            os.setxattr(directory, f"{self._xattr}.opaque", b"y")
        except OSError:
            if self._has_overlay:
                raise
            mark(f"{directory}/{OPAQUE_MARKER}")
        self._opaque.add(directory)
        for path in [each for each in self._whiteouts if split_path(each)[0] == directory]:
            os.unlink(path)  # it would now be listed as a file
            self._whiteouts.remove(path)

    def _make(self, member: TarInfo, path: str) -> None:
        was_hidden = False
        if os.path.lexists(path):
            old = os.lstat(path)
            if member.isdir() and stat.S_ISDIR(old.st_mode):
                self.implied.discard(path)
                self._set_metadata(member, path)
                return
            was_hidden = path in self._whiteouts or (stat.S_ISCHR(old.st_mode) and not old.st_rdev)
            self._whiteouts.discard(path)
            self._parents.clear()  # one may lead through this path, which can become a symlink
            if stat.S_ISDIR(old.st_mode):
                remove_tree(path)
                self._times = {x: self._times[x] for x in filter(os.path.lexists, self._times)}
                self._opaque = set(filter(os.path.lexists, self._opaque))
                self._whiteouts = set(filter(os.path.lexists, self._whiteouts))
            else:
                os.unlink(path)
        if member.islnk():
            parent, name = split_path(normpath("/" + member.linkname.lstrip("/")))
            os.link(f"{self._directory(parent)}/{name}", path, follow_symlinks=False)
            return
        if member.isdir():
            os.mkdir(path, 0o700)
            if was_hidden:
                self._make_opaque(path)
        elif member.issym():
            os.symlink(member.linkname, path)
        elif member.isfifo():
            os.mkfifo(path)
        elif member.type in DEVICES:
            if not self._is_root:
                return  # only root can create devices, and a container gets its own
            os.mknod(path, DEVICES[member.type], os.makedev(member.devmajor, member.devminor))
        elif member.isreg():
            self._write(member, path)
        else:
            raise LayerError(f"{member.name}: entries of type {member.type!r} are not supported")
        self._set_metadata(member, path)

    def _write(self, member: TarInfo, path: str) -> None:
        self._bytes_left -= member.size
        if self._bytes_left < 0:
            raise LayerError(f"{member.name}: not enough disk space for the layer")
        file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        try:
            for data in self._content(member):
                while data:  # a nearly full disk may cause short writes
                    data = data[os.write(file, data) :]
        finally:
            os.close(file)

    def _content(self, member: TarInfo) -> Iterator[bytes]:
        """Yield a file's data in chunks."""
        if member.sparse is not None:
            content = self._tar.extractfile(member)
            while content and (data := content.read(CHUNK)):
                yield data
            return
        remaining = member.size
        while remaining:
            data = self._stream.read(min(CHUNK, remaining))
            if not data:
                raise LayerError(f"{member.name}: the layer is truncated")
            remaining -= len(data)
            yield data

    def _set_metadata(self, member: TarInfo, path: str) -> None:
        """Set owner, mode, xattrs and mtime, in that order: each step may reset the later ones."""
        if self._records:
            mode = stat.S_IFMT(os.lstat(path).st_mode) | member.mode & 0o7777
            ownership_records.write(path, Ownership(member.uid, member.gid, mode))
        else:
            self._set_owner_and_mode(member, path)
        reserved = (*OVERLAY_XATTRS, PREFIX) if self._records else OVERLAY_XATTRS
        for key, value in member.pax_headers.items():
            name = key.removeprefix(XATTR)
            if name != key and not name.startswith(reserved):
                name = PREFIX + name if self._records and name.startswith("security.") else name
                try:
                    data = value.encode("utf-8", "surrogateescape")
                    os.setxattr(path, name, data, follow_symlinks=False)
                except OSError:
                    if self._is_root and name == "security.capability":
                        raise  # other xattrs are specific to the build host
        if member.isdir():
            self._times[path] = member.mtime
        else:
            os.utime(path, (member.mtime, member.mtime), follow_symlinks=False)

    def _set_owner_and_mode(self, member: TarInfo, path: str) -> None:
        uid, gid = map(min, (member.uid, member.gid), self._last_ids)
        try:
            os.chown(path, uid, gid, follow_symlinks=False)
        except OSError:
            if self._is_root:
                raise  # in an unprivileged container, every file keeps the current owner
        if not member.issym():
            is_own = member.isdir() and not self._has_overlay  # no capability overrides its mode
            os.chmod(path, member.mode & 0o7777 | (stat.S_IRWXU if is_own else 0))


def mark(path: str) -> None:
    """Create an empty file."""
    os.close(os.open(path, os.O_CREAT | os.O_NOFOLLOW, 0o644))


def enter_root(directory: str) -> users.Ids:
    """Chroot into the directory; return the highest IDs that files can get. Raises OSError."""
    if os.geteuid() != 0:
        users.enter(0, 0)
    last_ids = users.last_ids()
    os.chroot(directory)
    return last_ids


def confine(directory: str) -> tuple[users.Ids, str]:
    """Drop what unpacking does not need.

    Return the highest IDs, which also serve all higher ones, and the directory's new path.
    """
    is_sandboxed = is_gvisor()  # its CAP_SYS_ADMIN is of no use
    if namespaces.succeeds(lambda: enter_root(directory)):  # a user namespace cannot be left
        last_ids, top = enter_root(directory), ""
    else:
        last_ids, top = users.last_ids(), os.path.realpath(directory)
    os.chdir("/")
    os.umask(0)
    resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))
    sys.meta_path.clear()  # an import would run the layer's code
    # Without overlays, containers have a single user, which must own every file.
    has_overlay = capabilities.has(SYS_ADMIN) and not is_sandboxed
    for_overlay = (SYS_ADMIN, capabilities.CHOWN) if has_overlay else ()
    capabilities.keep_now((*KEPT_CAPABILITIES, *for_overlay))
    return last_ids, top


def unpack(directory: str, bytes_max: int, *, records: bool) -> dict[str, Any]:
    """Unpack standard input."""
    source = open(0, "rb")  # noqa: SIM115 - until the process exits
    compressed = Stream(source)
    decompressed = decompress(file := cast(IO[bytes], compressed), source.peek(4)[:4])
    stream = compressed if decompressed is file else Stream(decompressed)
    last_ids, top = confine(directory)
    implied = set()
    try:
        file = cast(IO[bytes], stream)
        tar = tarfile.TarFile(fileobj=file, encoding="utf-8", errors="surrogateescape")
    except tarfile.ReadError:
        if stream.at:  # zero bytes are a valid empty layer
            raise
    else:
        layer = Layer(tar, stream, bytes_max, last_ids, top)
        layer.unpack(records=records)
        implied = {each.removeprefix(top) for each in layer.implied}
    while stream.read() or compressed.read():  # trailing data is part of the digest
        pass
    digests = {"digest": compressed.digest(), "diff_id": stream.digest()}
    return {**digests, "size": stream.at, "implied": sorted(implied)}


def main(directory: str, bytes_max: str, records: str) -> int:
    """Print the result or the error, and return the exit code."""
    try:
        output, code = json.dumps(unpack(directory, int(bytes_max), records=bool(records))), 0
    except LayerError as error:
        output, code = str(error), 1
    except Exception as error:
        output, code = f"damaged: {str(error) or type(error).__name__}", 1
    os.write(1, output.encode(errors="replace"))
    return code
