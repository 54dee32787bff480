"""Runs the user's check command, which says whether the application holds."""

import asyncio
import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from pybernetes import uninterrupted
from pybernetes.cluster import forks
from pybernetes.primitives.dataclass import dataclass

from .report import Request

INTERVAL_S = 1.0
"""The pause between the end of one run and the next."""
OUTPUT_BYTES_MAX = 2_000
"""How much of the end of a failed run's output is kept."""


@dataclass(frozen=True, slots=True)
class Check:
    """A shell command that exits with 0 while the application holds."""

    command: str
    timeout_s: float
    kubeconfig: Path

    async def run(self) -> Request:
        """Run the command once. The error has its exit code and the end of its output."""
        started_s = time.monotonic()
        # With a pipe, a program that the command leaves in the background would delay the result.
        with tempfile.TemporaryFile() as output:
            problem = await self._execute(output.fileno())
            output.seek(max(0, output.seek(0, os.SEEK_END) - OUTPUT_BYTES_MAX))
            last_output = output.read().decode(errors="replace")
        error = f"{problem}\n{last_output}".strip() if problem else ""
        return Request(started_s, time.monotonic(), error)

    async def repeat(
        self, runs: list[Request], until: asyncio.Event, log: Callable[[str], None]
    ) -> None:
        """Append runs to a list. The last one begins after `until` is set."""
        while True:
            with suppress(TimeoutError):
                await asyncio.wait_for(until.wait(), INTERVAL_S)
            is_last = until.is_set()
            run = await self.run()
            has_failed_before = bool(runs and runs[-1].error)
            if bool(run.error) != has_failed_before:
                log("the check fails" if run.error else "the check passes again")
            runs.append(run)
            if is_last:
                return

    async def _execute(self, output_descriptor: int) -> str:
        """Return why the command has failed, or an empty string."""
        process = await asyncio.create_subprocess_shell(
            self.command,
            stdin=subprocess.DEVNULL,
            stdout=output_descriptor,
            stderr=subprocess.STDOUT,
            env={**os.environ, "KUBECONFIG": str(self.kubeconfig)},
            start_new_session=True,  # so that its children can be killed with it
        )
        try:
            code = await asyncio.wait_for(process.wait(), self.timeout_s)
        except TimeoutError:
            return f"no result after {self.timeout_s:g} s (--check-timeout)"
        finally:
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(process.pid, signal.SIGKILL)
            await uninterrupted.finish(process.wait())
        return forks.describe_exit(code) if code else ""
