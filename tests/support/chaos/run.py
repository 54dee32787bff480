"""One chaos run: a new cluster, load, faults, convergence, `down`, and the checks."""

import asyncio
import json
import os
import random
import shutil
import sys
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from contextlib import AsyncExitStack, ExitStack, suppress
from dataclasses import field, replace
from functools import partial
from pathlib import Path
from typing import Any

from pybernetes.api.core_v1 import Pod
from pybernetes.client.connect import connect
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster import node_timeouts
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.component import fault_directory
from pybernetes.contracts.node_faults import Kind
from pybernetes.machinery.errors import AlreadyExists, ApiError
from pybernetes.machinery.resource import Resource
from pybernetes.operations.chaos.injector import Injector
from pybernetes.operations.chaos.load import session
from pybernetes.operations.chaos.report import Outcome
from pybernetes.operations.chaos.schedule import (
    DISK,
    NODE_KINDS,
    PROCESS_KINDS,
    Fault,
    Victims,
    application_schedule,
    node_durations_s,
    schedule,
)
from pybernetes.operations.faults import node_faults, service_faults
from pybernetes.primitives.dataclass import dataclass
from tests.support.local_cluster import LocalCluster
from tests.support.loop_disk import loop_disk
from tests.support.power_loss import lose_power
from tests.support.python_image import provide_python_image
from tests.support.requirements import unmet
from tests.support.small_disk import small_disk
from tests.support.traces import interfaces, traces
from tests.support.waiting import STALL_S, Progress

from . import check, stall, workload
from .history import History, State
from .load import NAMESPACE, Load
from .observer import Observer

WARM_UP_S = 120.0
JOB_BACKOFF_S = 170.0
"""The Job backoff allowance, sufficient for an index that has failed five times in a row."""
POLL_S = 0.5
DOWN = "down"
POWER_LOSS = "power loss"
NODES = ("node-1", "node-2")
NODE_TIMEOUTS_S = (8, 5)
"""The grace period and the toleration. With Kubernetes' own, no fault would evict a pod."""
KUBELET_CONFIGURATION = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "evictionHard": {"nodefs.available": "256Mi"},
    "imageGCHighThresholdPercent": 100,
    "evictionPressureTransitionPeriod": "5s",  # or a full disk keeps pods away for five minutes
}


@dataclass(frozen=True, slots=True)
class Plan:
    """The parameters of a run."""

    seed: int = 1
    seconds: float = 60.0
    runtime: str = "process"
    stall_s: float = STALL_S
    """How long the cluster may make no progress towards convergence, after the last fault."""
    planted: tuple[str, ...] = ()
    """Bugs to inject into the cluster's code, each named after the invariant that it violates."""
    transport: str = ""
    """The transport; empty selects the default of `pybernetes up`."""
    rootless_network: str = ""
    """The flag of `pybernetes up`; empty selects the default."""
    reboots: tuple[str, ...] = (DOWN, POWER_LOSS)
    """How the whole cluster is stopped, each once between two bursts of faults."""
    node_kinds: tuple[str, ...] = NODE_KINDS
    """The node faults that run beside the process faults."""
    slowdown: float = 1.0
    """The factor for the pauses between the load's requests and changes."""
    variables: tuple[str, ...] = ()
    """The environment variables of each `pybernetes` command, as NAME=VALUE."""

    @property
    def command(self) -> tuple[str, ...]:
        """The command that runs `pybernetes`."""
        planted = (sys.executable, "-m", f"{__package__}.planted", ",".join(self.planted))
        return "env", *self.variables, *(planted if self.planted else service_faults.PYBERNETES)

    @property
    def kinds(self) -> list[str]:
        """The process faults that this user can inject: only root can mount a disk to fill."""
        return [kind for kind in PROCESS_KINDS if kind != DISK or os.geteuid() == 0]

    @property
    def disk_stall_s(self) -> float:
        """How long the disk is frozen before the other faults; 0 without a loop device."""
        if unmet("loop-device"):
            return 0.0
        duration_s = random.Random(f"stall {self.seed}").choice(stall.DURATIONS_S)
        return duration_s if duration_s < self.seconds else min(stall.DURATIONS_S)


@dataclass(slots=True)
class Result:
    """The outcome of a run."""

    history: History = field(default_factory=History)
    outcomes: list[Outcome] = field(default_factory=list)
    converged_s: float | None = None
    """The convergence time in seconds after the last fault; None on timeout."""
    jobs: int = 0
    rollouts: int = 0
    bad_releases: int = 0
    force_deletions: int = 0


def run(plan: Plan, directory: Path, echo: Callable[[str], None]) -> Result:
    """Run the chaos test in an empty directory, which keeps the cluster's logs.

    Raises ClusterError.
    """
    result = Result()
    disk = directory / "disk"
    witness = directory / "witness"
    witness.mkdir()
    cluster = LocalCluster(
        disk / "cluster",
        stores=3,
        nodes=len(NODES),
        runtime=plan.runtime,
        transport=plan.transport,
    )
    plan = replace(plan, variables=_prepare_variables(directory))
    data_dir_flag = f"--data-dir={cluster.data_dir}"
    with ExitStack() as stack:
        if plan.disk_stall_s:
            stack.enter_context(loop_disk(disk))
        elif DISK in plan.kinds:
            stack.enter_context(small_disk(disk))
        up = (*map(str, cluster.up_command[1:]), f"--owner={os.getpid()}", f"--mount={witness}")
        if plan.rootless_network:
            up += (f"--rootless-network={plan.rootless_network}",)
        service_faults.run(*up, command=plan.command)
        spec = cluster.spec
        stack.callback(service_faults.run, "down", data_dir_flag, "--purge")
        stack.callback(shutil.copytree, spec.logs, directory / "logs")
        provide_python_image(cluster)
        if not asyncio.run(_drive(plan, spec, witness, result, echo)):
            raise ClusterError(f"no Job or rollout completed in {WARM_UP_S:g} s, before any fault")
        result.history.leftovers += _down(plan, spec, random.Random(f"last down {plan.seed}"))
        result.history.witnessed = workload.witnessed(witness)
        result.history.leftovers += workload.running_containers(witness)
    return result


def _prepare_variables(directory: Path) -> tuple[str, ...]:
    """Write the nodes' configuration file, and return the `variables` of a plan."""
    kubelet_file = directory / "kubelet.json"
    kubelet_file.write_text(json.dumps(KUBELET_CONFIGURATION))
    values = {
        **dict(zip(node_timeouts.VARIABLES, NODE_TIMEOUTS_S, strict=True)),
        "PYBERNETES_NODEAGENT_CONFIG": kubelet_file,
    }
    return tuple(f"{name}={value}" for name, value in values.items())


async def _drive(
    plan: Plan, spec: ClusterSpec, witness: Path, result: Result, echo: Callable[[str], None]
) -> bool:
    """Fill in the result; return False if the workloads did not run even without faults."""
    history = result.history
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(connect(spec.kubeconfig))
        http = await stack.enter_async_context(session())
        observer = Observer(spec, client, history, stack)
        load = Load(spec, client, http, witness, history)
        tasks = await stack.enter_async_context(asyncio.TaskGroup())
        await _deploy(client, witness)
        observing = _start(tasks, observer.loops())
        loading = _start(tasks, load.loops(plan.slowdown))
        if not await _warm_up(load, history):
            _cancel([*observing, *loading])
            return False
        if duration_s := plan.disk_stall_s:
            echo(f"  stall disk for {duration_s:.1f} s")
            async with load.steady_guestbook():
                outcome = await stall.stall_disk(
                    spec, spec.data_dir.parent, duration_s, http=http, url=load.url, history=history
                )
            result.outcomes.append(outcome)
        *stages, (planned, _) = _stages(plan, spec)
        for number, (before, kind) in enumerate(stages):
            await (injector := Injector(spec, echo, plan.command)).run(before)
            result.outcomes += injector.outcomes
            await _start_migration(client, f"{workload.MIGRATION}-{number}", witness)
            echo(f"  {kind}, then up")
            result.outcomes.append(await asyncio.to_thread(_reboot, plan, spec, kind, history))
        injector = Injector(spec, echo, plan.command)
        tasks.create_task(injector.run(planned))
        await injector.all_ended.wait()
        ended_s = time.monotonic()
        _cancel(loading)
        observe = partial(observer.state, http, load.url, witness)
        if await _converges(history, observe, plan.stall_s, allows_job_backoff=True):
            result.converged_s = time.monotonic() - ended_s
            await _converges(history, observe, JOB_BACKOFF_S, allows_job_backoff=False)
        _cancel(observing)
    result.outcomes += injector.outcomes
    result.jobs, result.rollouts = load.jobs, sum(load.rollouts.values())
    result.force_deletions = load.force_deletions
    result.bad_releases = (load.applies + 1) // 2
    return True


def _stages(plan: Plan, spec: ClusterSpec) -> list[tuple[list[Fault], str]]:
    """Divide the faults into equal periods; each but the last ends with a reboot."""
    planned = schedule(plan.seed, plan.seconds, service_faults.targets(spec), plan.kinds)
    if plan.node_kinds:
        durations_s = node_durations_s(*NODE_TIMEOUTS_S)
        victims = Victims(nodes=NODES, durations_s=durations_s)
        planned += application_schedule(plan.seed, plan.seconds, plan.node_kinds, victims)
    reboots = random.Random(plan.seed).sample(plan.reboots, len(plan.reboots) * bool(planned))
    period_s = plan.seconds / (len(reboots) + 1)
    return [
        ([replace(x, at_s=x.at_s % period_s) for x in planned if x.at_s // period_s == i], kind)
        for i, kind in enumerate((*reboots, ""))
    ]


async def _start_migration(client: ObjectsClient, name: str, witness: Path) -> None:
    """Start a pod that must not restart, so that every reboot interrupts one."""

    async def is_running() -> bool:
        with suppress(AlreadyExists):
            await client.create_raw(Pod.resource, workload.migration(name, witness), NAMESPACE)
        pod = await client.get(Pod, name, NAMESPACE)
        if pod.status.phase == "Failed":  # its node has rejected or evicted it
            await client.delete(Pod, name, NAMESPACE)
        return ("task", pod.metadata.uid) in workload.witnessed(witness)

    progress = Progress(WARM_UP_S)
    while not progress.has_stalled(name):
        with suppress(ApiError):  # the cluster is still recovering
            if await is_running():
                return
        await asyncio.sleep(POLL_S)
    raise ClusterError(f"pod {name} did not start in {WARM_UP_S:g} s")


def _reboot(plan: Plan, spec: ClusterSpec, kind: str, history: History) -> Outcome:
    started_s = time.monotonic()
    data_dir_flag = f"--data-dir={spec.data_dir}"
    if kind == POWER_LOSS:
        lose_power(spec)
    else:
        history.leftovers += _down(plan, spec, random.Random(f"down {plan.seed}"))
    ended_s = time.monotonic()
    service_faults.run("up", data_dir_flag, f"--owner={os.getpid()}", command=plan.command)
    return Outcome(Fault(0, kind, "and up"), started_s, ended_s, time.monotonic())


def _down(plan: Plan, spec: ClusterSpec, rng: random.Random) -> list[str]:
    """Run `down` while most nodes have a fault, and return what it leaves behind."""
    links = interfaces(spec)
    if plan.node_kinds:
        for node, kind in zip(NODES, rng.sample([*Kind, None], len(NODES)), strict=True):
            if kind:
                node_faults.inject(spec, kind, [node])
    service_faults.run("down", f"--data-dir={spec.data_dir}", command=plan.command)
    remaining_faults = [fault.describe() for fault in fault_directory.read(spec.faults).faults]
    return [*traces(spec, links), *remaining_faults]


async def _warm_up(load: Load, history: History) -> bool:
    """Wait for one Job and one rollout of each kind, so that a short run exercises all checkers."""
    with suppress(TimeoutError):
        async with asyncio.timeout(WARM_UP_S):
            await load.warmed_up.wait()
    for requests in (history.api_requests, history.http_requests, history.connects):
        requests.clear()  # ignore requests that failed during guestbook startup
    return load.warmed_up.is_set()


async def _converges(
    history: History,
    observe: Callable[[], Awaitable[State]],
    stall_s: float,
    *,
    allows_job_backoff: bool,
) -> bool:
    """Observe until all eventual invariants hold; return False if progress stops."""
    progress = Progress(stall_s)
    while True:
        history.last = replace(await observe(), allows_job_backoff=allows_job_backoff)
        if not (broken := check.violations(history, check.EVENTUAL)):
            return True
        history.last_awaited = [text for texts in broken.values() for text in texts]
        if progress.has_stalled(broken | {"I10": "I10" in broken}):  # each write changes hashes
            return False
        await asyncio.sleep(POLL_S)


async def _deploy(client: ObjectsClient, witness: Path) -> None:
    resources: dict[tuple[str, str], Resource] = {
        (resource.api_version, resource.kind): resource for resource, _ in await client.discover()
    }
    for each in workload.manifests(witness):
        await client.create_raw(resources[each["apiVersion"], each["kind"]], each, NAMESPACE)


def _start(
    tasks: asyncio.TaskGroup, loops: Iterable[Coroutine[Any, Any, None]]
) -> list[asyncio.Task[None]]:
    return [tasks.create_task(each) for each in loops]


def _cancel(tasks: Sequence[asyncio.Task[None]]) -> None:
    for each in tasks:
        each.cancel()
