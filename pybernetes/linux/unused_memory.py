"""Returns unused memory to the operating system, and keeps forks from copying shared pages."""

import asyncio
import ctypes
import gc
import time
from contextlib import suppress

from pybernetes.primitives.memo import forget_memoized

from .libc import libc

SETTLED_AFTER_S = 5.0
"""The time after which a service's startup is considered complete."""
TRIMMED_EVERY_S = 60.0
"""The heap trim interval. A trim takes a few milliseconds in a 100 MiB process."""

COLLECTING_SHARE = 0.0002
"""The share of time for full garbage collections: after one of 0.1 s, the next is due in 500 s.

The collector's own thresholds count objects, so it rarely frees the few large ones in cycles, such
as the body of a cancelled request.
"""

HOLE_SIZES_BYTES = range(24, 1_033, 16)
"""The size classes for which glibc's malloc keeps lists of free blocks per thread."""
FILLED_BYTES_PER_SIZE = 8_192
"""Measured: more than this costs more than it saves."""

_MADV_DONTNEED = 4


async def release_periodically() -> None:
    """Release startup-only memory, then trim the heap periodically until cancelled.

    Otherwise a service that has loaded 10,000 objects at once would keep 50% more memory.
    """
    await asyncio.sleep(SETTLED_AFTER_S)
    release()
    collect_at_s = 0.0
    while True:
        await asyncio.sleep(TRIMMED_EVERY_S)
        forget_memoized()
        if time.monotonic() >= collect_at_s:
            started_s = time.thread_time()
            gc.collect()
            collect_at_s = time.monotonic() + (time.thread_time() - started_s) / COLLECTING_SHARE
        _trim()


def release() -> None:
    """Release clean file-backed pages of programs and libraries, and free heap memory."""
    with suppress(OSError):  # /proc/self/smaps is not available everywhere
        _drop_pages()
    _trim()


def fill_heap_holes() -> None:
    """Allocate the heap's small free blocks for good, before forking long-lived children.

    Imports leave such blocks on hundreds of pages. Each fork would allocate them first, and so copy
    a whole page for a few bytes. A call leaks 0.5 MiB, so make it once after a round of imports.
    """
    if not hasattr(libc, "malloc_trim"):  # the sizes are glibc's
        return
    for size_bytes in reversed(HOLE_SIZES_BYTES):
        for _ in range(FILLED_BYTES_PER_SIZE // size_bytes):
            libc.malloc(ctypes.c_size_t(size_bytes))


def _drop_pages() -> None:
    """Drop clean, read-only file mappings; the kernel reloads their pages on demand.

    Writable mappings stay, as do read-only ones that were modified when they were loaded.
    """
    with open("/proc/self/smaps", "rb") as smaps:  # read line by line, because the file is large
        addresses = b""
        is_read_only_file = False
        for line in smaps:
            name, value, *rest = line.split(maxsplit=5)
            if not name.endswith(b":"):  # a mapping's first line: ADDRESSES PERMISSIONS ... PATH
                addresses = name
                is_read_only_file = b"w" not in value and rest[-1].startswith(b"/")
            elif name == b"Anonymous:" and value == b"0" and is_read_only_file:
                # "Anonymous: 0 kB" means that no page of the mapping has been modified.
                start, end = (int(address, 16) for address in addresses.split(b"-"))
                libc.madvise(ctypes.c_void_p(start), ctypes.c_size_t(end - start), _MADV_DONTNEED)


def _trim() -> None:
    """Return free heap memory to the operating system."""
    if hasattr(libc, "malloc_trim"):  # glibc only
        libc.malloc_trim(0)
