"""Forked processes that run one function and exit."""

import os
import signal
import sys
from collections.abc import Callable

from pybernetes.component import crashes

TOO_MANY = "cannot fork: too many processes; see `ulimit -u`"
"""The message for a BlockingIOError from `fork`."""


def fork(main: Callable[[], int]) -> int:
    """Run `main` in a forked child, which exits with its result; return the child's pid.

    The child never returns to the caller. The caller must have one thread and no event loop.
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
    """Wait for a child to exit; return its exit code, or the negated signal that killed it."""
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


def describe_exit(code: int) -> str:
    """Return an exit code or a negated signal in words, such as `killed by SIGSEGV`."""
    if code >= 0:
        return f"exited with {code}"
    names = {each.value: each.name for each in signal.Signals}  # most real-time signals have none
    return f"killed by {names.get(-code, f'signal {-code}')}"
