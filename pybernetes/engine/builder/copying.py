"""Makes the layer of COPY, ADD or WORKDIR as a tar stream, and hashes it for the cache.

The layer leaves out the directories that exist already; the store gives them their owners and
modes. Source: Dockerfile reference; the behaviour of BuildKit.
"""

import bz2
import hashlib
import io
import lzma
import os
import posixpath
import stat
import sys
import tarfile
import time
import zlib
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, suppress
from itertools import takewhile
from tarfile import TarInfo
from typing import IO, cast

from isal.isal_zlib import error as IsalError

from pybernetes.linux import ownership_records
from pybernetes.linux.xattrs import xattr_names

from ..host import tree_stream
from ..host.owner_keeping import OwnerKeeping
from ..images.layers import Pieces
from ..images.pack import TYPES
from ..images.unpack import CHUNK, OVERLAY_XATTRS, XATTR, decompress
from ..layer_stack import WHITEOUT
from .core.patterns import IgnoreRules, clean_path, has_wildcard
from .core.permissions import apply_chmod, parse_id
from .core.steps import Copy
from .files import File, Tree, resolve

if sys.version_info >= (3, 14):
    from compression.zstd import ZstdError
else:
    from backports.zstd import ZstdError

Member = tuple[TarInfo, IO[bytes] | None]
"""An entry, and the content of a regular file, which is open until the next entry is taken."""
DIRECTORY = File((), True)
KINDS = ("file", "directory")
CAPABILITY = "security.capability"
ISAL_ERROR = cast("type[Exception]", IsalError)  # its stub declares an instance
DAMAGE = (tarfile.TarError, EOFError, lzma.LZMAError, zlib.error, ISAL_ERROR, ZstdError)


class Copier:
    """One pass over the files of a step. Raises ValueError and OSError."""

    def __init__(
        self,
        step: Copy,
        source: Tree,
        image: Tree,
        downloads: Mapping[str, str] = {},
        whole: str = "",
    ) -> None:
        """`downloads` has the file of each URL. `whole` is a path that becomes the destination."""
        self._whole = whole
        self._step, self._source, self._image, self._downloads = step, source, image, downloads
        self._owner = _owner(step, image)
        self._groups: dict[str, int | None] = {}
        """For each directory of this layer, the group that its setgid bit passes on."""
        self._new: dict[str, File] = {}
        """The directories and symlinks of this layer."""
        self._hash = hashlib.sha256()

    @property
    def digest(self) -> str:
        """After `tar`, a hash of all that it has yielded but the modification times."""
        return self._hash.hexdigest()

    def tar(self, *, has_headers: bool = True) -> Pieces:
        """Yield the layer; without headers, only to compute `digest`."""
        for info, content in self._members():
            if posixpath.basename(info.name).startswith(WHITEOUT):
                raise ValueError(f"{info.name}: in an image, no name can start with {WHITEOUT}")
            fields = (info.name, info.type, info.mode, info.uid, info.gid, info.size, info.linkname)
            self._hash.update(
                ascii((fields, info.devmajor, info.devminor, info.pax_headers)).encode()
            )
            if has_headers:
                yield info.tobuf(tarfile.PAX_FORMAT, "utf-8", "surrogateescape")
            remaining = info.size
            while content and remaining:
                if not (data := content.read(min(CHUNK, remaining))):
                    raise ValueError(f"the source of {info.name} has changed while it was read")
                self._hash.update(data)
                remaining -= len(data)
                yield data
            yield bytes(-info.size % tarfile.BLOCKSIZE)
        yield bytes(2 * tarfile.BLOCKSIZE)

    def _members(self) -> Iterator[Member]:
        step = self._step
        if not (step.sources or step.urls):
            yield from self._parents()
        if self._whole:
            path = self._source.require(clean_path(self._whole))[0]
            yield from self._walk(self._source, path, step.destination, {})
        for text in step.sources:
            fixed = takewhile(lambda name: not has_wildcard(name), text.split("/"))
            self._source.require(clean_path("/".join(fixed)))
            if step.keeps_parents:
                yield from self._with_parents(text)
            for path in () if step.keeps_parents else self._source.matching(text):
                yield from self._one(path)
        for url, host in self._downloads.items():
            name = posixpath.basename(url.partition("#")[0].partition("?")[0].partition("://")[2])
            with open(host, "rb") as file:
                if step.unpacks_urls and _is_archive(file):
                    yield from self._unpacked(file, name)
                else:
                    yield from self._generated(name or "download", file, 0o600, mtime=0)
        for name, text in step.texts:
            yield from self._generated(name, io.BytesIO(os.fsencode(text)), 0o644)

    def _one(self, path: str) -> Iterator[Member]:
        resolved, file = self._source.require(path)
        name, rules = posixpath.basename(path), IgnoreRules(self._step.excludes)
        if file.is_directory:
            yield from self._contents(self._source.without(rules, resolved), resolved)
        else:
            if self._step.unpacks_sources and stat.S_ISREG(os.lstat(file.hosts[0]).st_mode):
                with _opened(file) as content:
                    if _is_archive(content):
                        yield from self._unpacked(content, name)
                        return
            yield from self._parents()
            yield from self._walk(self._source, resolved, self._target(name), {})

    def _with_parents(self, text: str) -> Iterator[Member]:
        top, _, pattern = text.partition("/./") if "/./" in text else ("", "", text)
        for path in self._source.matching(top):
            included = ["**", f"!{clean_path(pattern)}"] if clean_path(pattern) else []
            resolved = self._source.require(path)[0]
            tree = self._source.without(IgnoreRules([*included, *self._step.excludes]), resolved)
            yield from self._contents(tree, resolved)

    def _contents(self, tree: Tree, path: str) -> Iterator[Member]:
        """Yield what is in a directory. The destination keeps its own owner and mode."""
        yield from self._directories(self._step.destination, self._step.mode)
        top, linked = resolve(self._step.destination, self._get), dict[object, str]()
        for name in sorted(tree.children(path)):
            yield from self._walk(tree, f"{path}/{name}", f"{top}/{name}", linked)

    def _walk(self, tree: Tree, path: str, to: str, linked: dict[object, str]) -> Iterator[Member]:
        if path.count("/") > tree_stream.DEPTH_MAX:
            raise ValueError(f"directories are nested more than {tree_stream.DEPTH_MAX} deep")
        file = tree.get(path)
        assert file is not None
        if stat.S_ISSOCK((found := os.lstat(file.hosts[0])).st_mode):
            return
        if (old := self._get(to)) and old.is_directory != file.is_directory:
            new, there = ("symlink" if x.target else KINDS[x.is_directory] for x in (file, old))
            raise ValueError(f"{path[1:]} is a {new}, but {to} is a {there} in the image")
        info = _header(file.hosts[0], found, owners=tree.owners)
        self._placed(info, to, file.target, self._step.mode)
        is_linked = info.isreg() and found.st_nlink > 1
        if is_linked and (first := linked.setdefault((found.st_dev, found.st_ino), to)) != to:
            info.type, info.linkname, info.size = tarfile.LNKTYPE, first, 0
        with ExitStack() as stack:
            yield info, stack.enter_context(_opened(file)) if info.size else None
        for name in sorted(tree.children(path)) if file.is_directory else ():
            yield from self._walk(tree, f"{path}/{name}", f"{to}/{name}", linked)

    def _unpacked(self, file: IO[bytes], name: str) -> Iterator[Member]:
        yield from self._directories(top := self._step.destination)

        def inside(path: str) -> str:
            """Resolve the directories of a member's path, with the destination as the root."""
            parent, _, last = clean_path(path).rpartition("/")
            return f"{root}{resolve(parent, lambda each: self._get(root + each))}/{last}"

        root = resolve(top, self._get)
        try:
            with _archive(file) as tar:
                while (member := tar.next()) is not None:
                    tar.members.clear()  # type: ignore[attr-defined]
                    if not clean_path(member.name):
                        continue
                    info, to = _member_header(member), inside(member.name)
                    yield from self._directories(to.rpartition("/")[0], is_implied=True)
                    self._placed(info, to, member.linkname * member.issym())
                    if member.islnk():
                        info.linkname = inside(member.linkname)
                    yield info, tar.extractfile(member) if info.size else None
        except DAMAGE as error:
            raise ValueError(f"the archive {name} is damaged: {error}") from error

    def _generated(
        self, name: str, content: IO[bytes], mode: int, mtime: int | None = None
    ) -> Iterator[Member]:
        yield from self._parents()
        info = _new_header(tarfile.REGTYPE, mode)
        info.mtime = info.mtime if mtime is None else mtime
        info.size = content.seek(0, os.SEEK_END)
        content.seek(0)
        yield self._placed(info, self._target(name), mode=self._step.mode), content

    def _parents(self) -> Iterator[Member]:
        """Yield the missing directories up to the destination's last slash."""
        return self._directories(self._step.destination.rpartition("/")[0], self._step.mode)

    def _directories(
        self, path: str, mode: str = "", *, is_implied: bool = False
    ) -> Iterator[Member]:
        """Yield a directory and those above it, if they are missing.

        Only an octal mode applies, and --chown does not if an archive only implies them.
        """
        at, permissions = "", int(mode, 8) & 0o777 if mode.isdigit() else 0o755
        for name in resolve(path, self._get).split("/")[1:]:
            if (old := self._get(at := f"{at}/{name}")) is None:
                info = _new_header(tarfile.DIRTYPE, permissions)
                if (group := self._inherited_group(at.rpartition("/")[0])) is not None:
                    info.gid, info.mode = group, info.mode | stat.S_ISGID * (not is_implied)
                yield self._placed(info, at, owner=(0, info.gid) if is_implied else None), None
            elif not old.is_directory:
                raise ValueError(f"{at} is not a directory")

    def _inherited_group(self, path: str) -> int | None:
        if path and path not in self._groups and (file := self._get(path)):
            return _passed_on(
                _header(file.hosts[0], os.lstat(file.hosts[0]), owners=self._image.owners)
            )
        return self._groups.get(path)

    def _target(self, name: str) -> str:
        """Return where a single file goes."""
        old = self._get(path := resolve(self._step.destination, self._get))
        to = f"{path}{clean_path(name)}" if old and old.is_directory else path
        if (old := self._get(to)) and old.is_directory:
            raise ValueError(f"{name} is a file, but {to} is a directory in the image")
        return to

    def _placed(
        self,
        info: TarInfo,
        path: str,
        target: str = "",
        mode: str = "",
        owner: tuple[int, int] | None = None,
    ) -> TarInfo:
        """Give an entry its path, a mode as for chmod(1), and by default the step's owner."""
        info.name, info.linkname = path, target
        info.uid, info.gid = owner or self._owner or (info.uid, info.gid)
        if not target:
            info.mode = apply_chmod(info.mode | stat.S_IFDIR * info.isdir(), mode)
        if info.isdir():
            self._groups[path] = _passed_on(info)
        if info.isdir() or target or self._get(path):
            self._new[path] = File((), info.isdir(), target)
        return info

    def _get(self, path: str) -> File | None:
        """Look up a path of the result so far. With --link, it starts from nothing."""
        is_hidden = self._step.is_linked and path
        return self._new.get(path) or (None if is_hidden else self._image.get(path))


def _passed_on(directory: TarInfo) -> int | None:
    return directory.gid if directory.mode & stat.S_ISGID else None


def _owner(step: Copy, image: Tree) -> tuple[int, int] | None:
    """Parse --chown. A user's name implies its group, and a UID the same GID.

    For WORKDIR, a user that the Dockerfile adds later means root. Differs: BuildKit also takes a
    misspelt name in --chown for root.
    """
    if not step.owner:
        return None

    def row(name: str, path: str) -> list[str]:
        if name.isdigit():
            return [name] * 4
        if step.is_linked:
            raise ValueError(f"with --link, --chown needs an ID instead of {name}")
        rows = [each for each in image.table(path) if each[0] == name]
        if not rows and (step.sources or step.urls or step.texts):
            raise ValueError(f"{name} is not in the image's {path}")
        return rows[0] if rows else ["0"] * 4

    user, _, group = step.owner.partition(":")
    uid, gid = row(user or "0", "/etc/passwd")[2:4]
    return parse_id(uid), parse_id(row(group, "/etc/group")[2] if group else gid)


def _header(host: str, found: os.stat_result, *, owners: OwnerKeeping | None) -> TarInfo:
    info, mode = TarInfo(), found.st_mode
    is_recorded = owners and owners.are_recorded
    if is_recorded and (record := ownership_records.read(host, mode)):
        info.uid, info.gid, mode = record
    elif owners and not is_recorded:
        info.uid, info.gid = found.st_uid, found.st_gid
    info.type, info.mode, info.mtime = TYPES[stat.S_IFMT(mode)], mode & 0o7777, int(found.st_mtime)
    info.size = found.st_size * info.isreg()
    info.devmajor, info.devminor = os.major(found.st_rdev), os.minor(found.st_rdev)
    for stored in sorted(xattr_names(host)) if ownership_records.can_have_record(mode) else ():
        name = stored.removeprefix(ownership_records.PREFIX) if is_recorded else stored
        is_ours = name.startswith((*OVERLAY_XATTRS, ownership_records.PREFIX))
        if name == CAPABILITY or (name.startswith("user.") and not is_ours):
            value = os.getxattr(host, stored).decode(errors="surrogateescape")
            info.pax_headers = {**info.pax_headers, XATTR + name: value}
    return info


def _new_header(type: bytes, mode: int) -> TarInfo:
    info = TarInfo()
    info.type, info.mode, info.mtime = type, mode, time.time_ns() // 10**9
    return info


def _member_header(member: TarInfo) -> TarInfo:
    info = _new_header(tarfile.REGTYPE if member.isreg() else member.type, member.mode & 0o7777)
    info.uid, info.gid, info.mtime = member.uid, member.gid, int(member.mtime)
    info.size = member.size * member.isreg()
    info.devmajor, info.devminor = member.devmajor, member.devminor
    info.pax_headers = {k: v for k, v in member.pax_headers.items() if k.startswith(XATTR)}
    return info


def _opened(file: File) -> IO[bytes]:
    """Open a regular file, but not a symlink or a FIFO that has replaced it since it was listed."""
    return open(os.open(file.hosts[0], os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb")


def _archive(file: IO[bytes]) -> tarfile.TarFile:
    file.seek(0)
    magic = file.read(6)
    file.seek(0)
    if magic.startswith((b"BZh", b"\xfd7zXZ\0")):
        stream = (bz2 if magic.startswith(b"BZh") else lzma).open(file)
    else:
        stream = decompress(file, magic)
    return tarfile.open(fileobj=stream, mode="r|", encoding="utf-8", errors="surrogateescape")


def _is_archive(file: IO[bytes]) -> bool:
    with suppress(*DAMAGE, OSError), _archive(file) as tar:  # OSError: it only looks compressed
        return tar.next() is not None
    return False
