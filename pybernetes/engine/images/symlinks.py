"""Resolves a path as after a chroot, so that neither `..` nor a symlink leaves the root.

A resolved path is absolute and has no trailing slash, so the root is the empty string.
Source: path_resolution(7).
"""

from collections.abc import Callable

LINKS_MAX = 40
"""How many symlinks one path may lead through, as in Linux."""


def resolve_in_root(path: str, read_link: Callable[[str], str]) -> str:
    """Follow all symlinks of a path; the result need not exist. Raises ValueError.

    `read_link` gets the path of each component on the way, whose directories are resolved. It
    returns the target of a symlink, and otherwise an empty string.
    """
    resolved = ""
    remaining_names = path.split("/")[::-1]  # a stack, with the next name on top
    link_count = 0
    while remaining_names:
        name = remaining_names.pop()
        if name in ("", "."):
            continue
        if name == "..":
            resolved = parent_of(resolved)
            continue
        target = read_link(f"{resolved}/{name}")
        if not target:
            resolved += f"/{name}"
            continue
        link_count += 1
        if link_count > LINKS_MAX:
            raise ValueError(f"{path}: too many levels of symbolic links")
        remaining_names.extend(reversed(target.split("/")))
        if target.startswith("/"):
            resolved = ""
    return resolved


def parent_of(path: str) -> str:
    """Return a path up to its last slash. The root is its own parent."""
    return path.rpartition("/")[0]
