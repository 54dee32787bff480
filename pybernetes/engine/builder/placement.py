"""Gives the files of COPY, ADD or WORKDIR their paths, owners and modes in the image.

Nothing is written until the store unpacks the layer. But a file's place depends on the directories
and symlinks of the image and of the step's earlier files, so `Placement` keeps track of those.

The layer leaves out the directories that exist already; the store gives them their owners and
modes. Paths are those in the image, with "" for its root. Source: the behaviour of BuildKit.
"""

import os
import stat
import tarfile
from collections.abc import Iterator
from tarfile import TarInfo

from ..images.file_trees import FileTree, TreeNode
from ..images.symlinks import parent_of, resolve_in_root
from .chown import resolve_owner
from .core.patterns import clean_path
from .core.permissions import apply_chmod
from .core.steps import Copy
from .headers import header_of_file, new_header
from .layer_tar import Member

DIRECTORY_MODE = 0o755
ACCESS_BITS = stat.S_IRWXU | stat.S_IRWXG | stat.S_IRWXO


class Placement:
    """The image as it is with the files that one step has placed so far. Raises ValueError."""

    def __init__(self, step: Copy, image: FileTree) -> None:
        self._step = step
        self._image = image
        self._owner = resolve_owner(step, image)
        self._placed: dict[str, TreeNode] = {}
        """The step's directories and symlinks, and its files that replace others."""
        self._setgid_groups: dict[str, int | None] = {}
        """For each of the step's directories, the group that its setgid bit passes on."""

    def get(self, path: str) -> TreeNode | None:
        """Look up a path, following no symlink."""
        if path in self._placed:
            return self._placed[path]
        if self._step.is_linked and path:
            return None  # with --link, a step starts from an empty root
        return self._image.get(path)

    def resolve(self, path: str, *, root: str = "") -> str:
        """Follow all symlinks of a path, as after a chroot to the resolved directory `root`."""

        def read_link(path_in_root: str) -> str:
            node = self.get(root + path_in_root)
            return node.link_target if node else ""

        return root + resolve_in_root(path, read_link)

    def path_for_file(self, name: str) -> str:
        """Return where a single file goes: to the destination, or into it if it is a directory."""
        path = self.resolve(self._step.destination)
        if self._is_directory(path):
            path += clean_path(name)  # a clean path starts with a slash
        if self._is_directory(path):
            raise ValueError(f"{name} is a file, but {path} is a directory in the image")
        return path

    def place(self, header: TarInfo, path: str, *, chmod: str = "") -> None:
        """Give a header its resolved path, the owner of --chown, and a mode as for chmod(1)."""
        if self._owner is not None:
            header.uid, header.gid = self._owner
        if not header.issym():
            file_type = stat.S_IFDIR if header.isdir() else stat.S_IFREG
            header.mode = apply_chmod(file_type | header.mode, chmod)
        self._set_path_and_remember(header, path)

    def make_directories(self, path: str, *, chmod: str = "") -> Iterator[Member]:
        """Yield a tar member for each directory on `path` that is missing, parents first."""
        # As in BuildKit, only an octal mode applies to them, and without its special bits.
        mode = int(chmod, 8) & ACCESS_BITS if chmod.isdigit() else DIRECTORY_MODE
        for directory in self._missing_directories(path):
            header = new_header(tarfile.DIRTYPE, mode)
            inherited_group = self._group_inherited_from(parent_of(directory))
            if inherited_group is not None:
                header.gid = inherited_group
                header.mode |= stat.S_ISGID
            self.place(header, directory)
            yield Member(header)

    def make_implied_directories(self, path: str) -> Iterator[Member]:
        """Like `make_directories`, for directories that an archive has files in but no entry for.

        As in BuildKit, they get neither the owner of --chown nor their parent's setgid bit.
        """
        for directory in self._missing_directories(path):
            header = new_header(tarfile.DIRTYPE, DIRECTORY_MODE)
            header.gid = self._group_inherited_from(parent_of(directory)) or 0
            self._set_path_and_remember(header, directory)
            yield Member(header)

    def _set_path_and_remember(self, header: TarInfo, path: str) -> None:
        header.name = path
        if header.isdir():
            self._setgid_groups[path] = _gid_if_setgid(header)
        # A new regular file is not recorded: no path leads through it, and there may be very many.
        if header.isdir() or header.issym() or self.get(path):
            self._placed[path] = TreeNode(
                host_paths=(), is_directory=header.isdir(), link_target=header.linkname
            )

    def _is_directory(self, path: str) -> bool:
        node = self.get(path)
        return node is not None and node.is_directory

    def _missing_directories(self, path: str) -> Iterator[str]:
        directory = ""
        for name in self.resolve(path).split("/")[1:]:
            directory += f"/{name}"
            existing = self.get(directory)
            if existing is None:
                yield directory
            elif not existing.is_directory:
                raise ValueError(f"{directory} is not a directory")

    def _group_inherited_from(self, directory: str) -> int | None:
        """Return the group that a directory passes on to new files, if it has the setgid bit."""
        if directory in self._setgid_groups:
            return self._setgid_groups[directory]
        node = self.get(directory)
        if not directory or node is None:  # an image does not set the mode of its root
            return None
        return _gid_if_setgid(header_of_file(node, os.lstat(node.host_path), self._image.owners))


def _gid_if_setgid(directory: TarInfo) -> int | None:
    return directory.gid if directory.mode & stat.S_ISGID else None
