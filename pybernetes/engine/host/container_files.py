"""Works on files that may belong to any user of a container.

On a rootless cluster such files have subordinate IDs, which the cluster's user cannot touch. The
work is then done by `file_worker.py`, as root of a user namespace.
"""

import errno
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

FLAT_DEPTH_MAX = 8
PROGRAM = (sys.executable, "-P", "-m", "pybernetes.engine.host.file_worker")


def remove(path: Path) -> None:
    """Remove a directory recursively, even files of a rootless container's users."""
    if not path.exists():
        return
    try:
        remove_own(path)
    except PermissionError:
        if os.geteuid() == 0:
            raise
        run_as_root("remove", path)


def run_as_root(command: str, *arguments: object) -> None:
    """Run PROGRAM, which may use the files of every container user. Raises OSError."""
    argv = (*PROGRAM, command, *map(str, arguments))
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stderr is not None
        cause = process.stderr.read().decode(errors="replace").strip()
        if status := process.wait():
            raise OSError(errno.EIO, cause or f"{command} ended with {status}", str(arguments[0]))


def remove_own(path: Path) -> None:
    """Remove a directory recursively, regardless of its permissions."""

    def retry(function: Callable[[str], Any], name: str, _error: object) -> None:
        os.chmod(os.path.dirname(name), 0o700)
        if function in (os.open, os.scandir, os.listdir):
            os.chmod(name, 0o700)
            remove_own(Path(name))
        else:
            function(name)

    try:
        shutil.rmtree(path, onerror=None if os.geteuid() == 0 else retry)
    except RecursionError:  # before Python 3.12
        _flatten(path)
        remove_own(path)


def _flatten(top: Path) -> None:
    """Move deeply nested directories to the top."""
    pending = [(top, 0)]
    for directory, depth in pending:
        directory.chmod(0o700)
        if depth > FLAT_DEPTH_MAX:
            directory, depth = directory.rename(top / os.urandom(8).hex()), 1
        children = (each for each in directory.iterdir() if not each.is_symlink() and each.is_dir())
        pending += [(each, depth + 1) for each in children]
