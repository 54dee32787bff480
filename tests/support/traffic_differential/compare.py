"""Plays many histories on two clusters, and reports on each."""

import asyncio
import resource
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import suppress
from pathlib import Path
from typing import Any

from tests.support.machines import sides
from tests.support.machines.sides import Ours, Reference, Side

from . import cluster, histories, pods
from .outcomes import Record
from .player import play
from .steps import History
from .verdicts import verdict_on

REQUIREMENTS = ("root", "kubelet", "coredns", "busybox")
CLUSTERS: dict[str, Callable[[], Side]] = {
    "root": Ours,
    "rootless": lambda: Ours(is_rootless=True),
    "reference": Reference,
}
"""What can be compared with the reference. The last one tests the comparison itself."""
CONCURRENCY = 16
"""A history mostly waits. Each needs up to five pods, and our node admits 110."""


class Performance:
    """Plays histories on one side, in a thread of its own."""

    def __init__(self, side: Side, plays: Mapping[int, History]) -> None:
        self.transcripts: dict[int, Future[Record]] = {seed: Future() for seed in plays}
        self._side = side
        self._plays = plays
        self._loop = asyncio.SelectorEventLoop()
        self._task = self._loop.create_task(self._play_all())

    def run(self) -> None:
        with (
            self._side.machine.network(),
            asyncio.Runner(loop_factory=lambda: self._loop) as runner,
        ):
            runner.get_loop().run_until_complete(self._task)

    def cancel(self) -> None:
        """Make `run` return soon. Any thread may call this."""
        with suppress(RuntimeError):  # it has returned, and closed the loop
            self._loop.call_soon_threadsafe(self._task.cancel)

    async def _play_all(self) -> None:
        waiting = iter(self._plays.items())

        async def play_in_turn(shared: cluster.Cluster) -> None:
            for seed, history in waiting:
                self.transcripts[seed].set_result(await play(shared, history))

        async with cluster.connect(self._side) as shared, asyncio.TaskGroup() as group:
            for _ in range(CONCURRENCY):
                group.create_task(play_in_turn(shared))


def run(
    seeds: Iterable[int], directory: Path, report: Callable[[str], object], kind: str = "root"
) -> int:
    """Report on each seed; return how many differ. `kind` is a key of `CLUSTERS`."""
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    plays = {seed: histories.generate(seed) for seed in seeds}
    both = [CLUSTERS[kind](), Reference()]
    failed = 0
    with (
        sides.running(directory, *both, images=[pods.image()]) as lab,
        ThreadPoolExecutor() as pool,
    ):
        cluster.prepare_router(lab.router)
        performances = [Performance(side, plays) for side in both]
        runs = [pool.submit(performance.run) for performance in performances]
        try:
            for seed, history in plays.items():
                ours, reference = (
                    _result(performance.transcripts[seed], running)
                    for performance, running in zip(performances, runs, strict=True)
                )
                verdict = verdict_on(history, ours, reference, is_rootless=kind == "rootless")
                report(f"seed {seed} ({history.theme}): {verdict.text}")
                failed += verdict.differs
        except BaseException:
            for performance in performances:
                performance.cancel()
            raise
        for running in runs:
            running.result()
    return failed


def _result(transcript: Future[Record], running: Future[None]) -> Record:
    """Wait for a transcript. Raises the error of a performance that has ended without it."""
    either: list[Future[Any]] = [transcript, running]
    wait(either, return_when=FIRST_COMPLETED)
    if not transcript.done():
        running.result()
    return transcript.result()
