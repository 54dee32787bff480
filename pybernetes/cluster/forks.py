"""Forked processes that run one function and exit."""

import os
import sys
from collections.abc import Callable

from pybernetes.component import crashes

TOO_MANY = "cannot fork: too many processes; see `ulimit -u`"
"""What a BlockingIOError from `fork` means."""


def fork(main: Callable[[], int]) -> int:
    """Run `main` in a copy of this process, whose exit code it returns; return the copy's pid.

    Nothing of the caller goes on in the copy. The caller has one thread and no event loop.
    """
    sys.stdout.flush()
    pid = os.fork()
    if pid != 0:
        return pid
    code = 1
    try:
        code = main()
    except SystemExit as error:
        code = error.code if isinstance(error.code, int) else 1
    except BaseException as error:
        sys.excepthook(*sys.exc_info())
        if isinstance(error, Exception):
            crashes.report(os.path.basename(sys.argv[0]), error)
    finally:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(code)


def wait(pid: int) -> int:
    """Wait for a copy to end; return its exit code, or the negated signal that killed it."""
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
