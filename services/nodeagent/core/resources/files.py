"""Formats and parses the interface files of cgroup v1 and v2. Pure.

Source: the kernel's Documentation/admin-guide/cgroup-v1 and cgroup-v2.rst; for weights
github.com/opencontainers/cgroups, utils.go.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import fields
from math import ceil, log2
from typing import Any, Final, NamedTuple

from pybernetes.primitives.dataclass import dataclass

from .groups import SHARES_MAX, SHARES_MIN, Values

WEIGHT_MIN = 1
WEIGHT_MAX = 10_000
NO_LIMIT_V1 = "-1"
NO_LIMIT_V2 = "max"
UNLIMITED: Final = 1 << 60
"""Larger limits mean unlimited: cgroup v1 reports that as the largest page-aligned value."""
_NANOS_PER_MICRO: Final = 1000


class Setting(NamedTuple):
    """A value to write to a cgroup interface file."""

    controller: str
    file: str
    text: str


class DiskIo(NamedTuple):
    """The I/O counters of a cgroup for one block device."""

    device: str
    """The block device number, as MAJOR:MINOR."""
    read_bytes: int
    written_bytes: int
    reads: int
    writes: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Usage:
    """A cgroup's cumulative counters and current usage."""

    cpu_ns: int = 0
    user_ns: int = 0
    system_ns: int = 0
    periods: int = 0
    throttled_periods: int = 0
    throttled_ns: int = 0
    memory_bytes: int = 0
    memory_peak_bytes: int = 0
    memory_limit_bytes: int = 0
    """The memory limit; 0 means unlimited."""
    working_set_bytes: int = 0
    """Memory usage minus inactive file pages."""
    rss_bytes: int = 0
    cache_bytes: int = 0
    mapped_bytes: int = 0
    swap_bytes: int = 0
    page_faults: int = 0
    major_page_faults: int = 0
    limit_hits: int = 0
    """How often the memory usage has reached the limit."""
    oom_kills: int = 0
    pids: int = 0
    disks: tuple[DiskIo, ...] = ()


def total(usages: Iterable[Usage]) -> Usage:
    """Sum several usages, excluding disk I/O and the memory limit."""
    all_usages = list(usages)
    names = {field.name for field in fields(Usage)} - {"disks", "memory_limit_bytes"}
    sums: dict[str, Any] = {
        name: sum(getattr(usage, name) for usage in all_usages) for name in names
    }
    return Usage(**sums)


def weight_of(shares: int) -> int:
    """Convert cgroup v1 CPU shares to a v2 weight; 1024 becomes 100."""
    if shares <= SHARES_MIN:
        return WEIGHT_MIN
    if shares >= SHARES_MAX:
        return WEIGHT_MAX
    # This curve maps the minimum, default and maximum shares (2, 1024 and 262144) to the minimum,
    # default and maximum weight (1, 100 and 10000).
    exponent = log2(shares)
    return ceil(10 ** ((exponent**2 + 125 * exponent) / 612 - 7 / 34))


def settings_v1(values: Values) -> Iterator[Setting]:
    """Yield the cgroup v1 writes, in an order that the kernel accepts."""
    if values.shares is not None:
        yield Setting("cpu", "cpu.shares", str(values.shares))
    if values.quota_us is not None:
        yield Setting("cpu", "cpu.cfs_period_us", str(values.period_us))
        yield Setting("cpu", "cpu.cfs_quota_us", str(values.quota_us or NO_LIMIT_V1))
    if values.memory_bytes is not None:
        yield Setting("memory", "memory.limit_in_bytes", str(values.memory_bytes or NO_LIMIT_V1))
    if values.pids is not None:
        # This file spells "no limit" as v2 does.
        yield Setting("pids", "pids.max", str(values.pids or NO_LIMIT_V2))
    for size, limit in values.huge_bytes.items():
        yield Setting("hugetlb", f"hugetlb.{size}.limit_in_bytes", str(limit))


def settings_v2(values: Values) -> Iterator[Setting]:
    """Yield the cgroup v2 writes, in an order that the kernel accepts."""
    if values.shares is not None:
        yield Setting("cpu", "cpu.weight", str(weight_of(values.shares)))
    if values.quota_us is not None:
        yield Setting("cpu", "cpu.max", f"{values.quota_us or NO_LIMIT_V2} {values.period_us}")
    if values.memory_bytes is not None:
        yield Setting("memory", "memory.max", str(values.memory_bytes or NO_LIMIT_V2))
        yield Setting("memory", "memory.swap.max", "0" if values.memory_bytes else NO_LIMIT_V2)
    if values.oom_group:
        yield Setting("memory", "memory.oom.group", "1")
    if values.pids is not None:
        yield Setting("pids", "pids.max", str(values.pids or NO_LIMIT_V2))
    for size, limit in values.huge_bytes.items():
        yield Setting("hugetlb", f"hugetlb.{size}.max", str(limit))


IO_BYTES_V1: Final = "blkio.throttle.io_service_bytes_recursive"
IO_OPERATIONS_V1: Final = "blkio.throttle.io_serviced_recursive"
READ_V1: Final = (
    ("blkio", IO_BYTES_V1),
    ("blkio", IO_OPERATIONS_V1),
    ("cpuacct", "cpuacct.usage"),
    ("cpuacct", "cpuacct.stat"),
    ("cpu", "cpu.stat"),
    ("memory", "memory.stat"),
    ("memory", "memory.usage_in_bytes"),
    ("memory", "memory.max_usage_in_bytes"),
    ("memory", "memory.limit_in_bytes"),
    ("memory", "memory.failcnt"),
    ("memory", "memory.oom_control"),
    ("pids", "pids.current"),
)
"""The controllers and files that `usage_v1` needs."""
READ_V2: Final = (
    "cpu.stat",
    "memory.stat",
    "memory.current",
    "memory.peak",
    "memory.max",
    "memory.events",
    "memory.swap.current",
    "pids.current",
    "io.stat",
)
"""The files that `usage_v2` needs."""
TOTALS: Final = frozenset(
    ("cpuacct.usage", "memory.stat", "memory.usage_in_bytes", "cpu.stat", "memory.current")
)
"""The files, of both cgroup versions, that suffice for the CPU time and the memory in use."""


def usage_v1(contents: Mapping[str, str], ticks_per_s: int) -> Usage:
    """Parse the contents of the `READ_V1` files; missing ones count as zero."""
    times = numbers(contents.get("cpuacct.stat", ""))
    cpu = numbers(contents.get("cpu.stat", ""))
    memory = numbers(contents.get("memory.stat", ""))
    used = _parse_number(contents.get("memory.usage_in_bytes"))
    tick_ns = 1_000_000_000 // ticks_per_s
    return Usage(
        cpu_ns=_parse_number(contents.get("cpuacct.usage")),
        user_ns=times.get("user", 0) * tick_ns,
        system_ns=times.get("system", 0) * tick_ns,
        periods=cpu.get("nr_periods", 0),
        throttled_periods=cpu.get("nr_throttled", 0),
        throttled_ns=cpu.get("throttled_time", 0),
        memory_bytes=used,
        memory_peak_bytes=_parse_number(contents.get("memory.max_usage_in_bytes")),
        memory_limit_bytes=_parse_limit(contents.get("memory.limit_in_bytes")),
        working_set_bytes=max(0, used - memory.get("total_inactive_file", 0)),
        rss_bytes=memory.get("total_rss", 0),
        cache_bytes=memory.get("total_cache", 0),
        mapped_bytes=memory.get("total_mapped_file", 0),
        swap_bytes=memory.get("total_swap", 0),
        page_faults=memory.get("total_pgfault", 0),
        major_page_faults=memory.get("total_pgmajfault", 0),
        limit_hits=_parse_number(contents.get("memory.failcnt")),
        oom_kills=numbers(contents.get("memory.oom_control", "")).get("oom_kill", 0),
        pids=_parse_number(contents.get("pids.current")),
        disks=tuple(_disks_v1(contents.get(IO_BYTES_V1, ""), contents.get(IO_OPERATIONS_V1, ""))),
    )


def usage_v2(contents: Mapping[str, str]) -> Usage:
    """Parse the contents of the `READ_V2` files; missing ones count as zero."""
    cpu = numbers(contents.get("cpu.stat", ""))
    memory = numbers(contents.get("memory.stat", ""))
    used = _parse_number(contents.get("memory.current"))
    events = numbers(contents.get("memory.events", ""))
    return Usage(
        cpu_ns=cpu.get("usage_usec", 0) * _NANOS_PER_MICRO,
        user_ns=cpu.get("user_usec", 0) * _NANOS_PER_MICRO,
        system_ns=cpu.get("system_usec", 0) * _NANOS_PER_MICRO,
        periods=cpu.get("nr_periods", 0),
        throttled_periods=cpu.get("nr_throttled", 0),
        throttled_ns=cpu.get("throttled_usec", 0) * _NANOS_PER_MICRO,
        memory_bytes=used,
        memory_peak_bytes=_parse_number(contents.get("memory.peak")),
        memory_limit_bytes=_parse_limit(contents.get("memory.max")),
        working_set_bytes=max(0, used - memory.get("inactive_file", 0)),
        rss_bytes=memory.get("anon", 0),
        cache_bytes=memory.get("file", 0),
        mapped_bytes=memory.get("file_mapped", 0),
        swap_bytes=_parse_number(contents.get("memory.swap.current")),
        page_faults=memory.get("pgfault", 0),
        major_page_faults=memory.get("pgmajfault", 0),
        limit_hits=events.get("max", 0),
        oom_kills=events.get("oom_kill", 0),
        pids=_parse_number(contents.get("pids.current")),
        disks=tuple(_disks_v2(contents.get("io.stat", ""))),
    )


def _disks_v1(bytes_text: str, operations_text: str) -> Iterator[DiskIo]:
    """Combine the two blkio files, which count bytes and operations."""
    sizes = _blkio_counters(bytes_text)
    counts = _blkio_counters(operations_text)
    for device in dict.fromkeys(device for device, _ in sizes):
        yield DiskIo(
            device,
            read_bytes=sizes.get((device, "Read"), 0),
            written_bytes=sizes.get((device, "Write"), 0),
            reads=counts.get((device, "Read"), 0),
            writes=counts.get((device, "Write"), 0),
        )


def _blkio_counters(text: str) -> dict[tuple[str, str], int]:
    """Parse lines such as `254:0 Read 4096`, by device and operation."""
    counters = {}
    for line in text.splitlines():
        match line.split():
            case [device, operation, number, *_]:
                counters[device, operation] = int(number)
    return counters


def _disks_v2(text: str) -> Iterator[DiskIo]:
    """Read lines such as `254:0 rbytes=4096 wbytes=0 rios=1 wios=0`."""
    for device, *pairs in filter(None, map(str.split, text.splitlines())):
        values = {key: value for key, _, value in (pair.partition("=") for pair in pairs)}
        if "rbytes" in values:  # a device without any I/O has no counters
            yield DiskIo(
                device,
                read_bytes=_parse_number(values.get("rbytes")),
                written_bytes=_parse_number(values.get("wbytes")),
                reads=_parse_number(values.get("rios")),
                writes=_parse_number(values.get("wios")),
            )


def numbers(text: str) -> dict[str, int]:
    """Parse `name number` lines."""
    pairs = (line.split() for line in text.splitlines())
    return {pair[0]: int(pair[1]) for pair in pairs if len(pair) == 2 and pair[1].isdigit()}


def _parse_number(text: str | None) -> int:
    return int(text) if text and text.strip().isdigit() else 0


def _parse_limit(text: str | None) -> int:
    """Parse a memory limit; return 0 for no limit, which v2 reports as `max`."""
    limit = _parse_number(text)
    return 0 if limit >= UNLIMITED else limit
