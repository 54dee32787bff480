"""Finds internal errors in a cluster's logs and Events."""

import re
from pathlib import Path

from pybernetes.cluster.log_file import SIZE_BYTES_MAX

INTERNAL_ERROR = re.compile(
    r"Traceback|Fatal Python error|never (awaited|retrieved)|destroyed but it is pending"
    r"|Bad file descriptor|Too many open files|reason=InternalError"
)
EXCERPT_CHARS = 4_000


def is_internal_error(log: str, line: str) -> bool:
    """Return whether a line of a log shows a bug. Pure.

    The proxy's errors without a traceback describe the host, such as a port that is in use.
    """
    is_error = re.match(r"timestamp=\S+ level=(error|critical) ", line) is not None
    return bool(INTERNAL_ERROR.search(line)) or (is_error and not log.startswith("proxy."))


def problems(directory: Path) -> list[str]:
    """Return the first internal error of each log, and the logs that are not rotated."""
    found = []
    for path in sorted(directory.glob("*")):
        text = path.read_text(errors="replace")
        if len(text) > 2 * SIZE_BYTES_MAX:
            found.append(f"{path.name} is not rotated")
        if errors := [line for line in text.splitlines() if is_internal_error(path.name, line)]:
            first = errors[0].replace("\\n", "\n")[:EXCERPT_CHARS]
            found.append(f"{path.name} has {len(errors)} internal errors; the first:\n{first}")
    return found
