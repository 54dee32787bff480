"""Creates the files of a layer from its tar members. It runs in the process of `unpack.py`.

It also creates and reports the `implied_directories`.

A member's path may try to escape through `..` or through a symlink that an earlier member has
created. So its directories are resolved inside the layer, and its last name is never followed. A
later member replaces an earlier one of the same path. Source: OCI image specification, layer.md.
"""

import os
import posixpath
import stat
import tarfile
from tarfile import TarInfo

from pybernetes.linux import capabilities, ownership_records, users
from pybernetes.linux.ownership_records import PERMISSION_BITS, Ownership
from pybernetes.linux.removal import remove_tree
from pybernetes.linux.xattrs import CAPABILITY, OVERLAY_XATTRS

from ..layer_stack import OPAQUE_MARKER, WHITEOUT
from .layer_reader import LayerError, LayerReader
from .symlinks import resolve_in_root
from .tar_format import ENCODING, ENCODING_ERRORS, PAX_XATTR
from .whiteouts import Whiteouts

AUFS_METADATA_PREFIX = ".wh..wh."
"""The prefix of files that old layers have from AUFS, and that hide nothing."""
IMPLIED_OWNERSHIP = Ownership(uid=0, gid=0, mode=stat.S_IFDIR | 0o755)
DEVICE_TYPES = {tarfile.CHRTYPE: stat.S_IFCHR, tarfile.BLKTYPE: stat.S_IFBLK}


class Extractor:
    """Extracts one layer into an empty directory."""

    def __init__(
        self, reader: LayerReader, *, root: str, last_ids: users.Ids, bytes_max: int
    ) -> None:
        """Prepare to extract into the directory `root`; "" if the process is chrooted there.

        `last_ids` are the highest UID and GID available; a file with a higher one gets these
        instead.
        """
        self._reader = reader
        self._root = root
        self._last_ids = last_ids
        self._bytes_left = bytes_max
        self._is_for_overlay = capabilities.has(capabilities.SYS_ADMIN)
        """Whether the layer is meant for overlayfs, which takes CAP_SYS_ADMIN to mount."""
        self._is_machine_root = self._is_for_overlay and last_ids.uid == users.ID_MAX
        """Whether we are the host's real root, not that of a user namespace or a container."""
        self._records_owners = False
        self._whiteouts = Whiteouts(
            is_for_overlay=self._is_for_overlay, is_machine_root=self._is_machine_root
        )
        self._resolved_directories: dict[str, str] = {}
        """A cache of `_ensure_directory`."""
        self._directory_mtimes: dict[str, float] = {}
        self._implied_directories: set[str] = set()

    def extract(self, *, records_owners: bool) -> list[str]:
        """Extract all members, and return the implied directories. Raises LayerError."""
        if records_owners:
            # Try it on the root, since not every file system can store records.
            self._records_owners = ownership_records.write(self._root or "/", IMPLIED_OWNERSHIP)
        for member in self._reader.members():
            try:
                self._extract_member(member)
            except (OSError, ValueError, OverflowError) as error:
                raise LayerError(f"{member.name}: {error}") from error
        # Last, because creating a file changes the mtime of its directory.
        for path, mtime in self._directory_mtimes.items():
            os.utime(path, (mtime, mtime))
        return sorted(path.removeprefix(self._root) for path in self._implied_directories)

    def _extract_member(self, member: TarInfo) -> None:
        directory, name = self._ensure_parent(member.name)
        if not name:
            # As in containerd, a member for the layer's top directory is skipped. If it set the
            # mode 0555, only the root user could rename that directory afterwards.
            return
        if name == OPAQUE_MARKER:
            self._whiteouts.make_opaque(directory or "/")
        elif name.startswith(WHITEOUT):
            hidden_name = name.removeprefix(WHITEOUT)
            if not name.startswith(AUFS_METADATA_PREFIX) and hidden_name not in ("", ".", ".."):
                self._whiteouts.hide(f"{directory}/{hidden_name}")
        elif os.path.lexists(f"{directory}/{name}"):
            self._replace(member, f"{directory}/{name}")
        else:
            self._create(member, f"{directory}/{name}")

    # --- paths --------------------------------------------------------------------------------

    def _ensure_parent(self, archive_path: str) -> tuple[str, str]:
        """Create a path's missing parents. Return its resolved directory and its last name."""
        directory, name = posixpath.split(posixpath.normpath("/" + archive_path.lstrip("/")))
        return self._ensure_directory(directory), name

    def _ensure_directory(self, archive_path: str) -> str:
        if archive_path not in self._resolved_directories:
            resolved = resolve_in_root(archive_path, self._read_link_or_imply_directory)
            self._resolved_directories[archive_path] = self._root + resolved
        return self._resolved_directories[archive_path]

    def _read_link_or_imply_directory(self, layer_path: str) -> str:
        """Return the target if a path is a symlink, or else "". Create a missing directory."""
        path = self._root + layer_path
        if os.path.islink(path):
            return os.readlink(path)
        if not os.path.lexists(path):
            # A later member or a lower layer may still define its owner and mode.
            os.mkdir(path, stat.S_IMODE(IMPLIED_OWNERSHIP.mode))
            self._implied_directories.add(path)
            if self._records_owners:
                ownership_records.write(path, IMPLIED_OWNERSHIP)
        return ""

    # --- files --------------------------------------------------------------------------------

    def _replace(self, member: TarInfo, path: str) -> None:
        """Extract a member whose path exists. A directory keeps its files if it stays one."""
        existing = os.lstat(path)
        if member.isdir() and stat.S_ISDIR(existing.st_mode):
            self._implied_directories.discard(path)
            self._set_metadata(member, path)
            return
        was_whiteout = self._whiteouts.is_whiteout(path, existing)
        self._resolved_directories.clear()  # some may lead through this path
        if stat.S_ISDIR(existing.st_mode):
            self._remove_directory(path)
        else:
            os.unlink(path)
            self._whiteouts.forget_file(path)
        self._create(member, path, replaces_whiteout=was_whiteout)

    def _remove_directory(self, directory: str) -> None:
        remove_tree(directory)
        self._whiteouts.forget_missing()
        self._directory_mtimes = {
            path: mtime for path, mtime in self._directory_mtimes.items() if os.path.lexists(path)
        }

    def _create(self, member: TarInfo, path: str, *, replaces_whiteout: bool = False) -> None:
        if member.islnk():
            directory, name = self._ensure_parent(member.linkname)
            os.link(f"{directory}/{name}", path, follow_symlinks=False)
            return  # a hard link shares the metadata
        if member.isdir():
            os.mkdir(path, stat.S_IRWXU)
            if replaces_whiteout:  # or the lower layers' files would appear again
                self._whiteouts.make_opaque(path)
        elif member.issym():
            os.symlink(member.linkname, path)
        elif member.isfifo():
            os.mkfifo(path)
        elif member.type in DEVICE_TYPES:
            if not self._is_machine_root:
                return  # only root can create devices, and a container gets its own
            os.mknod(path, DEVICE_TYPES[member.type], os.makedev(member.devmajor, member.devminor))
        elif member.isreg():
            self._write_file(member, path)
        else:
            raise LayerError(f"{member.name}: entries of type {member.type!r} are not supported")
        self._set_metadata(member, path)

    def _write_file(self, member: TarInfo, path: str) -> None:
        self._bytes_left -= member.size
        if self._bytes_left < 0:
            raise LayerError(f"{member.name}: not enough disk space for the layer")
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        try:
            for data in self._reader.content(member):
                while data:  # a nearly full disk may cause short writes
                    written = os.write(descriptor, data)
                    data = data[written:]
        finally:
            os.close(descriptor)

    # --- metadata -----------------------------------------------------------------------------

    def _set_metadata(self, member: TarInfo, path: str) -> None:
        """Set owner, mode, xattrs and mtime.

        The order matters: chown clears setuid bits, for one.
        """
        if self._records_owners:
            mode = stat.S_IFMT(os.lstat(path).st_mode) | (member.mode & PERMISSION_BITS)
            ownership_records.write(path, Ownership(member.uid, member.gid, mode))
        else:
            self._set_owner(member, path)
            self._set_mode(member, path)
        for key, value in member.pax_headers.items():
            if key.startswith(PAX_XATTR):
                self._set_xattr(path, key.removeprefix(PAX_XATTR), value)
        if member.isdir():
            self._directory_mtimes[path] = member.mtime
        else:
            os.utime(path, (member.mtime, member.mtime), follow_symlinks=False)

    def _set_owner(self, member: TarInfo, path: str) -> None:
        uid = min(member.uid, self._last_ids.uid)
        gid = min(member.gid, self._last_ids.gid)
        try:
            os.chown(path, uid, gid, follow_symlinks=False)
        except OSError:
            # In an unprivileged container, every file keeps the current owner.
            if self._is_machine_root:
                raise

    def _set_mode(self, member: TarInfo, path: str) -> None:
        if member.issym():
            return
        mode = member.mode & PERMISSION_BITS
        if member.isdir() and not self._is_for_overlay:
            mode |= stat.S_IRWXU  # this user has no capability that would override the mode
        os.chmod(path, mode)

    def _set_xattr(self, path: str, name: str, value: str) -> None:
        if name.startswith(OVERLAY_XATTRS):
            return  # an image must not give instructions to overlayfs
        if self._records_owners:
            if name.startswith(ownership_records.PREFIX):
                return  # a layer must not bring records of its own
            if name.startswith("security."):
                # Setting these takes privileges, so they are recorded under our prefix.
                name = ownership_records.PREFIX + name
        try:
            os.setxattr(path, name, value.encode(ENCODING, ENCODING_ERRORS), follow_symlinks=False)
        except OSError:
            # A program needs its capabilities. Other xattrs are specific to the build's host.
            if self._is_machine_root and name == CAPABILITY:
                raise
