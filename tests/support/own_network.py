"""A private network namespace for a test, removed with everything in it afterwards."""

import os
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def own_network() -> Iterator[None]:
    """Put this thread, and those that it starts, into a new network namespace. Needs root."""
    with restoring_namespace("net"):
        os.unshare(os.CLONE_NEWNET)
        yield


@contextmanager
def restoring_namespace(kind: str) -> Iterator[None]:
    """On exit, return this thread to its present namespace. `kind` is a name in /proc/PID/ns."""
    with open(f"/proc/thread-self/ns/{kind}", "rb") as original:
        try:
            yield
        finally:
            os.setns(original)
