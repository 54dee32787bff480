"""A bytecode cache in ~/.cache/pybernetes, for an installation that has no bytecode.

uv writes no bytecode, and Python writes none with PYTHONDONTWRITEBYTECODE or into a read-only
installation. Every `up` would then compile 1,500 modules. The environment is unchanged, so pods and
other child processes are not affected.
"""

import os
import stat
import sys
from contextlib import suppress
from importlib import util
from pathlib import Path


def cache_if_missing() -> None:
    """Use the cache for later imports, unless this module got bytecode in the usual place."""
    if not __file__.endswith(".py") or os.path.exists(util.cache_from_source(__file__)):
        return
    if (cache := _private_cache()) is None:
        return
    if not os.path.isdir(cache + os.path.dirname(__file__)):  # a new installation
        _prune(cache)
    sys.pycache_prefix = cache
    sys.dont_write_bytecode = False


def _private_cache() -> str | None:
    """Create the cache directory; return None if another user could put code into it."""
    base = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    if not os.path.isabs(base):
        return None
    path = Path(os.path.realpath(f"{base}/pybernetes/bytecode"))
    user = os.geteuid()
    with suppress(OSError):  # without a cache, commands are only slower
        nearest_existing = next(ancestor for ancestor in (path, *path.parents) if ancestor.exists())
        if nearest_existing.stat().st_uid == user:  # it differs with `sudo -E`
            path.mkdir(mode=0o700, parents=True, exist_ok=True)
            info = path.stat()
            is_private = info.st_uid == user and stat.S_IMODE(info.st_mode) == 0o700
            if is_private and os.access(path, os.W_OK) and all(map(_is_safe, path.parents)):
                return str(path)
    return None


def _is_safe(directory: Path) -> bool:
    """Return whether only this user, its own group and root can replace a subdirectory."""
    info = directory.stat()
    user = os.geteuid()
    # The user's own group is taken to be the one whose GID equals the UID.
    writable_by_others = stat.S_IWOTH if info.st_gid == user else stat.S_IWOTH | stat.S_IWGRP
    is_sticky = info.st_mode & stat.S_ISVTX
    is_shared = info.st_mode & writable_by_others and not is_sticky
    return info.st_uid in (0, user) and not is_shared


def _prune(cache: str) -> None:
    """Delete the bytecode of installations that are gone. The cache mirrors their paths."""
    for directory, _, _ in os.walk(cache):
        if not os.path.isdir(directory.removeprefix(cache) or "/"):
            from pybernetes.linux.removal import remove_tree  # most first starts need none

            with suppress(OSError):  # stale bytecode only takes space
                remove_tree(directory)
