"""Checks that a healthy cluster has logged no error, and no warning without a fix."""

import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

LINE = re.compile(r"timestamp=\S+ level=(?P<level>\w+) (?P<message>.*)")
EVENT = re.compile(r'\bevent=("[^"]*"|\S+)')
FIX = re.compile(r" fix=|\. Fix: ")


def complaints(log: str, starts: int) -> Iterator[str]:
    """Yield the lines of one log that a healthy cluster must not write. Pure.

    A warning is allowed if it names a fix, and only once for each of the cluster's `starts`.
    A line without a level is never allowed: it comes from a traceback, from a library such as
    gRPC's core, or from a supervisor that restarts a service.
    """
    warnings: Counter[str] = Counter()
    for line in log.splitlines():
        parsed = LINE.match(line)
        if parsed and parsed["level"] == "info":
            continue
        event = EVENT.search(line)
        if parsed and parsed["level"] == "warning" and event and FIX.search(line):
            warnings[event[0]] += 1
            if warnings[event[0]] <= starts:
                continue
        yield line


def assert_healthy(directory: Path, *, starts: int) -> None:
    """Check the logs of all services and of the supervisor, after so many runs of `up`."""
    logs = sorted(directory.glob("*.log"))
    assert logs, f"there is no log in {directory}"
    found = [
        f"{path.name}: {line}"
        for path in logs
        for line in complaints(path.read_text(errors="replace"), starts)
    ]
    assert not found, "\n".join(found)
