"""Detects that the package was upgraded, or edited, under a running process."""

import hashlib
import os
from collections.abc import Iterator
from functools import cache
from pathlib import Path


def installed() -> str:
    """Return a digest that changes whenever the installed package does."""
    package = str(Path(__file__).parents[1].resolve())
    return hashlib.sha256(repr(sorted(_sources(package))).encode()).hexdigest()


@cache
def running() -> str:
    """Return `installed` as of the first call. Services inherit it from their supervisor."""
    return installed()


def is_outdated() -> bool:
    """Return whether a new interpreter would run other code than this process."""
    try:
        return running() != installed()
    except FileNotFoundError:  # an installer is replacing the files
        return True


def _sources(directory: str) -> Iterator[tuple[str, int, int]]:
    """Yield the path, size and modification time of every Python file under a directory."""
    for entry in os.scandir(directory):
        if entry.name.endswith(".py"):
            stat = entry.stat()
            yield entry.path, stat.st_size, stat.st_mtime_ns
        elif entry.name != "__pycache__" and entry.is_dir():
            yield from _sources(entry.path)
