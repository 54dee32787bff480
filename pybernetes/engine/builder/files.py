"""Read-only views of the context and of an image's layers, which no symlink can leave.

A path is absolute and has no trailing slash, so the root is the empty string.
"""

import os
import stat
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from ..host.owner_keeping import OwnerKeeping
from ..images.unpack import LINKS_MAX
from ..layer_stack import visible_entries
from .core.patterns import IgnoreRules, Pattern, clean_path, has_wildcard


class File(NamedTuple):
    """A file of any type."""

    hosts: Sequence[str]
    """Its path on the host; for a directory, those in all layers, topmost first."""
    is_directory: bool
    target: str = ""
    """The target, if it is a symlink."""


Listing = Callable[[str, File], Mapping[str, File]]
Lookup = Callable[[str], File | None]


class Tree:
    """Files by their paths."""

    def __init__(self, root: File, listing: Listing, *, owners: OwnerKeeping | None) -> None:
        self._root, self._listing = root, listing
        self.owners = owners
        """With None, all of its files count as root's."""
        self._listed: dict[int, tuple[str, Mapping[str, File]]] = {}
        """The latest directory of each depth, which is all that a walk needs."""

    def children(self, path: str) -> Mapping[str, File]:
        """Return the files in a directory; none if the path is no directory."""
        if self._listed.get(depth := path.count("/"), (None,))[0] != path:
            file = self.get(path)
            self._listed[depth] = (
                path,
                self._listing(path, file) if file and file.is_directory else {},
            )
        return self._listed[depth][1]

    def get(self, path: str) -> File | None:
        """Look up a path, following no symlink."""
        parent, _, name = path.rpartition("/")
        return self.children(parent).get(name) if path else self._root

    def without(self, rules: IgnoreRules, top: str = "") -> "Tree":
        """Return the tree without the files that rules exclude below a directory."""

        def is_kept(path: str, file: File) -> bool:
            if not (path.startswith(f"{top}/") and rules.excludes(name := path[len(top) + 1 :])):
                return True
            return file.is_directory and rules.may_include_below(name) and any(kept(path, file))

        def kept(path: str, directory: File) -> Iterator[tuple[str, File]]:
            listed = self._listing(path, directory).items()
            return ((name, each) for name, each in listed if is_kept(f"{path}/{name}", each))

        return Tree(self._root, lambda *at: dict(kept(*at)), owners=self.owners)

    def matching(self, text: str) -> list[str]:
        """Return the paths that a source of COPY names. Raises ValueError."""
        if not has_wildcard(text):
            return [clean_path(text)]
        paths = [""]
        for part in clean_path(text).split("/")[1:]:
            pattern, listed = Pattern(part), (resolve(each, self.get) for each in paths)
            paths = [
                f"{x}/{y}" for x in listed for y in sorted(self.children(x)) if pattern.matches(y)
            ]
        return paths

    def require(self, path: str) -> tuple[str, File]:
        """Return a file and its resolved path. Raises ValueError if it is missing."""
        if (file := self.get(resolved := resolve(path, self.get))) is None:
            where = "stage or image" if self.owners else "context, or .dockerignore excludes it"
            raise ValueError(f"{path[1:]} is not in the {where}")
        return resolved, file

    def table(self, path: str) -> list[list[str]]:
        """Return the rows of /etc/passwd or /etc/group."""
        file = self.get(resolve(path, self.get))
        if not (file and stat.S_ISREG(os.lstat(file.hosts[0]).st_mode)):
            return []
        with open(file.hosts[0], errors="replace") as lines:
            return [line.split(":") for line in lines if line.count(":") > 2]


def of_context(directory: Path, rules: IgnoreRules, hidden: Sequence[Path]) -> Tree:
    """Return the context as it is from now on, without some directories of the host."""
    skipped = {*map(os.path.realpath, hidden)}

    def listing(_path: str, file: File) -> dict[str, File]:
        with os.scandir(file.hosts[0]) as entries:
            return {each.name: _file([each]) for each in entries if each.path not in skipped}

    return Tree(File([os.path.realpath(directory)], True), listing, owners=None).without(rules)


def of_layers(layers: Sequence[Path], owners: OwnerKeeping) -> Tree:
    def listing(_path: str, file: File) -> dict[str, File]:
        return {name: _file(entries) for name, entries in visible_entries(file.hosts).items()}

    return Tree(File([*map(str, layers)], True), listing, owners=owners)


def _file(entries: Sequence[os.DirEntry[str]]) -> File:
    target = os.readlink(entries[0]) if entries[0].is_symlink() else ""
    return File([each.path for each in entries], entries[0].is_dir(follow_symlinks=False), target)


def resolve(path: str, lookup: Lookup) -> str:
    """Follow all symlinks as after a chroot; the result need not exist. Raises ValueError."""
    resolved, names, links = "", path.split("/")[::-1], 0
    while names:
        if (name := names.pop()) == "..":
            resolved = resolved.rpartition("/")[0]
        elif name in ("", "."):
            continue
        elif (file := lookup(f"{resolved}/{name}")) and file.target:
            if (links := links + 1) > LINKS_MAX:
                raise ValueError(f"{path}: too many levels of symbolic links")
            names += file.target.split("/")[::-1]
            resolved = "" if file.target.startswith("/") else resolved
        else:
            resolved += f"/{name}"
    return resolved
