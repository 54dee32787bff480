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

from pybernetes.services.nodeagent.runtime.process.shims import RUN, shims
from pybernetes.services.nodeagent.runtime.protocol import ContainerConfig
from tests.support import interpreter
from tests.support.runtime_bench import Bench, running

STARTS = 50
COMMANDS = 50
LOOK_S = 0.0002


async def main() -> None:
    print(f"# {interpreter.machine()}")
    with tempfile.TemporaryDirectory() as name:
        async with running("process", Path(name)) as bench:
            await bench.sandbox()
            spoke = [await took_ms(speak(bench, attempt)) for attempt in range(STARTS)]
            tell("from the call to a container's first output", spoke)
            await bench.until_it_speaks("echo ready; exec sleep 1000")
            ran = [await took_ms(bench.command("true")) for _ in range(COMMANDS)]
            tell("a command in a container that runs", ran)
            print(f"a shim's own memory: {own_mib(bench):.1f} MiB")


async def speak(bench: Bench, attempt: int) -> None:
    """Start a container and wait for its first log output."""
    config = ContainerConfig(name="says", attempt=attempt, image="", command=["echo", "hello"])
    await bench.runtime.start_container(bench.uid, config)
    log = bench.node.data_dir / "pods" / bench.uid / "containers" / "says" / str(attempt) / "log"
    while not (log.exists() and log.stat().st_size):  # noqa: ASYNC110 (a file tells nobody)
        await asyncio.sleep(LOOK_S)


def tell(what: str, times_ms: list[float]) -> None:
    """Print the median and the minimum of the durations."""
    print(f"{what}: p50 {statistics.median(times_ms):.0f} ms, best {min(times_ms):.0f} ms")


async def took_ms(work: Coroutine[Any, Any, object]) -> float:
    began_s = time.perf_counter()
    await work
    return (time.perf_counter() - began_s) * 1e3


def own_mib(bench: Bench) -> float:
    """Return the private memory of one shim."""
    pid, _ = next(shims(bench.node.data_dir.absolute() / "pods", RUN))
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    return sum(int(line.split()[1]) for line in lines if line.startswith("Private_")) / 1024


if __name__ == "__main__":
    asyncio.run(main())
