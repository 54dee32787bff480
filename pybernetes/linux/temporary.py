"""Temporary directories whose removal never crosses a mount, unlike that of `tempfile`."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import mkdtemp

from .removal import remove_tree


@contextmanager
def temporary_directory(
    *, prefix: str = "pybernetes-", suffix: str = "", parent: Path | None = None
) -> Iterator[Path]:
    """Yield a new private directory, and remove it afterwards. Raises OSError."""
    directory = Path(mkdtemp(suffix, prefix, parent))
    try:
        yield directory
    finally:
        remove_tree(directory)
