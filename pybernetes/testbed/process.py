"""Runs a program under test, collects its output, and tells whether its threads are working.

The program is not our direct child. In between is the script `reaper.py`, whose standard error
carries the program's output. This module also imports the script, for its signal and /proc helpers.
"""

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from pybernetes.formats.proc_files import parse_stat
from pybernetes.linux import IS_LINUX
from pybernetes.linux.pids import tree_cpu_ticks

from . import reaper

READ_BYTES = 65_536
START_S = 60.0
"""How long the reaper may take to start the program, or to kill its descendants."""
RESTING = ("S", "I", "Z", "X")
"""The thread states of proc(5) in which a thread neither runs nor waits for a CPU or a disk."""
PYTHON = (sys.executable, "-I", "-S")
"""The interpreter for the reaper, which ignores PYTHON* variables and site-packages."""


class Reaper(NamedTuple):
    """How to start a reaper: its script and arguments, and the descriptors that it inherits."""

    arguments: tuple[str, ...] = (reaper.__file__,)
    descriptors: tuple[int, ...] = ()


ON_THE_HOST = Reaper()
"""The plain reaper, which creates no namespaces."""


class Process:
    """One run of a command, below a reaper that leaves nothing running when we exit."""

    def __init__(
        self,
        command: Sequence[str],
        env: Mapping[str, str],
        cwd: Path | None,
        on_output: Callable[[bytes], None],
        parent: Reaper = ON_THE_HOST,
    ) -> None:
        """Start the command. Raises OSError if `cwd` does not exist."""
        self.pid = 0
        """The program's PID; 0 until the reaper has reported it."""
        self.exit_code: int | None = None
        """The program's exit code, negative for a signal; None while it runs."""
        self._on_output = on_output
        self._failure = ""
        self._started = asyncio.Event()
        self._ended = asyncio.Event()
        self._reaper = subprocess.Popen(
            (*PYTHON, *parent.arguments, *command),
            pass_fds=parent.descriptors,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=env,
            cwd=cwd,
            start_new_session=True,
        )
        assert self._reaper.stdout is not None
        assert self._reaper.stderr is not None
        self._reports_fd = self._reaper.stdout.fileno()
        self._output_fd = self._reaper.stderr.fileno()
        os.set_blocking(self._output_fd, False)
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(self._reports_fd, self._read_reports)
        self._loop.add_reader(self._output_fd, self._read_output)

    async def started(self) -> None:
        """Wait until the program runs. Raises OSError if it cannot be executed."""
        async with asyncio.timeout(START_S):
            await self._started.wait()
        if not self.pid:
            raise OSError(self._failure or "its parent process failed")

    @property
    def has_ended(self) -> bool:
        """Whether the program and all its descendants are gone."""
        return self._ended.is_set()

    async def ended(self, timeout_s: float | None = START_S) -> None:
        """Wait until `has_ended`. Raises TimeoutError."""
        async with asyncio.timeout(timeout_s):
            await self._ended.wait()

    def terminate(self) -> None:
        """Send SIGTERM to the program alone, as a container runtime does."""
        if self.pid and not self.has_ended:
            reaper.send(self.pid, signal.SIGTERM)

    def kill(self) -> None:
        """Send SIGKILL to the process group at once; the reaper kills any other descendants."""
        if self.pid and not self.has_ended:
            reaper.send(-self.pid, signal.SIGKILL)
        assert self._reaper.stdin is not None
        self._reaper.stdin.close()

    def activity(self) -> tuple[bool, int]:
        """Return whether any thread of any descendant has work, and their CPU time in ticks.

        A thread that waits for a CPU has work. Without /proc, only CPU time shows work.
        """
        if not IS_LINUX:
            return False, tree_cpu_ticks(self.pid)
        has_work = False
        ticks = 0
        pids = [self._reaper.pid, self.pid]
        for pid in pids:  # the loop appends children, and so walks the whole process tree
            for thread in reaper.threads(pid):
                if stat := parse_stat(os.fsdecode(reaper.read(f"{thread}/stat"))):
                    has_work |= stat.state not in RESTING
                    ticks += stat.cpu_ticks
                pids += [child for child in reaper.children(thread) if child not in pids]
        return has_work, ticks

    def _read_output(self) -> None:
        with suppress(BlockingIOError):
            if chunk := os.read(self._output_fd, READ_BYTES):
                self._on_output(chunk)
            else:
                self._loop.remove_reader(self._output_fd)

    def _read_reports(self) -> None:
        """Read the reaper's lines: first the pid or a start error, and later the exit code."""
        lines = os.read(self._reports_fd, READ_BYTES).decode().splitlines()
        for line in lines:
            if self.pid:
                self.exit_code = int(line)
            elif line.isdecimal():
                self.pid = int(line)
            else:
                self._failure = line
        if not lines:  # end of file
            self._on_reaper_exit()
        self._started.set()

    def _on_reaper_exit(self) -> None:
        if self.exit_code is None:  # the reaper itself was killed
            self.kill()
            self.exit_code = -signal.SIGKILL
        self._read_output()
        self._loop.remove_reader(self._reports_fd)
        self._loop.remove_reader(self._output_fd)
        self._reaper.__exit__(None, None, None)  # closes the pipes; it has exited
        self._ended.set()
