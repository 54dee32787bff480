"""Unpacks one image layer in a separate process that can see only that layer.

Started by file path with a bare interpreter: `unpack DIRECTORY BYTES_MAX PACKAGES...`. Reads a tar
archive, possibly compressed, from standard input. On success, prints JSON with the compressed and
uncompressed digests, the size, and the implicit parent directories. Otherwise prints the error and
exits with 1.

Paths in a layer may escape through `..` and symlinks, so it resolves them inside the directory, and
also chroots there if the host allows that. OCI whiteouts are converted to overlayfs whiteouts, or
kept where no overlay can use the layer. Source: OCI image specification, layer.md; kernel,
Documentation/filesystems/overlayfs.rst.
"""

import ctypes
import hashlib
import json
import os
import re
import resource
import stat
import sys
import tarfile
from posixpath import normpath
from posixpath import split as split_path
from shutil import rmtree

CHUNK = 1 << 20
WHITEOUT, OPAQUE, RESERVED = ".wh.", ".wh..wh..opq", ".wh..wh."
XATTR = "SCHILY.xattr."
OVERLAY_XATTRS = ("trusted.overlay.", "user.overlay.")
"""Xattrs that overlayfs trusts; a layer must not set them."""
NESTED_WHITEOUTS_SINCE = (6, 8)
"""The Linux version that introduced xattr whiteouts."""
MEMORY_BYTES_MAX = 1 << 30
"""A memory limit, because tar headers may declare any size."""
CLONE_NEWUSER, CLONE_NEWNS = 0x10000000, 0x00020000
CAP_CHOWN, CAP_SYS_ADMIN = 1 << 0, 1 << 21
KEPT_CAPABILITIES = CAP_CHOWN | 1 << 1 | 1 << 3 | 1 << 4 | CAP_SYS_ADMIN | 1 << 27 | 1 << 31
"""CHOWN, DAC_OVERRIDE, FOWNER, FSETID, SYS_ADMIN (for trusted xattrs), MKNOD and SETFCAP."""
LINKS_MAX = 40
CAPABILITY_VERSION = 0x20080522
DEVICES = {tarfile.CHRTYPE: stat.S_IFCHR, tarfile.BLKTYPE: stat.S_IFBLK}

libc = ctypes.CDLL(None, use_errno=True)


class LayerError(Exception):
    """The layer cannot be unpacked; the message gives the reason."""


class Stream:
    """A forward-only stream that hashes the data it reads."""

    def __init__(self, file):
        self._file = file
        self._hash = hashlib.sha256()
        self.at = 0
        self.last = b""
        """The result of the latest read."""

    def read(self, size=CHUNK):
        """Read `size` bytes; fewer only at EOF."""
        data = self.last = self._file.read(size)
        self.at += len(data)
        self._hash.update(data)
        return data

    def readinto(self, buffer):
        data = self.read(len(buffer))
        buffer[: len(data)] = data
        return len(data)

    def tell(self):
        return self.at

    def seek(self, offset):
        """Skip forward to an offset."""
        while self.at < offset and self.read(min(CHUNK, offset - self.at)):
            pass

    def digest(self):
        """Return the digest of the data read so far."""
        return f"sha256:{self._hash.hexdigest()}"


def decompress(compressed, magic: bytes):
    """Return a layer's tar stream, decompressing gzip or zstd as needed."""
    if magic.startswith(b"\x1f\x8b"):
        from isal import igzip

        return igzip.open(compressed, "rb")
    if magic.startswith(b"\x28\xb5\x2f\xfd") or magic[1:4] == b"\x2a\x4d\x18":
        if sys.version_info >= (3, 14):
            from compression import zstd
        else:
            from backports import zstd
        return zstd.open(compressed, "rb")
    return compressed


class Layer:
    """Extracts a layer's files into `top`, which is empty after a chroot."""

    def __init__(self, tar, stream, bytes_max, last_ids, top, *, is_root):
        self.implied = set()
        """Parent directories without a tar entry of their own."""
        self._tar = tar
        self._stream = stream
        self._bytes_left = bytes_max
        self._top = top
        self._parents = {}
        """The resolved path of each parent directory, by its name in the archive."""
        self._times = {}
        self._has_overlay = bool(capabilities() & CAP_SYS_ADMIN)
        self._is_root = is_root and self._has_overlay
        self._last_ids = last_ids
        self._xattr = f"{'trusted' if self._is_root else 'user'}.overlay"
        self._opaque = set()
        self._whiteouts = set()

    def unpack(self):
        """Extract all entries."""
        for member in self._members():
            try:
                self._add(member)
            except (OSError, ValueError, OverflowError) as error:
                raise LayerError(f"{member.name}: {error}") from error
        # last, because creating entries changes a directory's mtime
        for path, time in self._times.items():
            os.utime(path, (time, time))

    def _members(self):
        """Yield the entries. As in Go's archive/tar, the last one's padding may be missing."""
        while (member := self._tar.next()) is not None:
            self._tar.members.clear()
            yield member
            self._stream.seek(self._tar.offset)
            if self._stream.at < self._tar.offset:
                if not member.sparse and self._stream.at < member.offset_data + member.size:
                    raise LayerError(f"{member.name}: the layer is truncated")
                return
        if any(self._stream.last):  # tarfile takes a bad header for the end of the archive
            raise LayerError("the layer is truncated or damaged: invalid tar header")

    def _add(self, member):
        path = normpath("/" + member.name.lstrip("/"))
        if path == "/":  # as in containerd; without root, mode 0555 would prevent its rename
            return
        parent, name = split_path(path)
        parent = self._directory(parent)
        if not name.startswith(WHITEOUT):
            self._make(member, f"{parent}/{name}")
        elif name == OPAQUE:
            self._make_opaque(parent or "/")
        elif not name.startswith(RESERVED) and name[len(WHITEOUT) :] not in ("", ".", ".."):
            self._whiteout(f"{parent}/{name[len(WHITEOUT) :]}")

    def _directory(self, name):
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
        self._parents[name] = path
        return path

    def _whiteout(self, path):
        """Create a whiteout, which hides the path in lower layers."""
        try:
            os.mknod(path, stat.S_IFCHR, 0)
        except FileExistsError:
            if os.path.isdir(path) and not os.path.islink(path):
                self._make_opaque(path)
        except PermissionError:
            self._whiteout_with_xattr(path)

    def _whiteout_with_xattr(self, path):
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

    def _make_opaque(self, directory):
        """Mark a directory opaque, which hides its contents in lower layers."""
        try:
            os.setxattr(directory, f"{self._xattr}.opaque", b"y")
        except OSError:
            if self._has_overlay:
                raise
            mark(f"{directory}/{OPAQUE}")
        self._opaque.add(directory)
        for path in [each for each in self._whiteouts if split_path(each)[0] == directory]:
            os.unlink(path)  # it would now be listed as a file
            self._whiteouts.remove(path)

    def _make(self, member, path):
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
                rmtree(path)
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

    def _write(self, member, path):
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

    def _content(self, member):
        """Yield a file's data in chunks."""
        if member.sparse is not None:
            content = self._tar.extractfile(member)
            while data := content.read(CHUNK):
                yield data
            return
        remaining = member.size
        while remaining:
            data = self._stream.read(min(CHUNK, remaining))
            if not data:
                raise LayerError(f"{member.name}: the layer is truncated")
            remaining -= len(data)
            yield data

    def _set_metadata(self, member, path):
        """Set owner, mode, xattrs and mtime, in that order: each step may reset the later ones."""
        is_link = member.issym()
        uid, gid = map(min, (member.uid, member.gid), self._last_ids)
        try:
            os.chown(path, uid, gid, follow_symlinks=False)
        except OSError:
            if self._is_root:
                raise  # in an unprivileged container, every file keeps the current owner
        if not is_link:
            is_own = member.isdir() and not self._has_overlay  # no capability overrides its mode
            os.chmod(path, member.mode & 0o7777 | stat.S_IRWXU * is_own)
        for key, value in member.pax_headers.items():
            name = key.removeprefix(XATTR)
            if name != key and not name.startswith(OVERLAY_XATTRS):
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


def mark(path):
    """Create an empty file."""
    os.close(os.open(path, os.O_CREAT | os.O_NOFOLLOW, 0o644))


def is_machine_root():
    """Return whether this is real root, not root in a user namespace or restricted container."""
    with open("/proc/self/uid_map") as file:
        is_root = os.geteuid() == 0 and file.read().split()[2] == "4294967295"
    return is_root and bool(capabilities() & CAP_SYS_ADMIN)


def last_id(name):
    """Return the highest ID of a map. In a rootless cluster it also serves all higher IDs."""
    with open(f"/proc/self/{name}") as file:
        return max(int(first) + int(count) for first, _, count in map(str.split, file)) - 1


def capabilities():
    """Return the low 32 bits of the effective capability set."""
    data = (ctypes.c_uint32 * 6)()
    libc.capget((ctypes.c_uint32 * 2)(CAPABILITY_VERSION, 0), data)
    return data[0]


def enter_user_namespace():
    """Become root of a new user namespace. Raises OSError."""
    uid, gid = os.geteuid(), os.getegid()
    if libc.unshare(CLONE_NEWUSER | CLONE_NEWNS):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    for name, text in (("setgroups", "deny"), ("uid_map", f"0 {uid} 1"), ("gid_map", f"0 {gid} 1")):
        with open(f"/proc/self/{name}", "w") as file:
            file.write(text)


def enter_root(directory):
    """Chroot into the directory. Raises OSError."""
    if os.geteuid() != 0:
        enter_user_namespace()
    os.chroot(directory)


def can_enter_root(directory):
    """Try `enter_root` in a child, because a user namespace that is useless cannot be left."""
    if (child := os.fork()) == 0:
        try:
            enter_root(directory)
            os._exit(0)
        finally:
            os._exit(1)
    return os.waitpid(child, 0)[1] == 0


def confine(directory):
    """Drop what unpacking does not need; return the directory's path, empty after a chroot."""
    dropped = CAP_SYS_ADMIN * os.path.exists("/proc/sentry-meminfo")  # gVisor's is of no use
    top = "" if can_enter_root(directory) else os.path.realpath(directory)
    if not top:
        enter_root(directory)
    os.chdir("/")
    os.umask(0)
    resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))
    sys.meta_path.clear()  # an import would run the layer's code
    header = (ctypes.c_uint32 * 2)(CAPABILITY_VERSION, 0)
    retained = KEPT_CAPABILITIES & capabilities() & ~dropped
    # containers then have a single user, which must own every file
    if not retained & CAP_SYS_ADMIN:
        retained &= ~CAP_CHOWN
    if libc.capset(header, (ctypes.c_uint32 * 6)(retained, retained, 0, 0, 0, 0)):
        raise LayerError(f"capset: {os.strerror(ctypes.get_errno())}")
    return top


def main(directory, bytes_max, *packages):
    """Unpack standard input."""
    sys.path += packages
    source = sys.stdin.buffer
    compressed = Stream(source)
    decompressed = decompress(compressed, source.peek(4)[:4])
    stream = compressed if decompressed is compressed else Stream(decompressed)
    is_root, last_ids = is_machine_root(), (last_id("uid_map"), last_id("gid_map"))
    top = confine(directory)
    implied = set()
    try:
        tar = tarfile.TarFile(fileobj=stream, encoding="utf-8", errors="surrogateescape")
    except tarfile.ReadError:
        if stream.at:  # zero bytes are a valid empty layer
            raise
    else:
        layer = Layer(tar, stream, int(bytes_max), last_ids, top, is_root=is_root)
        layer.unpack()
        implied = {each.removeprefix(top) for each in layer.implied}
    while stream.read() or compressed.read():  # trailing data is part of the digest
        pass
    return {
        "digest": compressed.digest(),
        "size": compressed.at,
        "diff_id": stream.digest(),
        "implied": sorted(implied),
    }


def run(arguments):
    """Print the result or the error, and return the exit code."""
    try:
        output, code = json.dumps(main(*arguments)), 0
    except LayerError as error:
        output, code = str(error), 1
    except Exception as error:
        output, code = f"damaged: {error or type(error).__name__}", 1
    os.write(1, output.encode(errors="replace"))
    return code


if __name__ == "__main__":
    sys.exit(run(sys.argv[1:]))
