"""One run: a new cluster, load, rounds of faults, and convergence."""

import asyncio
import shlex
import shutil
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import field
from pathlib import Path

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from tests.support.chaos.check import is_settled
from tests.support.chaos.workload import witnessed
from tests.support.waiting import STALL_S, Progress

from ..api import APPS, Api, connect
from ..ha_cluster import CONTROL_PLANE, OURS, HaCluster
from ..lab import Lab, Machine
from . import workload
from .check import CHECKERS, Observed
from .load import WORKLOADS, Load
from .schedule import CUT, FREEZE, ISOLATE, KILL, ONE_WAY, REPLACE, Fault, Round
from .state import state_of

NODE_TIMEOUTS = {
    "PYBERNETES_NODEAGENT_HEARTBEAT_S": "1",
    "PYBERNETES_CONTROLLER_NODE_MONITOR_GRACE_S": "3",
    "PYBERNETES_CONTROLLER_DEFAULT_TOLERATION_S": "1",
    "PYBERNETES_APISERVER_DEFAULT_TOLERATION_S": "1",
}
"""Timeouts short enough that pods are evicted from a machine during its fault."""
WAIT_S = 120.0
POLL_S = 0.25
STATE_POLL_S = 1.0


@dataclass(frozen=True, slots=True)
class Plan:
    """The parameters of a run."""

    rounds: Sequence[Round]
    seed: int = 1
    machines: int = CONTROL_PLANE
    store: str = OURS
    transport: str = ""
    stall_s: float = STALL_S
    """How long the cluster may make no progress towards convergence, after the last fault."""
    planted: tuple[str, ...] = ()
    """Bugs to inject into the cluster's code, each named after the check that must detect it."""
    slowdown: float = 1.0
    """The factor for the pauses between the load's requests and changes."""


@dataclass(slots=True)
class Result:
    """The outcome of a run."""

    observed: Observed = field(default_factory=Observed)
    converged_s: float | None = None
    rollouts: int = 0


def run(plan: Plan, lab: Lab, echo: Callable[[str], None]) -> Result:
    """Run the chaos test in an empty lab. Raises AssertionError if an operator command fails."""
    witness = lab.directory / "witness"
    witness.mkdir(parents=True)
    lab.env.update(NODE_TIMEOUTS)
    if plan.planted:
        lab.bin = _planted(lab.directory / "planted", plan.planted)
    cluster = HaCluster(
        lab,
        plan.machines,
        plan.store,
        up_flags=[f"--transport={plan.transport}"] if plan.transport else [],
        programs=[Path(shutil.which("flock") or "flock")],
    )
    with lab.router.network():
        result = asyncio.run(_drive(plan, cluster, witness, echo))
    result.observed.history.witnessed = witnessed(witness)
    return result


def _planted(directory: Path, bugs: Sequence[str]) -> Path:
    """Return a directory with a `pybernetes` executable that has these bugs injected."""
    directory.mkdir()
    command = shlex.join((sys.executable, "-m", f"{__package__}.planted", ",".join(bugs)))
    (directory / "pybernetes").write_text(f'#!/bin/sh\nexec {command} "$@"\n')
    (directory / "pybernetes").chmod(0o755)
    return directory


async def _drive(
    plan: Plan, cluster: HaCluster, witness: Path, echo: Callable[[str], None]
) -> Result:
    result = Result()
    async with connect(cluster.machines[0]) as api, asyncio.TaskGroup() as tasks:
        load = Load(api, cluster, result.observed, plan.seed)
        await load.prepare()
        await _deploy(api, cluster.machines[0], witness)
        await _until_all(api, cluster, is_settled)
        watching = tasks.create_task(load.watch())
        loading = [tasks.create_task(each) for each in load.rollout_loops(plan.slowdown)]
        # a whole rollout and the start of a second, so that a short run exercises all checkers
        await _until_all(api, cluster, lambda each: each["metadata"]["generation"] > 2)
        loading += [tasks.create_task(each) for each in load.request_loops(plan.slowdown)]
        await _until_all_write(load)
        started_s = time.monotonic()
        for each in plan.rounds:
            if each.faults[0].kind == REPLACE:
                # wait until every API server accepts writes, as an operator would
                await _until_all_write(load)
            echo(f"  {time.monotonic() - started_s:5.1f} s  {_describe(each, cluster.machines)}")
            await _perform(each, cluster)
            await asyncio.sleep(each.rest_s)
        ended_s = time.monotonic()
        for task in loading:
            task.cancel()
        if await _converges(api, cluster, result.observed, plan.stall_s):
            result.converged_s = time.monotonic() - ended_s
        watching.cancel()
    result.rollouts = load.rollouts
    return result


async def _deploy(api: Api, server: Machine, witness: Path) -> None:
    await api.request(server, "POST", f"{APPS}/deployments", workload.web())
    await api.request(server, "POST", f"{APPS}/statefulsets", workload.witnesses(witness))


async def _until_all(api: Api, cluster: HaCluster, is_done: Callable[[Json], bool]) -> None:
    deadline_s = time.monotonic() + WAIT_S
    for path in WORKLOADS:
        while not is_done(await api.request(cluster.machines[0], "GET", path)):
            assert time.monotonic() < deadline_s, f"{path} does not roll out, before any fault"
            await asyncio.sleep(POLL_S)


async def _until_all_write(load: Load) -> None:
    since_s = time.monotonic()
    while not all(each and each[-1] > since_s for each in load.acknowledged_s):
        assert time.monotonic() < since_s + WAIT_S, "an API server accepts no write, with no fault"
        await asyncio.sleep(POLL_S)


def _describe(planned: Round, machines: Sequence[Machine]) -> str:
    def describe(fault: Fault) -> str:
        other = f" to {machines[fault.other].name}" if fault.kind in (CUT, ONE_WAY) else ""
        return f"{fault.kind} {machines[fault.slot].name}{other}"

    text = ", ".join(map(describe, planned.faults))
    if planned.faults[0].kind == REPLACE:
        return text + (" at the same address" if planned.same_address else "")
    return f"{text} for {planned.duration_s:g} s"


async def _perform(planned: Round, cluster: HaCluster) -> None:
    """Inject the faults of a round, then repair them."""
    targets = {fault: cluster.machines[fault.slot] for fault in planned.faults}
    for fault, machine in targets.items():
        await asyncio.to_thread(_begin, fault, machine, cluster)
    if planned.faults[0].kind == REPLACE:
        (dead,) = targets.values()
        await asyncio.to_thread(cluster.replace, dead, same_address=planned.same_address)
        return
    await asyncio.sleep(planned.duration_s)
    await asyncio.to_thread(cluster.lab.heal)
    async with asyncio.TaskGroup() as tasks:  # `up` waits for a quorum, so all start together
        for fault, machine in targets.items():
            if fault.kind == FREEZE:
                machine.thaw()
            elif fault.kind == KILL:
                tasks.create_task(asyncio.to_thread(cluster.start, machine))


def _begin(fault: Fault, machine: Machine, cluster: HaCluster) -> None:
    if fault.kind in (KILL, REPLACE):
        machine.power_off()
    elif fault.kind == FREEZE:
        machine.freeze()
    elif fault.kind == ISOLATE:
        cluster.lab.isolate(machine)
    else:
        cluster.lab.cut(machine, cluster.machines[fault.other], one_way=fault.kind == ONE_WAY)


async def _converges(api: Api, cluster: HaCluster, observed: Observed, stall_s: float) -> bool:
    progress = Progress(stall_s)
    while True:
        for server in cluster.control_plane:
            observed.states[server.name] = await state_of(api, cluster, server)
        if not (unmet := list(CHECKERS["I8"](observed))):
            return True
        if progress.has_stalled(unmet):
            return False
        await asyncio.sleep(STATE_POLL_S)
