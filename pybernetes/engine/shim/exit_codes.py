"""The exit codes of containers and commands, which follow those of a shell."""

import os

NOT_ALLOWED = 126
NOT_FOUND = 127
SIGNAL_BASE = 128
EXEC_FAILED = 255
"""As in runc, for a program that was found but could not be executed."""


def of_status(status: int) -> int:
    """Return the exit code for a status of `waitpid`."""
    if os.WIFSIGNALED(status):
        return SIGNAL_BASE + os.WTERMSIG(status)
    return os.WEXITSTATUS(status)
