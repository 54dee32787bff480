"""Works on files that may belong to any user of a container.

On a rootless cluster such files have subordinate IDs, which the cluster's user cannot touch. The
work is then done by `file_worker.py`, as root of a user namespace.
"""

import errno
import os
import subprocess
import sys
from pathlib import Path

from pybernetes.linux.removal import remove_tree

PROGRAM = (sys.executable, "-P", "-m", "pybernetes.engine.host.file_worker")


def remove(path: Path) -> None:
    """Like `remove_tree`, also for the files of a rootless container's users. Raises OSError."""
    try:
        remove_tree(path)
    except PermissionError:
        if os.geteuid() == 0:
            raise
        run_as_root("remove", path)


def run_as_root(command: str, *arguments: object) -> None:
    """Run a command of `file_worker.py`, whose first argument is a path. Raises OSError."""
    argv = (*PROGRAM, command, *map(str, arguments))
    # The worker exits when its standard input closes, so it never outlives this process.
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stderr is not None
        cause = process.stderr.read().decode(errors="replace").strip()
        if status := process.wait():
            raise OSError(errno.EIO, cause or f"{command} ended with {status}", str(arguments[0]))
