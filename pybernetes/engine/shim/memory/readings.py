"""Reads the memory counters of processes, at three costs.

`cpu_ns` takes under a microsecond, and shows whether a process can have changed at all. `read`
takes some tens of microseconds. `read_exact` walks the page tables, which takes milliseconds.
"""

import os
import re
import time
from contextlib import suppress
from typing import NamedTuple

from pybernetes.formats import proc_files

from ..protocol import PROCESS_NAME
from .peaks import Sample

CPUCLOCK_SCHED = 2
BLOCK_BYTES = 512
READ_BYTES = 64 << 10
_SIZES = re.compile(r"\n(VmSize|VmHWM|VmRSS|RssAnon|RssShmem|VmData|VmSwap):\s*(\d+)")
_SHARED_WRITABLE = re.compile(r"^(\w+)-(\w+) rw.s ", re.MULTILINE)
_SHARED_MEMORY_PSS = re.compile(
    r"^\S+ ...s \S+ \S+ \d+ +(?:/dev/zero|/SYSV|/memfd:|/dev/shm/|\[anon_shmem:).*\n"
    r"(?:.*\n)*?Pss: +(\d+)",
    re.MULTILINE,
)
_SMAPS_ANONYMOUS = re.compile(r"\nPss: +(\d+).*\n(?:.*\n)*?Anonymous: +(\d+)")


class Reading(NamedTuple):
    """A process at one time."""

    parent: int
    start_ticks: int
    is_shim: bool
    """Whether it is one of our own processes, such as a logger or a tracer. None is charged."""
    sample: Sample
    mapped_bytes: int
    """The size of all mappings but the private writable ones."""


class Exact(NamedTuple):
    """A process's share of charged pages, in bytes. A page of N processes counts 1/N for each."""

    anonymous: int = 0
    shared: int = 0
    lazily_freed: int = 0
    """Pages that still look anonymous, but which the kernel may reclaim (MADV_FREE)."""


def cpu_ns(pid: int) -> int | None:
    """Return the CPU time of a process; None if it has been reaped, or `pid` is a thread's."""
    try:
        return time.clock_gettime_ns(~pid << 3 | CPUCLOCK_SCHED)  # as clock_getcpuclockid(3)
    except OSError:
        return None


def read_stat(pid: int) -> proc_files.Stat | None:
    return proc_files.parse_stat(_read(pid, "stat"))


def read(pid: int, previous: Reading | None) -> Reading | None:
    """Return a new reading; None if the process has exited."""
    # `stat` comes first. If an exec lies between the two files, the memory of the old program is
    # then not taken for that of the new one.
    stat = read_stat(pid)
    thread, sizes = _read_sizes(pid)
    if stat is None or not sizes:
        return None
    mapped_bytes = sizes["VmSize"] - sizes.get("VmData", 0)
    is_shim = stat.name == PROCESS_NAME
    if previous is not None and previous.mapped_bytes == mapped_bytes:
        writable_files = previous.sample.writable_files
    else:
        writable_files = 0 if is_shim else _shared_writable_bytes(thread)
    sample = Sample(
        resident=sizes["VmRSS"],
        peak=sizes.get("VmHWM", 0),
        # gVisor shows only the resident size, which `read_exact` corrects.
        anonymous=sizes.get("RssAnon", sizes["VmRSS"]) + sizes.get("VmSwap", 0),
        shared=sizes.get("RssShmem", 0),
        writable_files=writable_files,
        faults=stat.minor_faults,
        child_faults=stat.children_minor_faults,
        has_executed=stat.has_executed,
    )
    return Reading(
        parent=stat.parent,
        start_ticks=stat.start_ticks,
        is_shim=is_shim,
        sample=sample,
        mapped_bytes=mapped_bytes,
    )


def read_exact(pid: int) -> Exact:
    """Return what a process is charged; nothing if it has exited."""
    thread, sizes = _read_sizes(pid)
    if not sizes:
        return Exact()
    rollup = proc_files.parse_sizes(_read(thread, "smaps_rollup"))
    has_rollup = "Pss_Anon" in rollup  # since Linux 5.3
    smaps = _read(thread, "smaps") if sizes.get("RssShmem") or not has_rollup else ""
    if has_rollup:
        anonymous_kib = rollup["Pss_Anon"] + rollup["SwapPss"]
    elif smaps:
        mappings = _SMAPS_ANONYMOUS.findall(smaps)
        anonymous_kib = sum(min(int(share), int(anonymous)) for share, anonymous in mappings)
    else:
        return _without_page_tables(pid)
    lazily_freed_kib = rollup.get("LazyFree", 0)
    return Exact(
        anonymous=max(0, anonymous_kib - lazily_freed_kib) << 10,
        # Only shared memory counts. An image or a volume may also lie on a tmpfs.
        shared=sum(map(int, _SHARED_MEMORY_PSS.findall(smaps))) << 10,
        lazily_freed=lazily_freed_kib << 10,
    )


def _without_page_tables(pid: int) -> Exact:
    """Return the charge of a process that hides its mappings, as one that is not dumpable does."""
    reading = read(pid, previous=None)
    if reading is None or not reading.sample.has_executed:  # a fork may share all its pages
        return Exact()
    return Exact(anonymous=reading.sample.anonymous)


def mount_namespace(pid: int) -> str:
    """Return the name of a process's mount namespace; "" if it has exited or is not ours."""
    try:
        return os.readlink(f"/proc/{pid}/ns/mnt")
    except OSError:
        return ""


def used_bytes(volume: str) -> int:
    """Return the size of the files in a memory volume; 0 if it does not exist."""
    try:
        if not os.path.ismount(volume):  # its node cannot mount
            return _tree_bytes(volume)
        info = os.statvfs(volume)
    except FileNotFoundError:
        return 0
    return (info.f_blocks - info.f_bfree) * info.f_frsize


def _tree_bytes(top: str) -> int:
    blocks_by_inode = {}  # a file may have several links
    for directory, _, names in os.walk(top):
        for name in names:
            with suppress(OSError):  # the container has just removed it
                info = os.lstat(f"{directory}/{name}")
                blocks_by_inode[info.st_ino] = info.st_blocks
    return sum(blocks_by_inode.values()) * BLOCK_BYTES


def _read_sizes(pid: int) -> tuple[int, dict[str, int]]:
    """Return the ID of a thread that has the process's memory, and the sizes in its `status`.

    That is the main thread, unless it has exited before the others.
    """
    if sizes := _parse_sizes(pid):
        return pid, sizes
    try:
        threads = os.listdir(f"/proc/{pid}/task")
    except OSError:
        return pid, {}
    for thread in map(int, threads):
        if sizes := _parse_sizes(thread):
            return thread, sizes
    return pid, {}


def _parse_sizes(thread: int) -> dict[str, int]:
    return {name: int(kib) << 10 for name, kib in _SIZES.findall(_read(thread, "status"))}


def _shared_writable_bytes(thread: int) -> int:
    ranges = _SHARED_WRITABLE.findall(_read(thread, "maps"))
    return sum(int(end, 16) - int(start, 16) for start, end in ranges)


def _read(pid: int, name: str) -> str:
    """Return a file of /proc/PID, or "". `pids.read_proc_file` takes twice as long."""
    try:
        descriptor = os.open(f"/proc/{pid}/{name}", os.O_RDONLY)
    except FileNotFoundError, ProcessLookupError, PermissionError:
        return ""
    try:
        chunks = []
        while chunk := os.read(descriptor, READ_BYTES):
            chunks.append(chunk)
    except ProcessLookupError, PermissionError:
        return ""
    finally:
        os.close(descriptor)
    return b"".join(chunks).decode("latin-1")
