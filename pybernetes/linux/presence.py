"""Tests of whether a file is there, which raise OSError if they cannot tell.

`Path.exists`, `is_file` and `is_dir` return False for every error, such as a missing permission or
a failing disk. Use these functions where a missing file makes us delete or replace something, or
where we tell the user that it is missing.
"""

import errno
import stat
from pathlib import Path

_LEADS_NOWHERE = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)


def exists(path: Path) -> bool:
    """Return whether a path leads to a file of any type."""
    return _mode_of(path) is not None


def is_file(path: Path) -> bool:
    """Return whether a path leads to a regular file."""
    mode = _mode_of(path)
    return mode is not None and stat.S_ISREG(mode)


def is_dir(path: Path) -> bool:
    """Return whether a path leads to a directory."""
    mode = _mode_of(path)
    return mode is not None and stat.S_ISDIR(mode)


def _mode_of(path: Path) -> int | None:
    try:
        return path.stat().st_mode
    except ValueError:  # no file's name has a NUL
        return None
    except OSError as error:
        if error.errno in _LEADS_NOWHERE:
            return None
        raise
