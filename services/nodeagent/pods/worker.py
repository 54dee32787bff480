"""The pod worker: one task for a pod, from admission until its last container is removed.

Level-triggered: `update` and `poke` only request a sync. Each sync decides from the current state,
so a lost or duplicated wake-up is harmless.
"""

import asyncio
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING

import msgspec

from pybernetes.api.core_v1 import Pod, ResourceRequirements
from pybernetes.client.objects import ObjectsClient
from pybernetes.component import timers
from pybernetes.component.clock import Clock
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError, Conflict
from pybernetes.primitives.backoff import doubled_s
from pybernetes.tasks import TaskGroup, until_tick_s

from ..boundaries import contained, raising
from ..core.pods.admission import Rejection, is_admitted, is_rejected, is_terminal, rejected_status
from ..core.pods.conditions import was_true
from ..core.pods.decide import decide
from ..core.pods.events import events_of
from ..core.pods.mirrors import is_static
from ..core.pods.observed import Observed
from ..core.pods.plan import (
    CreateSandbox,
    Inputs,
    Plan,
    PodFailure,
    ReleaseNetwork,
    RemoveSandbox,
    ResizeContainer,
    StartContainer,
    Step,
    StopContainer,
    log_fields,
)
from ..core.pods.resize import is_deferred, with_effective_resources
from ..core.pods.restarts import PULL_FAILED, Backoff, Failure, next_failure
from ..core.pods.stop_order import spec_grace_s
from ..core.volumes.ephemeral import all_containers
from ..runtime.protocol import Rejected, StartError
from .actions import PodActions
from .counts import OPERATIONS
from .probes import PodProbes
from .reporter import MirrorReporter, Reporter

if TYPE_CHECKING:
    from ..core.simulated.fake import Outlook

RETRY_INITIAL_S, RETRY_MAX_S = 1.0, 60.0
"""Backoff after an unexpected error."""
INTERIM_REPORT_S = 1.0
"""Steps that take longer, such as pulls, hooks and grace periods, get interim status updates."""
VOLUMES_REFRESH_S = 60.0
"""Resync interval for changes without events: aging tokens and CSI republishing."""
FINISHED_RESYNC_S = 600.0
"""The same for a pod that has finished: it needs neither, and a CI cluster keeps hundreds."""
RESYNC_TICK_S = 10.0
"""A resync is up to this much early, so that those of several pods run together."""
SANDBOX_FAILED = "Failed to create pod sandbox: "

log = get_logger("pod-worker")


class PodWorker:
    """Reconciles one pod's containers with its spec, and reports its status."""

    def __init__(
        self,
        pod: Pod,
        actions: PodActions,
        client: ObjectsClient,
        clock: Clock,
        rejection: Rejection | None = None,
    ) -> None:
        self.refusal = rejection
        """Set if admission rejected the pod."""
        self.shortage: Callable[[Pod], str] = lambda _pod: ""
        """Returns why the pod's resize must be deferred; empty if it fits."""
        self.terminated = asyncio.Event()
        """Set once the pod has terminated."""
        self._pod = pod
        self._actions = actions
        self._progress = client.progress
        self._clock = clock
        self._poked = asyncio.Event()
        self._converging: asyncio.Timeout | None = None  # set while a sync is in progress
        self._probes = PodProbes(actions.prober, actions.recorder, self.poke)
        self._reporter = (MirrorReporter if is_static(pod) else Reporter)(actions, client)
        self._backoffs: dict[str, Backoff] = {}
        self._failures: dict[str, Failure] = {}
        self._started_with: dict[str, ResourceRequirements] = {}
        self._pod_failure: PodFailure | None = None
        self._starting: StartContainer | None = None
        self._outlook: Outlook | None = None  # only on the fake runtime
        self._errors = 0
        self._counts = actions.prober.counts
        self._created_s = clock.monotonic_s()
        self._has_synced = False
        self.observed: Observed | None = None
        """The last observed runtime state."""
        self._is_starting = pod.status.phase == "Pending"
        self._is_removed = self._is_released = False
        self._pending = "begins"
        self._is_waiting = False

    def left(self) -> str:
        """Describe the pending work; empty once the pod is running or has terminated."""
        return self._pending or ("changed" if self._poked.is_set() else "")

    @property
    def is_blocked(self) -> bool:
        """Whether the worker only waits: for a retry, a missing object or an init container."""
        if self._outlook is not None and self._outlook.is_changing:
            return False
        return self._is_waiting and not (self._poked.is_set() or self._probes.is_starting())

    @property
    def pod(self) -> Pod:
        """The latest known pod, including the last status that this worker wrote."""
        return self._pod

    def update(self, pod: Pod) -> None:
        """Accept a newer pod. A deletion or changed grace period interrupts the current sync."""
        if int(pod.metadata.resource_version) <= int(self._pod.metadata.resource_version):
            return
        before = self._pod
        self._pod = pod
        if pod.metadata.generation != before.metadata.generation:
            self._failures = {}  # the new spec may fix the failures
        self._poked.set()
        if _grace(pod) != _grace(before):
            self._interrupt()

    def mark_removed(self) -> None:
        """Handle a pod that was removed from the API: kill it at once and report no status."""
        if self._is_removed:
            return
        self._is_removed = True
        meta = msgspec.structs.replace(
            self._pod.metadata,
            deletion_timestamp=self._clock.now(),
            deletion_grace_period_seconds=0,
        )
        self._pod = msgspec.structs.replace(self._pod, metadata=meta)
        self._poked.set()
        self._interrupt()

    def end(self) -> None:
        """Terminate a static pod gracefully, because its manifest was removed or changed."""
        meta = self._pod.metadata
        if meta.deletion_timestamp is not None:
            return
        meta = msgspec.structs.replace(
            meta,
            resource_version=str(int(meta.resource_version) + 1),
            deletion_timestamp=self._clock.now(),
            deletion_grace_period_seconds=spec_grace_s(self._pod),
        )
        self.update(msgspec.structs.replace(self._pod, metadata=meta))

    def fail(self, failure: PodFailure) -> None:
        """Terminate the pod and mark it Failed, as for an eviction."""
        self._pod_failure = failure
        self._poked.set()
        self._interrupt()

    def retry_now(self) -> None:
        """Retry failed starts, because an object that the pod references has changed."""
        self._failures = {}
        self._poked.set()

    def poke(self) -> None:
        """Request a sync, for example after a container or probe state change."""
        self._poked.set()

    def warn(self, error: str) -> None:
        """Emit an event for an error that is retried."""
        if not self._is_removed:
            self._actions.event(self._pod, "", "Warning", "FailedSync", f"Error: {error}")

    def _interrupt(self) -> None:
        """Cancel the current sync, unless its cancellation is already under way."""
        if self._converging is not None and not self._converging.expired():
            self._converging.reschedule(asyncio.get_running_loop().time())

    async def run(self) -> None:
        """Sync the pod until it has been removed."""
        async with TaskGroup() as tasks:
            self._probes.tasks = tasks
            try:
                while True:
                    self._poked.clear()
                    plan = await self._try_sync()
                    if plan is None or plan.steps:
                        continue  # interrupted, or steps were performed: sync again before waiting
                    if plan.finished:
                        self.terminated.set()  # also if deleted before a terminal phase
                        return
                    await self._wait(plan)
            finally:
                self._probes.stop()

    async def _wait(self, plan: Plan) -> None:
        """Wait for a wake-up or for the next scheduled sync."""
        self._pending = self._pending_reason(plan)
        self._is_waiting = True
        self._progress.moved()
        with suppress(TimeoutError):
            async with timers.timeout(self._wait_s(plan)):
                await self._poked.wait()
        self._pending = "syncing"
        self._is_waiting = False

    def _pending_reason(self, plan: Plan) -> str:
        """Return why the pod has not converged although there is no step to perform now."""
        if self._errors:
            return "waiting to retry"
        now = self._clock.now()
        backing_off = [
            each.waiting_status for each in self._failures.values() if each.retry_at > now
        ]
        if (outlook := self._outlook) and not backing_off:
            if outlook.is_changing:
                return "about to change"
            if outlook.is_held or plan.waiting:  # a fake container only fails on purpose
                return ""
        for reason, message in (*plan.waiting.values(), *backing_off):
            return f"{reason}: {message}"
        is_starting = self._pod.status.phase == "Pending" or self._probes.is_starting()
        return "starts" if is_starting else ""

    def _wait_s(self, plan: Plan) -> float:
        if self._errors:
            return doubled_s(self._errors - 1, initial_s=RETRY_INITIAL_S, max_s=RETRY_MAX_S)
        times = (plan.recheck_at, self._outlook.changes_at if self._outlook else None)
        if (recheck_at := min(filter(None, times), default=None)) is None:
            is_finished = is_terminal(self._pod) and not _grace(self._pod)[0]
            resync_s = FINISHED_RESYNC_S if is_finished else VOLUMES_REFRESH_S
            return resync_s - RESYNC_TICK_S + until_tick_s(RESYNC_TICK_S)
        remaining_s = (recheck_at - self._clock.now()) / timedelta(seconds=1)
        return max(0.001, min(VOLUMES_REFRESH_S, remaining_s))

    async def _try_sync(self) -> Plan | None:
        """Sync once; count errors so that the next sync backs off."""
        started_s = self._clock.monotonic_s()
        kind = "kill" if _grace(self._pod)[0] else "sync" if self._has_synced else "create"
        try:
            with contained("sync", self.warn, passing=(ApiError,), pod=self._pod.metadata.name):
                plan = await self._converge()
                self._errors = 0
                return plan
        except Conflict:  # the informer is about to deliver the newer pod, which wakes this worker
            log.debug("pod changed before its status was written", pod=self._pod.metadata.name)
        except ApiError as error:
            log.warning("API request failed", pod=self._pod.metadata.name, why=error.message)
        finally:
            self._has_synced = True
            self._counts.record_sync(kind, self._clock.monotonic_s() - started_s)
        self._errors += 1
        return Plan()

    async def _converge(self) -> Plan | None:
        """Run one interruptible sync: observe, decide, act, report. None: sync again at once."""
        scope = asyncio.timeout(None)
        try:
            async with scope as self._converging:
                return await self._sync()
        except TimeoutError:
            if scope.expired():
                return None
            raise  # the runtime's own timeout, not an interruption
        finally:
            self._converging = None

    async def _sync(self) -> Plan | None:
        if self.refusal is not None and not (is_terminal(self._pod) or _grace(self._pod)[0]):
            await self._reject(self.refusal)
            return Plan()
        inputs = await self._observe()
        plan = decide(inputs)
        # Before the first status, the deadline counts from the sandbox, which this plan may stop.
        self._pod_failure = self._pod_failure or plan.ending
        if inputs.observed.sandbox is not None and not (plan.terminal or _grace(self._pod)[0]):
            await self._actions.resize_pod(inputs.pod, is_deferred=bool(inputs.shortage))
        if not plan.steps and self._probes.is_starting():
            # As in the kubelet, a container without probes is never reported running but unready.
            await self._poked.wait()
            return None
        is_idle = not plan.steps or any(isinstance(step, RemoveSandbox) for step in plan.steps)
        # Containers start with their old resources until the status drops the deferral.
        is_due = is_idle or (is_deferred(inputs.pod) and not (inputs.shortage or plan.terminal))
        if is_due and not (plan.finished and (is_terminal(self._pod) or self._is_removed)):
            await self._report(inputs, plan)
        if plan.steps:
            await self._perform_and_report(plan, inputs.observed)
        if not plan.steps and inputs.observed.running() and self._pod.spec.volumes:
            await self._actions.refresh_volumes(self._pod, _ip(inputs.observed))
        is_over = plan.terminal and not (plan.steps or plan.finished or self._is_released)
        if is_over and inputs.observed.sandbox is None:  # it was lost, or never created
            self._is_released = await self._actions.release_network(self._pod)
        if plan.finished:  # also removes resources that were created but never observed
            await self._actions.remove(self._pod)
            if not self._is_removed:
                await self._reporter.delete(self._pod)
        return plan

    async def _observe(self) -> Inputs:
        observed = self.observed = await self._actions.observe(self._pod)
        # a container has not started until its postStart hook is done
        if self._starting is not None:
            observed = observed.without(self._starting.name, self._starting.attempt)
        now = self._clock.now()
        is_ending = self._pod_failure is not None
        inputs = Inputs(
            pod=self._actions.supported(self._pod),
            observed=observed,
            health=self._probes.follow(self._pod, observed, now, is_ending=is_ending),
            backoffs=dict(self._backoffs),
            now=now,
            failures=dict(self._failures),
            ending=self._pod_failure,
            shortage=self.shortage(self._pod),
            started_with=dict(self._started_with),
            release=self._actions.config.release,
            awaits_volumes=self._actions.volumes.are_pending(self._pod),
        )
        if self._actions.simulator is not None:
            inputs, self._outlook = await self._actions.simulator.steer(inputs)
            self.observed = inputs.observed
        return inputs

    async def _perform_and_report(self, plan: Plan, observed: Observed) -> None:
        """Perform a plan, with interim status updates if it takes long."""
        reporting = self._probes.tasks.create_task(self._report_progress(plan), name="interim")
        try:
            await self._perform_all(plan, observed)
        except Rejected as error:
            if observed.sandbox is None and not is_admitted(self._pod):
                self.refusal = Rejection(error.reason, str(error))
            else:  # there is something to clean up, or containers are shown as waiting
                self._pod_failure = PodFailure(error.reason, f"Pod was rejected: {error}")
                self._actions.event(self._pod, "", "Warning", error.reason, str(error))
        finally:
            reporting.cancel()

    async def _report_progress(self, plan: Plan) -> None:
        await asyncio.sleep(INTERIM_REPORT_S)
        while True:
            self._poked.clear()
            with contained("status update", pod=self._pod.metadata.name):
                try:
                    inputs = await self._observe()
                    await self._report(inputs, decide(inputs).during(plan))
                except ApiError as error:
                    name = self._pod.metadata.name
                    log.debug("cannot update pod status", pod=name, why=error.message)
            await self._poked.wait()

    async def _perform_all(self, plan: Plan, observed: Observed) -> None:
        stops = [step for step in plan.steps if isinstance(step, StopContainer)]
        if stops:
            self._log(*stops)
            with self._counts.operation(OPERATIONS[StopContainer]):
                await self._actions.stop_containers(self._pod, stops, _ip(observed))
        for step in plan.steps:
            if not isinstance(step, StopContainer):
                self._log(step)
                with self._counts.operation(OPERATIONS[type(step)]):
                    await self._perform(step, observed)

    def _log(self, *steps: Step) -> None:
        meta = self._pod.metadata
        for step in steps:
            log.info("step", pod=meta.name, namespace=meta.namespace, **log_fields(step))

    async def _perform(self, step: Step, observed: Observed) -> None:
        """Perform one step; a failure is recorded and retried later."""
        match step:
            case ReleaseNetwork():
                self._is_released = await self._actions.release_network(self._pod)
            case RemoveSandbox():
                await self._actions.remove(self._pod)
            case CreateSandbox():
                if observed.runs or was_true(self._pod, "PodReadyToStartContainers"):
                    text = "Pod sandbox changed, it will be killed and re-created."
                    self._actions.event(self._pod, "", "Normal", "SandboxChanged", text)
                try:
                    with (
                        self._failing_as("FailedCreatePodSandBox"),
                        self._counts.sandbox(self._pod),
                    ):
                        await self._actions.create_sandbox(self._pod)
                except StartError as error:
                    self._record_failure(step, "", error)
                else:
                    self._failures.pop("", None)
            case ResizeContainer():
                try:
                    with self._failing_as("ResizeError"):
                        await self._actions.resize_container(self._pod, step)
                except StartError as error:
                    self._record_failure(step, step.name, error)
                else:
                    self._failures.pop(step.name, None)
            case StartContainer():
                await self._start(step, observed)

    async def _start(self, step: StartContainer, observed: Observed) -> None:
        run = observed.newest(step.name)
        self._starting = step
        containers = all_containers(with_effective_resources(self._pod))
        container = next(each for each in containers if each.name == step.name)
        self._started_with[step.name] = container.resources
        try:
            with self._failing_as("CreateContainerError"):
                await self._actions.start_container(self._pod, step, _ip(observed))
        except StartError as error:
            self._record_failure(step, step.name, error)
            newest = (await self._actions.runtime.inspect(self._pod.metadata.uid)).newest(step.name)
            if newest is None or newest.attempt != step.attempt:
                return  # otherwise the failed start is a run, and the restart policy applies
        finally:
            self._starting = None
        self._failures.pop(step.name, None)
        if run is not None:
            backoff = self._backoffs.get(step.name, self._actions.backoff)
            self._backoffs[step.name] = backoff.after(run, container.image)

    def _failing_as(self, reason: str) -> AbstractContextManager[None]:
        """Convert any error of a step to a StartError, so that the other steps continue."""
        convert = raising(partial(StartError, reason))
        expected = (StartError, Rejected, ApiError)
        return contained("step", convert, passing=expected, pod=self._pod.metadata.name)

    def _record_failure(self, step: Step, name: str, error: StartError) -> None:
        """Record a failed container or sandbox step, and emit an event."""
        self._counts.failed(OPERATIONS[type(step)])
        before = self._failures.get(name)
        now = self._clock.now()
        image = next((each.image for each in all_containers(self._pod) if each.name == name), "")
        self._failures[name] = next_failure(before, error.reason, str(error), now, image)
        detail = error.reason if error.reason == PULL_FAILED else str(error)
        text = f"Error: {detail}" if error.event == "Failed" else detail
        event = error.event
        if not name:
            event = error.reason
            text = f"{SANDBOX_FAILED}{detail}" if event == "FailedCreatePodSandBox" else detail
        subject = "" if event == "FailedMount" else name
        self._actions.event(self._pod, subject, "Warning", event, text)

    async def _report(self, inputs: Inputs, plan: Plan) -> None:
        """Emit events for new waiting reasons, and write the status if it changed."""
        if self._is_removed or is_rejected(self._pod):
            return
        for each in events_of(self._pod, plan):
            self._actions.event(self._pod, each.container, each.type, each.reason, each.message)
        self._adopt(await self._reporter.report(inputs, plan))

    async def _reject(self, rejection: Rejection) -> None:
        """Report the pod as rejected by admission."""
        status = rejected_status(self._pod, rejection, self._clock.now())
        self._adopt(await self._reporter.write_status(self._pod, status))
        self._actions.event(self._pod, "", "Warning", rejection.reason, rejection.message)

    def _adopt(self, written: Pod) -> None:
        """Adopt the pod returned by a status write, unless a newer version has arrived."""
        if self._is_starting and written.status.phase == "Running":
            self._is_starting = False
            self._counts.started(self._clock.monotonic_s() - self._created_s)
        versions = written.metadata.resource_version, self._pod.metadata.resource_version
        if int(versions[0]) >= int(versions[1]) and not self._is_removed:
            if written.metadata.generation != self._pod.metadata.generation:
                self._failures = {}
            if _desired_state(written) != _desired_state(self._pod):
                self._poked.set()  # `update` will drop the watch event of this change as older
            self._pod = written
        if is_terminal(self._pod):
            self.terminated.set()


def _ip(observed: Observed) -> str:
    return observed.sandbox.ip if observed.sandbox else ""


def _desired_state(pod: Pod) -> object:
    return pod.spec, pod.metadata.labels, pod.metadata.annotations, _grace(pod)


def _grace(pod: Pod) -> tuple[bool, int | None]:
    return pod.metadata.deletion_timestamp is not None, pod.metadata.deletion_grace_period_seconds
