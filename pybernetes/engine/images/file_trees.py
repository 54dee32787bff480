"""Read-only views of an image's layers and of a build's context, which no symlink can leave.

A path is absolute and has no trailing slash, so the root is the empty string.
"""

import os
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from ..host.owner_keeping import REAL_OWNERS, OwnerKeeping
from ..layer_stack import visible_entries
from .symlinks import resolve_in_root


class TreeNode(NamedTuple):
    """A file of any type."""

    host_paths: Sequence[str]
    """Where the file is on the host. A directory may be in several layers, topmost first."""
    is_directory: bool
    link_target: str = ""
    """Empty unless the file is a symlink."""

    @property
    def host_path(self) -> str:
        """The path on the host that has the file's content and metadata."""
        return self.host_paths[0]

    @property
    def kind(self) -> str:
        """The file's type, for a message."""
        if self.link_target:
            return "symlink"
        return "directory" if self.is_directory else "file"


ListDirectory = Callable[[str, TreeNode], Mapping[str, TreeNode]]
"""Returns the files of a directory by name, given its path and its node."""


class _Listing(NamedTuple):
    path: str
    children: Mapping[str, TreeNode]


class FileTree:
    """Files by their paths. A directory is listed only when it is needed."""

    def __init__(
        self, root: TreeNode, list_directory: ListDirectory, *, owners: OwnerKeeping | None
    ) -> None:
        self.root = root
        self.list_directory = list_directory
        self.owners = owners
        """Whether the files' owners are real, or recorded in extended attributes.

        None for a build's context, whose files all count as owned by root.
        """
        self._latest_by_depth: dict[int, _Listing] = {}
        """The latest directory listing at each depth.

        This small cache is enough, because a tree walk only asks again about the ancestors of its
        current path.
        """

    def children(self, path: str) -> Mapping[str, TreeNode]:
        """Return the files in a directory; none if the path is no directory."""
        depth = path.count("/")
        latest = self._latest_by_depth.get(depth)
        if latest and latest.path == path:
            return latest.children
        node = self.get(path)
        children = self.list_directory(path, node) if node and node.is_directory else {}
        self._latest_by_depth[depth] = _Listing(path, children)
        return children

    def get(self, path: str) -> TreeNode | None:
        """Look up a path, following no symlink."""
        if not path:
            return self.root
        parent, _, name = path.rpartition("/")
        return self.children(parent).get(name)

    def resolve(self, path: str) -> str:
        """Follow all symlinks of a path; the result need not exist. Raises ValueError."""
        return resolve_in_root(path, self._read_link)

    def follow(self, path: str) -> TreeNode | None:
        """Look up a path, following all symlinks. Raises ValueError."""
        return self.get(self.resolve(path))

    def _read_link(self, path: str) -> str:
        node = self.get(path)
        return node.link_target if node else ""


def directory_tree(top: Path, hidden: Sequence[Path]) -> FileTree:
    """Return a live view of the host directory `top`, which omits the paths in `hidden`."""
    hidden_paths = {os.path.realpath(path) for path in hidden}

    def list_directory(_path: str, directory: TreeNode) -> dict[str, TreeNode]:
        with os.scandir(directory.host_path) as entries:
            shown = [entry for entry in entries if entry.path not in hidden_paths]
        return {entry.name: _node_of([entry]) for entry in shown}

    root = TreeNode([os.path.realpath(top)], is_directory=True)
    return FileTree(root, list_directory, owners=None)


def image_tree(layers: Sequence[Path], owners: OwnerKeeping) -> FileTree:
    """Return what a container sees of these layers, of which the topmost comes first."""

    def list_directory(_path: str, directory: TreeNode) -> dict[str, TreeNode]:
        visible = visible_entries(directory.host_paths)
        return {name: _node_of(entries) for name, entries in visible.items()}

    root = TreeNode([str(layer) for layer in layers], is_directory=True)
    return FileTree(root, list_directory, owners=owners)


def empty_tree() -> FileTree:
    """Return a tree without files, like the image `scratch`."""
    return image_tree([], REAL_OWNERS)


def _node_of(entries: Sequence[os.DirEntry[str]]) -> TreeNode:
    """Return the node of one path, given its entry in each layer, topmost first."""
    topmost = entries[0]
    return TreeNode(
        host_paths=[entry.path for entry in entries],
        is_directory=topmost.is_dir(follow_symlinks=False),
        link_target=os.readlink(topmost) if topmost.is_symlink() else "",
    )
