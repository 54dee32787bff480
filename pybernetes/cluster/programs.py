"""Runs a cluster's programs as forks of a process that has preloaded them."""

import gc
import importlib
import io
import os
import signal
import sys
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from types import ModuleType
from typing import Any

from pybernetes.linux.process_title import set_process_title

from . import forks, titles
from .log_file import LogFile, last_line

MODULES = {
    f"pybernetes-{service}": f"pybernetes.services.{service}.__main__"
    for service in ("store", "apiserver", "scheduler", "controller", "nodeagent", "proxy")
} | {"pybernetes-simulated-nodes": "pybernetes.services.nodeagent.simulated.__main__"}
"""Program entry points; these match the console scripts in pyproject.toml."""
ON_DEMAND = {
    "pybernetes-autoscaler": "pybernetes.cluster.autoscaler",
    "pybernetes-kind-node": "pybernetes.operations.kind.node",
    "pybernetes-machine": "pybernetes.operations.machines.agent",
}
"""Programs that are imported only by clusters that run them."""


def load(program: str) -> ModuleType:
    """Import a program, so that forks of this process share its modules."""
    return importlib.import_module(ON_DEMAND.get(program) or MODULES[program])


def run(
    name: str,
    program: str,
    flags: Sequence[str],
    directory: Path,
    log: Path,
    prepare: Callable[[], None] | None = None,
) -> int:
    """Turn this freshly forked process into a program, as exec would; return its exit code.

    `name` becomes the process's name, and `program` is a key of MODULES or ON_DEMAND. On Linux the
    program runs in this interpreter; on macOS, `forks.run_as` starts a new one. `prepare` is called
    first, in the interpreter that runs the program.
    """
    detach(directory, log)
    argv = [program, *flags]
    title = titles.of(program, directory, flags)
    return forks.run_as(title, partial(_main, name, title, argv, log, prepare))


def _main(
    name: str, title: str, argv: list[str], log: Path, prepare: Callable[[], None] | None
) -> int:
    write_to(log)  # again, because on macOS this is a new interpreter
    if prepare is not None:
        prepare()
    sys.argv = argv
    set_process_title(name, title)
    code: int = load(argv[0]).main()
    return code


def detach(directory: Path, log: Path) -> None:
    """Give a fork its own session, signal handlers, output and working directory."""
    os.setsid()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, signal.SIG_DFL)
    write_to(log)
    os.chdir(directory)
    gc.enable()  # the parent turns it off while it imports the programs


def write_to(log: Path) -> None:
    """Read standard input from /dev/null; write standard output and error to a log."""
    devnull = os.open(os.devnull, os.O_RDWR | os.O_CLOEXEC)
    for standard in (0, 1, 2):
        os.dup2(devnull, standard)
    os.close(devnull)
    file: Any = LogFile(log)
    sys.stdout = sys.stderr = io.TextIOWrapper(
        file, encoding="utf-8", errors="backslashreplace", line_buffering=True
    )


def exit_reason(log: Path, code: int) -> str:
    """Return why a process exited: its exit code or signal, and its last log line."""
    reason = forks.describe_exit(code)
    line = last_line(log) if code > 0 else ""
    return f"{reason}: {line}" if line else reason
