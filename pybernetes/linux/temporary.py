"""Temporary directories whose removal never crosses a mount, unlike that of `tempfile`."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import mkdtemp

from .removal import remove_tree

MARK_BYTES = 4

marks: list[str] = []
"""The last of these goes into the names of new directories in $TMPDIR, for `marked`."""


@contextmanager
def temporary_directory(
    *, prefix: str = "pybernetes-", suffix: str = "", parent: Path | None = None
) -> Iterator[Path]:
    """Yield a new private directory, and remove it afterwards. Raises OSError."""
    directory = create(prefix=prefix, suffix=suffix, parent=parent)
    try:
        yield directory
    finally:
        remove_tree(directory)


def create(*, prefix: str, suffix: str = "", parent: Path | None = None) -> Path:
    """Return a new private directory, which the caller must remove. Raises OSError."""
    if marks and parent is None:
        prefix += marks[-1]
    return Path(mkdtemp(suffix, prefix, parent))


def new_mark() -> str:
    """Return a random entry for `marks`."""
    return f"{os.urandom(MARK_BYTES).hex()}."


def marked(parent: Path, mark: str) -> list[Path]:
    """Return this user's directories that have a mark."""
    found = parent.glob(f"*-{mark}*")
    return [path for path in found if not path.is_symlink() and path.stat().st_uid == os.geteuid()]
