"""Chooses the files that COPY, ADD or WORKDIR puts into its layer.

    a source that is        puts this at the destination
    a file                  the file; inside the destination, if that is a directory
    a directory             its content, but not the directory itself
    an archive, for ADD     its content
    a URL, a here-document  a new file

Nothing is written here: each file is read from the step's `origin`, placed by a `Placement`, and
yielded as a `Member` of the layer's tar archive.

Source: Dockerfile reference; the behaviour of BuildKit.
"""

import io
import os
import posixpath
import stat
import tarfile
from collections.abc import Iterator, Mapping
from itertools import takewhile
from pathlib import Path
from tarfile import TarInfo
from typing import IO

from ..images.file_trees import FileTree, TreeNode, empty_tree
from ..images.pack import make_hard_link
from ..images.symlinks import parent_of
from ..images.tar_format import read_members
from . import selection
from .core.patterns import IgnoreRules, clean_path, has_wildcard
from .core.steps import Copy
from .headers import header_of_file, header_of_member, new_header
from .layer_tar import LayerTar, Member
from .path_limits import check_path_depth
from .placement import Placement
from .source_archives import damage_errors, is_archive, open_archive

DOWNLOAD_MODE = 0o600
HEREDOC_MODE = 0o644
PARENTS_MARKER = "/./"
"""With --parents, only the directories after this mark in a source are kept."""


def tar_of_step(
    step: Copy, *, origin: FileTree, image: FileTree, downloads: Mapping[str, Path]
) -> LayerTar:
    """Return a step's layer. `downloads` has the file of each URL. Raises ValueError."""
    copier = _Copier(step, origin, Placement(step, image))
    return LayerTar(copier.members(downloads))


def tar_of_path(origin: FileTree, path: str, *, destination: str) -> LayerTar:
    """Return a layer with only one file or directory, as it is. Raises ValueError."""
    resolved_path, node = selection.require(origin, clean_path(path))
    placement = Placement(Copy(destination=destination), empty_tree())
    return LayerTar(_TreeCopy(origin, placement).copy(resolved_path, node, destination))


class _Copier:
    """One pass over the sources of a step. Each method yields the members that it adds."""

    def __init__(self, step: Copy, origin: FileTree, placement: Placement) -> None:
        self._step = step
        self._origin = origin
        self._placement = placement

    def members(self, downloads: Mapping[str, Path]) -> Iterator[Member]:
        if self._step.is_workdir:
            yield from self._make_parents()
        for source in self._step.sources:
            yield from self._copy_source(source)
        for url, path in downloads.items():
            yield from self._add_download(url, path)
        for name, text in self._step.texts:  # the here-documents
            header = new_header(tarfile.REGTYPE, HEREDOC_MODE)
            yield from self._add_new_file(name, header, io.BytesIO(os.fsencode(text)))

    def _copy_source(self, source: str) -> Iterator[Member]:
        # A wildcard may match nothing, but the directories before it must exist.
        literal_names = takewhile(lambda name: not has_wildcard(name), source.split("/"))
        selection.require(self._origin, clean_path("/".join(literal_names)))
        if self._step.keeps_parents:
            yield from self._copy_with_parents(source)
        else:
            for path in selection.glob(self._origin, source):
                yield from self._copy_path(path)

    def _copy_path(self, path: str) -> Iterator[Member]:
        resolved_path, node = selection.require(self._origin, path)
        name = posixpath.basename(path)
        excludes = IgnoreRules(self._step.excludes)
        if node.is_directory:
            yield from self._copy_content(resolved_path, excludes)
            return
        # As in BuildKit, --exclude does not apply to a file that the source itself names.
        if self._step.unpacks_sources and stat.S_ISREG(os.lstat(node.host_path).st_mode):
            with _open_regular_file(node) as file:
                if is_archive(file):
                    yield from self._unpack(name, file)
                    return
        yield from self._make_parents()
        tree_copy = _TreeCopy(self._origin, self._placement, chmod=self._step.mode)
        yield from tree_copy.copy(resolved_path, node, self._placement.path_for_file(name))

    def _copy_with_parents(self, source: str) -> Iterator[Member]:
        """Copy a source for `COPY --parents`.

        For `src/./a/*.txt`, this copies the content of `src`, and excludes all except `a/*.txt`.
        """
        if PARENTS_MARKER not in source:
            source = PARENTS_MARKER + source
        base_pattern, _, kept_part = source.partition(PARENTS_MARKER)
        pattern = clean_path(kept_part)
        all_but_matches = ["**", f"!{pattern}"] if pattern else []
        for directory in selection.glob(self._origin, base_pattern):
            resolved_path, _node = selection.require(self._origin, directory)
            excludes = IgnoreRules([*all_but_matches, *self._step.excludes])
            yield from self._copy_content(resolved_path, excludes)

    def _copy_content(self, directory: str, excludes: IgnoreRules) -> Iterator[Member]:
        """Copy what is in a directory. The destination keeps its own owner and mode."""
        step = self._step
        yield from self._placement.make_directories(step.destination, chmod=step.mode)
        tree = selection.without(self._origin, excludes, below=directory)
        tree_copy = _TreeCopy(tree, self._placement, chmod=step.mode)
        yield from tree_copy.copy_children(directory, self._placement.resolve(step.destination))

    def _add_download(self, url: str, path: Path) -> Iterator[Member]:
        name = _file_name_of(url)
        with open(path, "rb") as file:
            if self._step.unpacks_urls and is_archive(file):
                yield from self._unpack(name, file)
            else:
                header = new_header(tarfile.REGTYPE, DOWNLOAD_MODE)
                header.mtime = 0  # Differs: BuildKit takes the server's Last-Modified
                yield from self._add_new_file(name or "download", header, file)

    def _add_new_file(self, name: str, header: TarInfo, content: IO[bytes]) -> Iterator[Member]:
        yield from self._make_parents()
        header.size = content.seek(0, os.SEEK_END)
        content.seek(0)
        self._placement.place(header, self._placement.path_for_file(name), chmod=self._step.mode)
        yield Member(header, content)

    def _make_parents(self) -> Iterator[Member]:
        """Yield the missing directories up to the destination's last slash."""
        parent = parent_of(self._step.destination)
        return self._placement.make_directories(parent, chmod=self._step.mode)

    def _unpack(self, name: str, file: IO[bytes]) -> Iterator[Member]:
        """Add the content of an archive. As in BuildKit, --chown applies, but --chmod does not."""
        yield from self._placement.make_directories(self._step.destination)
        unpack_root = self._placement.resolve(self._step.destination)
        try:
            with open_archive(file) as tar:
                for member in read_members(tar):
                    # Skip the archive's "." entry: the destination keeps its own owner and mode.
                    if clean_path(member.name):
                        yield from self._unpack_member(tar, member, unpack_root)
        except damage_errors() as error:
            raise ValueError(f"the archive {name} is damaged: {error}") from error

    def _unpack_member(
        self, tar: tarfile.TarFile, member: TarInfo, unpack_root: str
    ) -> Iterator[Member]:
        header = header_of_member(member)
        path = self._path_of_member(member.name, unpack_root)
        yield from self._placement.make_implied_directories(parent_of(path))
        self._placement.place(header, path)
        if member.islnk():
            make_hard_link(header, self._path_of_member(member.linkname, unpack_root))
        yield Member(header, tar.extractfile(member) if header.size else None)

    def _path_of_member(self, archive_path: str, unpack_root: str) -> str:
        """Resolve the directories of a path in an archive, so that it cannot escape."""
        directory, _, name = clean_path(archive_path).rpartition("/")
        return f"{self._placement.resolve(directory, root=unpack_root)}/{name}"


class _TreeCopy:
    """A recursive copy of one source, which keeps symlinks and the hard links inside the source."""

    def __init__(self, tree: FileTree, placement: Placement, *, chmod: str = "") -> None:
        self._tree = tree
        self._placement = placement
        self._chmod = chmod
        self._first_path_by_inode: dict[tuple[int, int], str] = {}

    def copy(self, path: str, node: TreeNode, destination: str) -> Iterator[Member]:
        """Yield a file of any type, and all below it."""
        check_path_depth(path)
        status = os.lstat(node.host_path)
        if stat.S_ISSOCK(status.st_mode):  # tar has no type for a socket
            return
        node_in_image = self._placement.get(destination)
        if node_in_image and node_in_image.is_directory != node.is_directory:
            raise ValueError(
                f"{path.removeprefix('/')} is a {node.kind},"
                f" but {destination} is a {node_in_image.kind} in the image"
            )
        header = header_of_file(node, status, self._tree.owners)
        self._placement.place(header, destination, chmod=self._chmod)
        if header.isreg() and status.st_nlink > 1:
            inode = (status.st_dev, status.st_ino)
            first_path = self._first_path_by_inode.setdefault(inode, destination)
            if first_path != destination:
                make_hard_link(header, first_path)
        if header.size:
            with _open_regular_file(node) as content:
                yield Member(header, content)
        else:
            yield Member(header)
        if node.is_directory:
            yield from self.copy_children(path, destination)

    def copy_children(self, directory: str, destination: str) -> Iterator[Member]:
        for name, child in sorted(self._tree.children(directory).items()):
            yield from self.copy(f"{directory}/{name}", child, f"{destination}/{name}")


def _file_name_of(url: str) -> str:
    """Return the last name in a URL's path; without a path, that is the host."""
    without_fragment = url.partition("#")[0]
    without_query = without_fragment.partition("?")[0]
    return posixpath.basename(without_query)


def _open_regular_file(node: TreeNode) -> IO[bytes]:
    # The user may have replaced the file by a symlink or a FIFO since it was listed.
    descriptor = os.open(node.host_path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    return open(descriptor, "rb")
