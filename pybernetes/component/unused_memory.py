"""Returns unused memory to the operating system."""

import asyncio
import ctypes
import gc
import time
from contextlib import suppress

SETTLED_AFTER_S = 5.0
"""Nothing of a service's start goes on for longer."""
TRIMMED_EVERY_S = 60.0
"""It takes some milliseconds of a process with a hundred MiB."""

COLLECTING_SHARE = 0.0002
"""Of the time, for full garbage collections. The collector's own thresholds count objects, so it
hardly ever frees the few large ones in cycles, such as the buffers of closed TLS connections."""

_MADV_DONTNEED = 4
_PAGE_BYTES = 4096
_SMALLEST_BLOCK_BYTES = 32
"""Of glibc's malloc, with its header."""
_GAP_BLOCKS_MAX = 10_000


async def give_back() -> None:
    """Give back what only the start needed, and then what work has left behind, for ever.

    A service that has taken in ten thousand objects at once would else keep half as much again.
    """
    await asyncio.sleep(SETTLED_AFTER_S)
    let_go()
    collect_at_s = 0.0
    while True:
        await asyncio.sleep(TRIMMED_EVERY_S)
        if time.monotonic() >= collect_at_s:
            began_s = time.thread_time()
            gc.collect()
            collect_at_s = time.monotonic() + (time.thread_time() - began_s) / COLLECTING_SHARE
        _trim()


def let_go() -> None:
    """Give back pages of programs and libraries that are as in their files, and free heap."""
    with suppress(OSError):  # not every system tells what a process has in memory
        _drop_pages()
    _trim()


def fill_gaps() -> None:
    """Use up the small gaps in the C heap, before a fork.

    Loading leaves about a thousand of them, and a fork copies a page for each one that it uses.
    malloc hands out the smallest gaps first, so a page of adjacent blocks means that none is left.
    """
    malloc = ctypes.CDLL(None).malloc
    malloc.restype = ctypes.c_size_t
    start = previous = 0
    for _ in range(_GAP_BLOCKS_MAX):
        address = malloc(1)
        if address != previous + _SMALLEST_BLOCK_BYTES:
            start = address
        elif address - start >= _PAGE_BYTES:
            return
        previous = address


def _drop_pages() -> None:
    """Give back pages that are as in their files, from where they come when they are needed again.

    Some that can only be read were written when they were loaded, and those that can be written may
    be at any time: they stay.
    """
    libc = ctypes.CDLL(None)
    with open("/proc/self/smaps") as told:  # line by line: it is long
        addresses, is_constant = "", False
        for line in told:
            name, value, *rest = line.split(maxsplit=5)
            if not name.endswith(":"):
                addresses, is_constant = name, "w" not in value and rest[-1].startswith("/")
            elif name == "Anonymous:" and value == "0" and is_constant:
                start, end = (int(each, 16) for each in addresses.split("-"))
                libc.madvise(ctypes.c_void_p(start), ctypes.c_size_t(end - start), _MADV_DONTNEED)


def _trim() -> None:
    """Give back free heap."""
    libc = ctypes.CDLL(None)
    if hasattr(libc, "malloc_trim"):  # glibc's own
        libc.malloc_trim(0)
