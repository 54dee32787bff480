"""Cleans up after a process that dies without its teardown, such as a killed pytest.

The *watcher* is a bare interpreter in a session of its own, which waits for a POSIX lock that its
owner holds. Unlike a pipe, that lock is not inherited by the owner's forks. An owner that finishes
kills its watcher. Otherwise the watcher gets the lock, and runs `abandoned.py`.
"""

import fcntl
import os
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryFile, gettempdir

from pybernetes import own_process
from pybernetes.linux import temporary

LOG = "watcher.log"
BORROWED = "borrowed-"
"""The prefix of a link to the kubeconfig of an existing cluster, in the owner's directory."""
SESSION_ANNOTATION = "pybernetes.io/test-session"
"""On a test's namespace in such a cluster: the name of the owner's directory."""
WAIT_THEN_EXECUTE = (
    "import fcntl, os, sys; fcntl.lockf(0, fcntl.LOCK_EX); os.execv(sys.argv[1], sys.argv[1:])"
)

_running: set[Watcher] = set()
"""Keeps the garbage collector from releasing a lock while its owner lives."""


class Watcher:
    """Removes this process's temporary directories and test clusters, if it exits before `close`.

    The clusters are those in `directory`, and in the temporary directories. No other process may
    use the path `directory` later. Errors go to LOG there, or else to standard error.
    """

    def __init__(self, directory: Path | None = None) -> None:
        mark = temporary.new_mark()
        cleanup = [*own_process.command(f"{__package__}.abandoned"), gettempdir(), mark]
        with ExitStack() as resources:
            lock = resources.enter_context(TemporaryFile())
            fcntl.lockf(lock, fcntl.LOCK_EX)
            log = None
            if directory is not None:
                cleanup.append(os.path.realpath(directory))
                log = resources.enter_context((directory / LOG).open("a"))
            self._process = subprocess.Popen(
                (sys.executable, "-I", "-S", "-c", WAIT_THEN_EXECUTE, *cleanup),
                stdin=lock,
                stdout=subprocess.DEVNULL,
                stderr=log,
                start_new_session=True,
            )
            temporary.marks.append(mark)
            resources.callback(temporary.marks.remove, mark)
            self._resources = resources.pop_all()
        _running.add(self)

    def close(self) -> None:
        """End the watcher, because the owner has cleaned up by itself."""
        self._process.kill()
        self._process.wait()
        self._resources.close()
        _running.discard(self)
