"""Imports a library without an optional dependency that is slow to load and never used."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager

from pybernetes import own_process


@contextmanager
def without(package: str) -> Iterator[None]:
    """In our own programs, make imports of a package fail in this block, unless it is loaded.

    A user's program may need the library's features that depend on the package.
    """
    if package in sys.modules or not own_process.is_claimed:
        yield
        return
    sys.modules[package] = None  # type: ignore[assignment]
    try:
        yield
    finally:
        del sys.modules[package]
