"""The limit on a process's open file descriptors."""

import resource
import sys


def raise_descriptor_limit(desired: int = sys.maxsize) -> int:
    """Raise the soft RLIMIT_NOFILE to `desired`, at most to the hard limit; return the result."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    limit = max(soft, desired if hard == resource.RLIM_INFINITY else min(hard, desired))
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
    return limit
