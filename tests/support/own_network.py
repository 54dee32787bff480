"""A private network namespace for a test, removed with everything in it afterwards."""

import os
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def own_network() -> Iterator[None]:
    """Put this thread, and those that it starts, into a new network namespace. Needs root."""
    original = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
    try:
        os.unshare(os.CLONE_NEWNET)
        try:
            yield
        finally:
            os.setns(original, os.CLONE_NEWNET)
    finally:
        os.close(original)
