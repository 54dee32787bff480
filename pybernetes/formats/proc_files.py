"""The text files of /proc, except mountinfo. Source: proc(5).

Other programs choose the names of processes, cgroups and interfaces, so a name can have any byte.
Only a newline ends a line, whereas `str.splitlines` also splits at other characters. Kernels,
gVisor and lxcfs each print some lines in their own way, so a parser skips what it does not know.
"""

from typing import NamedTuple

CGROUP_V2 = ""
"""The key of the cgroup v2 hierarchy in the result of `parse_cgroups`."""
PF_FORKNOEXEC = 0x00000040
PF_KTHREAD = 0x00200000
_DIGITS_MAX = 20
"""The length of the largest 64-bit number."""


class Stat(NamedTuple):
    """The fields of /proc/PID/stat that Pybernetes uses."""

    name: str
    state: str
    """A letter such as R (running), S (sleeping), T (stopped) or Z (zombie)."""
    parent: int
    cpu_ticks: int
    children_cpu_ticks: int
    """The CPU time of the children that it has reaped."""
    start_ticks: int
    """The time from the boot to its start."""
    arguments_start: int
    """This address and the next two are 0 if the kernel hides them."""
    arguments_end: int
    environment_end: int
    is_kernel_thread: bool
    minor_faults: int
    children_minor_faults: int
    has_executed: bool
    """Whether it has executed a program since its fork."""


class IdRange(NamedTuple):
    """A line of /proc/PID/uid_map or gid_map."""

    first: int
    outer_first: int
    length: int


class CpuStat(NamedTuple):
    """The totals of /proc/stat."""

    busy_ticks: int
    booted_at_s: int
    """The time of the boot, since the epoch."""


def parse_stat(text: str) -> Stat | None:
    """Parse `PID (NAME) STATE ...`; None for the empty file of a process that has just exited."""
    pid_and_name, _, after_name = text.rpartition(")")
    # proc(5) numbers the fields from 1, and the state is the third.
    fields = dict(enumerate(after_name.split(), start=3))
    if not fields:
        return None

    def number(position: int) -> int:
        return int(fields.get(position, 0))

    return Stat(
        name=pid_and_name.partition("(")[2],
        state=fields[3],
        parent=number(4),
        cpu_ticks=number(14) + number(15),
        children_cpu_ticks=number(16) + number(17),
        start_ticks=number(22),
        arguments_start=number(48),
        arguments_end=number(49),
        environment_end=number(51),
        is_kernel_thread=bool(number(9) & PF_KTHREAD),
        minor_faults=number(10),
        children_minor_faults=number(11),
        has_executed=not number(9) & PF_FORKNOEXEC,
    )


def parse_status(text: str) -> dict[str, str]:
    """Parse the `Name: value` lines of /proc/PID/status."""
    parts = (line.partition(":") for line in text.split("\n"))
    return {name: value.strip(" \t") for name, colon, value in parts if colon}


def parse_sizes(text: str) -> dict[str, int]:
    """Parse the `Name: 12 kB` lines of /proc/meminfo or /proc/PID/smaps_rollup, in KiB."""
    values = ((name, value.partition(" ")[0]) for name, value in parse_status(text).items())
    return {name: int(value) for name, value in values if is_number(value)}


def parse_cgroups(text: str) -> dict[str, str]:
    """Parse the `ID:CONTROLLERS:PATH` lines of /proc/PID/cgroup; return each controller's path."""
    paths: dict[str, str] = {}
    for line in text.split("\n"):
        match line.split(":", 2):
            case [hierarchy_id, controllers, path] if is_number(hierarchy_id):
                paths |= dict.fromkeys(controllers.split(","), path)
    return paths


def parse_id_map(text: str) -> list[IdRange]:
    """Parse /proc/PID/uid_map or gid_map."""
    rows = (line.split() for line in text.split("\n"))
    return [
        IdRange(*map(int, row))
        for row in rows
        if len(row) == len(IdRange._fields) and all(map(is_number, row))
    ]


def parse_cpu_stat(text: str) -> CpuStat:
    """Parse /proc/stat. Raises ValueError."""
    # The columns after `idle` are iowait, irq, softirq and steal. A sandbox may leave them out.
    user, nice, system, _idle, *others = _stat_line(text, "cpu", count_min=4)
    busy_ticks = user + nice + system + sum(others[1:4])
    booted_at_s, *_ = _stat_line(text, "btime", count_min=1)
    return CpuStat(busy_ticks=busy_ticks, booted_at_s=booted_at_s)


def _stat_line(text: str, name: str, *, count_min: int) -> list[int]:
    for line_number, line in enumerate(text.split("\n"), start=1):
        if line.startswith(f"{name} "):
            values = line.split()[1:]
            if len(values) < count_min or not all(map(is_number, values)):
                raise ValueError(f"/proc/stat, line {line_number}: cannot parse {line!r}")
            return [int(value) for value in values]
    raise ValueError(f"/proc/stat has no line for {name}")


def parse_interface_counters(text: str) -> dict[str, list[int]]:
    """Parse /proc/PID/net/dev; return the 16 counters of each interface."""
    counters = {}
    for name, columns in parse_status(text).items():  # the two header lines have no colon
        values = columns.split()
        if len(values) == 16 and all(map(is_number, values)):
            counters[name.lstrip(" ")] = [int(value) for value in values]
    return counters


def printable(name: str) -> str:
    """Replace the bytes of a name that are not UTF-8, so that it can be sent as JSON."""
    return name.encode(errors="surrogateescape").decode(errors="replace")


def is_number(text: str) -> bool:
    """Return whether a text is an unsigned decimal number, as the kernel prints them."""
    return text.isascii() and text.isdigit() and len(text) <= _DIGITS_MAX
