"""Crash reports, so that a test or a chaos run notices a crash although the service is restarted.

A collector is a process inside a `collecting` block, which owns a temporary file. A crashing
process appends its traceback to the files of its collectors. It never creates such a file, so
without a collector nothing is written.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

VARIABLE = "PYBERNETES_CRASH_REPORTS"
"""The environment variable through which processes inherit the path of their collector's file."""
LINK = "crash-reports"
"""The name of a symlink in a cluster's run directory that points to a collector's file.

A collector that starts after the cluster needs it, since running processes cannot inherit VARIABLE.
"""
END = "\0"
"""The terminator of each report in the file."""

links: list[Path] = []
"""The links through which this process reports."""


class Fatal(Exception):
    """An intentional exit with status 1 and this message. It causes no crash report."""


def report_through(link: Path) -> None:
    """Make this process and its forks also report to the collector at `link`."""
    links.append(link)


def report(program: str, error: BaseException) -> None:
    """Report the error with which this process is about to exit."""
    import traceback

    text = f"{program} crashed (pid {os.getpid()}):\n{''.join(traceback.format_exception(error))}"
    for path in (os.environ.get(VARIABLE, ""), *map(str, links)):
        # Usually there is no collector. The traceback is in the process's log in any case.
        with suppress(OSError):
            descriptor = os.open(path, os.O_WRONLY | os.O_APPEND)
            with open(descriptor, "wb", buffering=0) as file:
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
            # Restore the variable's previous value when the block ends.
            stack.callback(os.environ.__setitem__, VARIABLE, os.environ.get(VARIABLE, ""))
            os.environ[VARIABLE] = file.name
        else:
            link.unlink(missing_ok=True)
            link.symlink_to(file.name)
            stack.callback(link.unlink, missing_ok=True)

        def read_new_reports() -> list[str]:
            texts = file.read().decode(errors="replace").split(END)
            return [text for text in texts if text]

        yield read_new_reports
