"""Pipes, and the limit on a process's open file descriptors."""

import errno
import os
import resource
import sys

USUAL_LIMIT = 1_024
"""The default soft limit on Linux. The macOS default, 256, is too low to run a few clusters."""
OPEN_MAX = 10_240
"""The limit that every macOS allows, although it reports no hard one. Source: its setrlimit(2)."""
EXHAUSTION_ERRNOS = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM})
"""The errors of a process or host that is out of descriptors or memory."""


def raise_descriptor_limit(desired: int = sys.maxsize) -> int:
    """Raise the soft RLIMIT_NOFILE to `desired`, at most to the hard limit; return the result."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    limit = max(soft, desired if hard == resource.RLIM_INFINITY else min(hard, desired))
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
    except ValueError:  # macOS refuses a high limit, even if it reports no hard limit
        if desired <= OPEN_MAX:
            raise
        return raise_descriptor_limit(OPEN_MAX)
    return limit


def nonblocking_pipe() -> tuple[int, int]:
    """Return the read and write ends of a non-blocking pipe; macOS has no `pipe2` for that."""
    ends = os.pipe()
    for descriptor in ends:
        os.set_blocking(descriptor, False)
    return ends
