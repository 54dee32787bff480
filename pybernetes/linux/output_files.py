"""Keeps a command from overwriting a file that the user has named as its output by mistake."""

import errno
from collections.abc import Callable
from pathlib import Path
from typing import IO

from .presence import is_file


def require_replaceable(path: Path, kind: str, is_of_kind: Callable[[IO[bytes]], bool]) -> None:
    """Raise OSError if a regular file has content that is unreadable, or not of the output's kind.

    `kind` is for the message, such as "an image archive".
    """
    if not is_file(path) or path.stat().st_size == 0:
        return
    with path.open("rb") as file:
        if not is_of_kind(file):
            text = f"the file exists, and is not {kind}; delete it, or choose another name"
            raise FileExistsError(errno.EEXIST, text, str(path))
