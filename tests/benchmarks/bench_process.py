"""Benchmark the process runtime: time to a container's first output, and shim memory.

Run with `make bench`, as root. Nothing is asserted.
"""

import asyncio
import statistics
import tempfile
import time
from collections.abc import Coroutine
from pathlib import Path
from typing import Any

from pybernetes.engine.client import shims
from pybernetes.engine.shim.protocol import RUN
from pybernetes.services.nodeagent.runtime.protocol import ContainerConfig
from tests.support import interpreter
from tests.support.runtime_bench import Bench, running
from tests.support.waiting import until

STARTS = 50
COMMANDS = 50
POLL_S = 0.0002


async def main() -> None:
    print(f"# {interpreter.machine()}")
    with tempfile.TemporaryDirectory() as name:
        async with running("process", Path(name)) as bench:
            await bench.sandbox()
            first_output_ms = [
                await duration_ms(start_until_output(bench, attempt)) for attempt in range(STARTS)
            ]
            report("from the call to a container's first output", first_output_ms)
            await bench.start_until_output("echo ready; exec sleep 1000")
            exec_ms = [await duration_ms(bench.command("true")) for _ in range(COMMANDS)]
            report("a command in a container that runs", exec_ms)
            print(f"a shim's own memory: {shim_private_mib(bench):.1f} MiB")


async def start_until_output(bench: Bench, attempt: int) -> None:
    """Start a container and wait for its first log output."""
    config = ContainerConfig(name="says", attempt=attempt, image="", command=["echo", "hello"])
    await bench.runtime.start_container(bench.uid, config)
    log = bench.node.data_dir / "pods" / bench.uid / "containers" / "says" / str(attempt) / "log"
    while not (log.exists() and log.stat().st_size):  # noqa: ASYNC110 (files must be polled)
        await asyncio.sleep(POLL_S)


def report(label: str, times_ms: list[float]) -> None:
    """Print the median and the minimum of the durations."""
    print(f"{label}: p50 {statistics.median(times_ms):.0f} ms, best {min(times_ms):.0f} ms")


async def duration_ms(work: Coroutine[Any, Any, object]) -> float:
    started_s = time.perf_counter()
    await work
    return (time.perf_counter() - started_s) * 1e3


def shim_private_mib(bench: Bench) -> float:
    """Return the private memory of the only shim, once its logger has exited."""
    pods = bench.node.data_dir.absolute() / "pods"
    until(lambda: len(list(shims(pods, RUN))), 1)
    pid, _ = next(shims(pods, RUN))
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    return sum(int(line.split()[1]) for line in lines if line.startswith("Private_")) / 1024


if __name__ == "__main__":
    asyncio.run(main())
