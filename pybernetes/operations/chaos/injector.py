"""Injects a schedule of faults, and measures each target's recovery time.

The supervisor restarts killed services. If the supervisor itself is killed, the injector restarts
it with `pybernetes up`.

The injector ends only its own faults. It therefore skips a process that somebody has paused, and a
node that has a fault already.
"""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial

import orjson

from pybernetes import uninterrupted
from pybernetes.client.connect import connect
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster import control, fault_record, launch, run_dir
from pybernetes.cluster.control import Status
from pybernetes.cluster.local_nodes import agents_of
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.contracts.node_faults import Fault as NodeFault
from pybernetes.machinery.errors import ApiError
from pybernetes.primitives.phrases import format_names

from ..faults import node_faults, service_faults
from ..faults.service_faults import SUPERVISOR, NotRunning, Paused
from . import nodes, pods
from .report import Outcome
from .schedule import APPLICATION_KINDS, DISK, FREEZE, KILL, KILL_POD, Fault

RECOVERY_TIMEOUT_S = 120.0
RETRY_S = 0.1
"""The retry interval for reaching or starting a supervisor, and for refilling freed disk space."""
BEGIN_TIMEOUT_S = 15.0
"""How long an application fault is retried, while process faults keep it from beginning."""
SETTLE_S = 3.0
"""The minimum pause between the recovery from one application fault and the next fault."""
POLL_S = 0.2


class Skipped(Exception):
    """An application fault cannot begin."""


class Injector:
    """Injects faults into one cluster.

    If cancelled, it still ends every fault that it has begun.
    """

    def __init__(
        self,
        spec: ClusterSpec,
        log: Callable[[str], None],
        command: Sequence[str] = service_faults.PYBERNETES,
        namespace: str = "default",
    ) -> None:
        """`log` receives progress lines; `command` is how to run `pybernetes`.

        `namespace` has the pods to kill.
        """
        self._spec = spec
        self._log = log
        self._command = command
        self._restart_lock = asyncio.Lock()
        self._namespace = namespace
        self._unfinished_faults = 0
        self.started_s = time.monotonic()
        self.outcomes: list[Outcome] = []
        self.skipped: list[Fault] = []
        """The application faults that could not begin."""
        self.all_ended = asyncio.Event()
        """Set when the last fault has ended; the cluster may still be recovering."""

    async def run(self, schedule: Sequence[Fault]) -> None:
        """Return when every target has recovered, or has exceeded RECOVERY_TIMEOUT_S.

        Raises an ExceptionGroup with a ClusterError if a node cannot be healed.
        """
        self.started_s = time.monotonic()
        self._unfinished_faults = len(schedule)
        application_faults = [fault for fault in schedule if fault.kind in APPLICATION_KINDS]
        try:
            async with asyncio.TaskGroup() as tasks:
                for fault in schedule:
                    if fault.kind not in APPLICATION_KINDS:
                        tasks.create_task(self._inject_process_fault(fault))
                if application_faults:
                    tasks.create_task(self._inject_in_turn(application_faults))
        except asyncio.CancelledError, ExceptionGroup:
            await uninterrupted.finish(self._replace_supervisor())  # a fault may have killed it
            raise
        self.all_ended.set()  # for an empty schedule, or one that was given up

    async def _inject_process_fault(self, fault: Fault) -> None:
        await self._sleep_until(fault.at_s)
        started_s = time.monotonic()
        try:
            if fault.kind != DISK:
                service_faults.check_not_paused(self._spec, fault.target)
            killed_pid = await self._apply_process_fault(fault)
        except NotRunning:
            self.log_progress(f"{fault.label}: skipped, it is not running")
            return
        except Paused as error:
            self.log_progress(f"{fault.label}: skipped, {error}")
            return
        finally:
            self._count_end()

        async def recover() -> None:
            if (fault.kind, fault.target) == (KILL, SUPERVISOR):
                await self._replace_supervisor()
            await self._wait_until(
                lambda status: self._has_recovered(status, fault.target, killed_pid)
            )

        await self._record_recovery(fault, started_s, recover)

    async def _apply_process_fault(self, fault: Fault) -> int:
        """Inject a fault for its duration; return the pid of the killed process, or 0."""
        killed_pid = service_faults.kill(self._spec, fault.target) if fault.kind == KILL else 0
        if fault.kind == FREEZE:
            service_faults.freeze(self._spec, fault.target)
        try:
            self.log_progress(fault.description)
            if fault.kind == DISK:
                await self._keep_disk_full(fault.duration_s)
            else:
                await asyncio.sleep(fault.duration_s)
        finally:
            if fault.kind == FREEZE:
                with suppress(Paused):  # meanwhile, it has been paused for longer
                    service_faults.check_not_paused(self._spec, fault.target)
                    service_faults.thaw(self._spec, fault.target)
        return killed_pid

    async def _inject_in_turn(self, application_faults: Sequence[Fault]) -> None:
        """Begin each fault only after the recovery from the last, so that they never add up."""
        async with connect(self._spec.kubeconfig) as client:
            earliest_s = 0.0
            for number, fault in enumerate(application_faults, start=1):
                await self._sleep_until(max(fault.at_s, earliest_s))
                inject = self._kill_pod if fault.kind == KILL_POD else self._fail_nodes
                try:
                    outcome = await inject(client, fault)
                except Skipped as reason:
                    self.skipped.append(fault)
                    self.log_progress(f"{fault.label}: skipped, {reason}")
                    continue
                if math.isinf(outcome.recovered_s):
                    self.log_progress(f"{outcome.fault.label}: no recovery, so the rest is skipped")
                    self._count_end(len(application_faults) - number)
                    return
                earliest_s = outcome.recovered_s + SETTLE_S - self.started_s

    async def _kill_pod(self, client: ObjectsClient, fault: Fault) -> Outcome:
        started_s = time.monotonic()
        selection = pods.Selection(client, self._namespace, fault.target)
        try:
            victim = await _begin(partial(selection.choose, fault.position))
            await _begin(partial(selection.kill, victim))
        finally:
            self._count_end()
        fault = replace(fault, target=victim.metadata.name)
        self.log_progress(fault.description)
        return await self._record_recovery(fault, started_s, lambda: _poll(selection.is_replaced))

    async def _fail_nodes(self, client: ObjectsClient, fault: Fault) -> Outcome:
        recovery = nodes.Recovery(client, fault)
        try:
            await _begin(recovery.note_ready_pods)
            started_s = time.monotonic()
            await self._hold_node_fault(fault)
        finally:
            self._count_end()

        async def recover() -> None:
            await self._wait_until(partial(self._are_agents_ready, fault))
            await _poll(recovery.is_complete)

        return await self._record_recovery(fault, started_s, recover)

    async def _hold_node_fault(self, fault: Fault) -> None:
        """Cause a node fault, and heal it after its duration. Raises Skipped, ClusterError."""
        # A node with another fault would not recover, and ending ours would thaw a paused agent.
        if taken := self._faulty_sides().intersection(fault.nodes):
            raise Skipped(f"another fault involves {format_names(taken)}")
        try:
            for agent in agents_of(self._spec, fault.nodes):
                service_faults.check_not_paused(self._spec, agent)
        except Paused as error:
            raise Skipped(str(error)) from error
        caused: list[NodeFault] = []
        cause = partial(nodes.cause, self._spec, fault, caused.append)
        try:
            await _begin(partial(uninterrupted.in_thread, cause))
            self.log_progress(fault.description)
            await asyncio.sleep(fault.duration_s)
        finally:
            if caused:  # even after a failed attempt
                await uninterrupted.finish(self._end(caused))

    def _faulty_sides(self) -> set[str]:
        return fault_record.read(self._spec).sides()

    async def _end(self, caused: Sequence[NodeFault]) -> None:
        """Retry while process faults are in the way. Raises ClusterError."""
        deadline_s = time.monotonic() + RECOVERY_TIMEOUT_S
        is_retry = False
        while launch.exists(self._spec):  # `down` ends all faults
            try:
                await asyncio.to_thread(node_faults.end, self._spec, caused, is_retry=is_retry)
            except (ClusterError, OSError) as error:
                is_retry = True
                if time.monotonic() > deadline_s:
                    # An interrupted run would not report the exception.
                    names = {name for fault in caused for name in fault.nodes}
                    self.log_progress(f"cannot heal {format_names(names)}: {error}")
                    raise
                await self._replace_supervisor()
                await asyncio.sleep(RETRY_S)
            else:
                return

    async def _record_recovery(
        self, fault: Fault, started_s: float, recover: Callable[[], Awaitable[None]]
    ) -> Outcome:
        """Wait for the recovery from a fault that has just ended, and record the outcome."""
        ended_s = time.monotonic()
        recovered_s = math.inf  # stays infinite if the target does not recover in time
        with suppress(TimeoutError):
            async with asyncio.timeout(RECOVERY_TIMEOUT_S):
                await recover()
                recovered_s = time.monotonic()
        outcome = Outcome(fault, started_s, ended_s, recovered_s)
        self.outcomes.append(outcome)
        return outcome

    def _count_end(self, count: int = 1) -> None:
        self._unfinished_faults -= count
        if not self._unfinished_faults:
            self.all_ended.set()

    async def _sleep_until(self, at_s: float) -> None:
        await asyncio.sleep(self.started_s + at_s - time.monotonic())

    async def _keep_disk_full(self, duration_s: float) -> None:
        until_s = time.monotonic() + duration_s
        with service_faults.DiskFiller(self._spec.data_dir) as filler:
            while time.monotonic() < until_s:
                await asyncio.to_thread(filler.fill)
                await asyncio.sleep(RETRY_S)

    async def _replace_supervisor(self) -> None:
        """If no supervisor is running, retry `pybernetes up` until one is, or give up."""
        deadline_s = time.monotonic() + RECOVERY_TIMEOUT_S
        async with self._restart_lock:
            while launch.exists(self._spec) and run_dir.supervisor_pid(self._spec.run) is None:
                try:
                    await asyncio.to_thread(
                        service_faults.resume, self._spec, SUPERVISOR, self._command
                    )
                except ClusterError as error:  # other faults are in effect
                    self.log_progress(str(error).splitlines()[0])
                    if time.monotonic() > deadline_s:
                        self.log_progress(
                            "giving up; run `pybernetes up` and `pybernetes node heal`"
                        )
                        return
                    await asyncio.sleep(RETRY_S)

    def _has_recovered(self, status: Status, target: str, killed_pid: int) -> bool:
        """Return whether a target has recovered; for the disk or supervisor, the whole cluster.

        Nodes that have a fault do not count.
        """
        excused = agents_of(self._spec, self._faulty_sides())
        if target in excused:
            return True
        for process in status["processes"]:
            if process["name"] == target:
                return bool(process["state"] == "ready" and process["pid"] != killed_pid)
        # Each entry starts with the name of a process.
        return all(entry.split()[0] in excused for entry in control.unready(self._spec, status))

    def _are_agents_ready(self, fault: Fault, status: Status) -> bool:
        agents = agents_of(self._spec, fault.nodes)
        processes = (process for process in status["processes"] if process["name"] in agents)
        return all(process["state"] == "ready" for process in processes)

    async def _wait_until(self, predicate: Callable[[Status], bool]) -> None:
        """Read the supervisor's status reports, one per line, until one satisfies `predicate`."""
        while True:
            with suppress(ConnectionError):  # the supervisor is being replaced
                reader, writer = await asyncio.open_unix_connection(self._spec.control_address)
                with closing(writer):
                    async for line in reader:
                        if line.endswith(b"\n") and predicate(orjson.loads(line)):
                            return
            await asyncio.sleep(RETRY_S)

    def log_progress(self, text: str) -> None:
        """Log a line with the time since the start of the run."""
        self._log(f"  {time.monotonic() - self.started_s:5.1f} s  {text}")


async def _begin[T](step: Callable[[], Awaitable[T]]) -> T:
    """Retry a step that begins an application fault. Raises Skipped."""
    deadline_s = time.monotonic() + BEGIN_TIMEOUT_S
    while True:
        try:
            return await step()
        except (ApiError, ClusterError, OSError) as error:  # OSError: the disk is full
            if time.monotonic() > deadline_s:
                raise Skipped(str(error)) from error
        await asyncio.sleep(POLL_S)


async def _poll(is_done: Callable[[], Awaitable[bool]]) -> None:
    while True:
        with suppress(ApiError):  # a process fault has hit the API server
            if await is_done():
                return
        await asyncio.sleep(POLL_S)
