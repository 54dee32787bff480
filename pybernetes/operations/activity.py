"""Reports on standard error what a long command is doing, also if that is a pipe or a file.

A report is a line such as "10 s  still working". A timer signal triggers it, not a thread, because
a process with a second thread can neither fork nor enter a namespace.
"""

import os
import re
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

INTERVAL_S: Final = 5.0
"""The time between reports. A command that finishes sooner reports nothing."""
REPORT: Final = re.compile(r"^ +\d+ s  still .*\n", re.MULTILINE)
"""Matches the line of a report, for callers that capture a command's standard error."""

_current_text = ""


def doing(text: str) -> None:
    """Set the text of the following reports, if there are any."""
    global _current_text
    _current_text = text


@contextmanager
def reporting(text: str) -> Iterator[None]:
    """Report during a block, unless `text` is empty. Only for the main thread of a command."""
    if not text:
        yield
        return
    started_s = time.monotonic()

    def report(*_: object) -> None:
        line = f"  {time.monotonic() - started_s:5.0f} s  still {_current_text}\n"
        with suppress(OSError):
            os.write(2, os.fsencode(line))  # not `print`, which the signal may have interrupted

    doing(text)
    previous_handler = signal.signal(signal.SIGALRM, report)
    previous_timer = signal.setitimer(signal.ITIMER_REAL, INTERVAL_S, INTERVAL_S)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, *previous_timer)
        signal.signal(signal.SIGALRM, previous_handler)


def stop() -> None:
    """End the reports before an exec, whose program the signal would kill."""
    signal.setitimer(signal.ITIMER_REAL, 0)
