"""Crash reports, so that a test or a chaos run notices a crash although the service is restarted.

A process that exits with a traceback appends it to the collectors' files. It creates no file:
without a collector nothing is written.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

VARIABLE = "PYBERNETES_CRASH_REPORTS"
"""The environment variable that names the file of the collector that started this process or an
ancestor.
"""
LINK = "crash-reports"
"""A symlink in a cluster's run directory to the file of a collector that started later."""
END = "\0"

links: list[Path] = []
"""The links through which this process reports."""


class Fatal(Exception):
    """An intentional fatal error: the service exits with status 1 and the message, without a crash
    report.
    """


def report_through(link: Path) -> None:
    """Make this process and its forks also report to the collector at `link`."""
    links.append(link)


def report(program: str, error: BaseException) -> None:
    """Report the error with which this process is about to exit."""
    import traceback

    text = f"{program} crashed (pid {os.getpid()}):\n{''.join(traceback.format_exception(error))}"
    for path in (os.environ.get(VARIABLE, ""), *map(str, links)):
        # Usually there is no collector. The traceback is in the process's log in any case.
        with suppress(OSError), open(os.open(path, os.O_WRONLY | os.O_APPEND), "wb", 0) as file:
            file.write((text + END).encode(errors="backslashreplace"))


@contextmanager
def collecting(link: Path | None = None) -> Iterator[Callable[[], list[str]]]:
    """Yield a function that returns the reports since its last call. Raises OSError.

    With `link`, it collects from the running processes that report through it; otherwise from all
    processes that start within the block, which then do not report to an outer block.
    """
    import tempfile

    with ExitStack() as stack:
        file = stack.enter_context(tempfile.NamedTemporaryFile(prefix="pybernetes-crashes-"))
        if link is None:
            os.chmod(file.name, 0o622)  # tests run clusters as other users
            stack.callback(os.environ.__setitem__, VARIABLE, os.environ.get(VARIABLE, ""))
            os.environ[VARIABLE] = file.name
        else:
            link.unlink(missing_ok=True)
            link.symlink_to(file.name)
            stack.callback(link.unlink, missing_ok=True)
        yield lambda: [each for each in file.read().decode(errors="replace").split(END) if each]
