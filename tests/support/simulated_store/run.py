"""One simulation run: a cluster, its clients and its faults, all from one seed."""

import asyncio
import random
from contextvars import copy_context

from pybernetes.logs import NullOutput, write_to
from pybernetes.primitives.dataclass import dataclass
from tests.support.tcp import TcpLoop

from .clients import Client, Traffic
from .nemesis import Nemesis
from .operator import Operator
from .watchers import WatchingClient
from .world import World, leaves

FAULTS_S = 25.0
SETTLE_S = 8.0
"""The settling time, which exceeds the timeout of a request sent during the faults."""

CALM_S = 3.0
CLIENTS = 4
WATCHERS = 3


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of a run; equal seeds have equal outcomes."""

    written: int
    read: int
    failed: int
    unknown: int
    events: int
    compacted: int
    changes: int
    entries: int
    traffic: int
    trace: tuple[str, ...]


class Failed(AssertionError):
    """A failed run, with its seed, the command to reproduce it, and its trace."""

    def __init__(self, seed: int, error: BaseException, trace: list[str]) -> None:
        self.trace = trace
        super().__init__(
            f"seed {seed}: {error!r}\n"
            f"repeat it with: PYBERNETES_SEEDS={seed} pytest tests/simulation\n"
            + "\n".join(trace[-80:])
        )


def run(seed: int, *, faults_s: float = FAULTS_S, has_operator: bool = False) -> Outcome:
    """Simulate a cluster under the faults of a seed. Raises Failed on a violation.

    With `has_operator`, the membership also changes during the run.
    """
    return copy_context().run(_run_silently, seed, faults_s, has_operator)


def _run_silently(seed: int, faults_s: float, has_operator: bool) -> Outcome:
    write_to(NullOutput())  # the trace replaces the members' logs
    trace: list[str] = []
    with asyncio.Runner(loop_factory=TcpLoop) as runner:
        try:
            return runner.run(_run(seed, faults_s, has_operator, trace))
        except Exception as error:
            raise Failed(seed, error, trace) from error


async def _run(seed: int, faults_s: float, has_operator: bool, trace: list[str]) -> Outcome:
    size = random.Random(seed).choices((3, 5, 1), (6, 2, 1))[0]
    world = World(str(seed), size)
    world.lines = trace
    traffic = Traffic(world)
    clients = [
        Client(traffic, f"c{index}", world.new_rng(f"client {index}")) for index in range(CLIENTS)
    ]
    watchers = [
        WatchingClient(traffic, world.new_rng(f"watcher {index}")) for index in range(WATCHERS)
    ]
    nemesis = Nemesis(world, world.new_rng("nemesis"))
    operator = Operator(world, world.new_rng("operator"))
    try:
        async with asyncio.TaskGroup() as tasks:
            guard = tasks.create_task(_raise_violation(world))
            client_tasks = [tasks.create_task(client.run()) for client in clients]
            client_tasks += [tasks.create_task(watcher.run()) for watcher in watchers]
            fault_tasks = [tasks.create_task(nemesis.run())]
            if has_operator:
                fault_tasks.append(tasks.create_task(operator.run()))
            await asyncio.sleep(faults_s)
            nemesis.is_stopped = operator.is_stopped = True
            await asyncio.wait(fault_tasks)
            await world.repair()
            await _check_liveness(world, traffic)
            for task in client_tasks:
                task.cancel()
            await asyncio.wait(client_tasks)
            await world.check_convergence()
            guard.cancel()
    except* Exception as errors:
        raise leaves(errors)[0] from None
    finally:
        await world.close()
    traffic.check_refused()
    return Outcome(
        traffic.written,
        traffic.read,
        traffic.failed,
        traffic.unknown,
        sum(watcher.events for watcher in watchers),
        sum(watcher.compacted for watcher in watchers),
        operator.changes,
        world.truth.index,
        world.truth.traffic,
        tuple(trace),
    )


async def _raise_violation(world: World) -> None:
    await world.violation


async def _check_liveness(world: World, traffic: Traffic) -> None:
    """Check that requests succeed once all faults are repaired."""
    await world.settle(SETTLE_S)
    before = traffic.failed + traffic.unknown
    written = traffic.written
    await world.settle(CALM_S)
    if traffic.failed + traffic.unknown > before:
        world.truth.fail(f"a request fails though nothing is broken: {traffic.last_failure}")
    if traffic.written == written:
        world.truth.fail("nothing is written though nothing is broken any more")
