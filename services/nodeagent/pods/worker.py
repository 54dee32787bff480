"""The pod worker: one task for a pod, from admission until its last container is removed.

Each *sync* observes the pod in the runtime, asks `decide` for a plan, and has `steps.py` perform
the plan's steps. When a plan has no steps, the worker reports the pod's status and waits. A
deletion or an eviction interrupts a sync, so that it need not wait for a slow image pull or hook.

Level-triggered: `update` and `request_sync` only wake the worker. Each sync decides from the
current state, so a lost or duplicated wake-up is harmless.

The calls nest like this:

    run                     loops until the pod is gone, and waits between syncs
      _try_sync             counts errors for the backoff, and records metrics
        _sync_interruptibly can be cancelled by `_interrupt`
          _sync             observes, decides, reports and performs

`left` and `is_blocked` do not affect the pod. They tell clients that wait for a quiet cluster
whether this worker still has something to do.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta
from typing import TYPE_CHECKING

import msgspec

from pybernetes.api.core_v1 import Pod
from pybernetes.client.objects import ObjectsClient
from pybernetes.component import timers
from pybernetes.component.clock import Clock
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError, Conflict
from pybernetes.primitives.backoff import doubled_s
from pybernetes.tasks import until_tick_s

from ..boundaries import contain_errors
from ..core.pods.admission import Rejection, is_admitted, is_rejected, is_terminal, rejected_status
from ..core.pods.decide import decide
from ..core.pods.events import events_of
from ..core.pods.mirrors import is_static
from ..core.pods.observed import Observed
from ..core.pods.plan import Inputs, Plan, PodFailure, RemoveSandbox
from ..core.pods.reboot import has_stale_readiness
from ..core.pods.resize import Shortage, reports_shortage
from ..core.pods.stop_order import spec_grace_s
from ..runtime.protocol import Rejected
from .actions import PodActions
from .probes import PodProbes
from .reporter import MirrorReporter, Reporter
from .steps import StepRunner, sandbox_ip

if TYPE_CHECKING:
    from ..core.simulated.fake import Outlook

# The backoff after an unexpected error.
RETRY_INITIAL_S = 1.0
RETRY_MAX_S = 60.0
INTERIM_REPORT_S = 1.0
"""Steps that take longer, such as pulls, hooks and grace periods, get interim status updates."""
TERMINAL_RESYNC_S = 600.0
"""Resync interval of a terminal pod. It needs no refresh, and a CI cluster keeps hundreds."""
RESYNC_TICK_S = 10.0
"""A resync is up to this much early, so that those of several pods run together."""
IMAGE_LOOKUP_S = 10.0
"""How often a pod in a pull back-off looks for its image. Source: the kubelet's backOffPeriod."""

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
        self.shortage: Callable[[Pod], Shortage | None] = lambda _pod: None
        """Returns what the node lacks for the pod's resize. The pod manager sets this."""
        self.terminated = asyncio.Event()
        """Set once the pod has terminated."""
        self.readiness_checked = asyncio.Event()
        """Set once the first sync has corrected a stale Ready condition, found none, or failed."""
        self._pod = pod
        self._actions = actions
        self._progress = client.progress
        self._clock = clock
        self._sync_requested = asyncio.Event()
        self._sync_scope: asyncio.Timeout | None = None
        """Surrounds the current sync, if any. Making this timeout expire interrupts the sync."""
        self._probes = PodProbes(actions.prober, actions.recorder, self.request_sync)
        reporter_class = MirrorReporter if is_static(pod) else Reporter
        self._reporter = reporter_class(actions, client)
        self._steps = StepRunner(actions, clock, latest_pod=lambda: self._pod)
        self._pod_failure: PodFailure | None = None
        self._outlook: Outlook | None = None
        """When a simulated pod changes next; set only on the fake runtime."""
        self._failed_syncs = 0
        """The number of consecutive syncs that have failed."""
        self._metrics = actions.prober.counts
        self._created_s = clock.monotonic_s()
        self._has_synced = False
        self.observed: Observed | None = None
        """The last observed runtime state."""
        self._is_timing_start = pod.status.phase == "Pending"
        """Whether the pod's start latency is still to be recorded."""
        self._is_gone_from_api = False
        self._pending_work = "begins"
        """The text that `left` returns."""
        self._is_waiting = False

    def left(self) -> str:
        """Describe the pending work; empty once the pod is running or has terminated."""
        if self._pending_work:
            return self._pending_work
        return "changed" if self._sync_requested.is_set() else ""

    @property
    def is_blocked(self) -> bool:
        """Whether the worker only waits: for a retry, a missing object or an init container."""
        if self._outlook is not None and self._outlook.is_changing:
            return False
        return self._is_waiting and not self._sync_requested.is_set()

    @property
    def pod(self) -> Pod:
        """The latest known pod, including the last status that this worker wrote."""
        return self._pod

    def update(self, pod: Pod) -> None:
        """Accept a newer pod. A deletion or changed grace period interrupts the current sync.

        Kubernetes: `UpdatePod`.
        """
        if int(pod.metadata.resource_version) <= int(self._pod.metadata.resource_version):
            return
        before = self._pod
        self._pod = pod
        if pod.metadata.generation != before.metadata.generation:
            self._steps.failures.clear()  # the new spec may fix the failures
        self._sync_requested.set()
        if _deletion_state(pod) != _deletion_state(before):
            self._interrupt()

    def mark_removed(self) -> None:
        """Handle a pod that was removed from the API: kill it at once and report no status."""
        if self._is_gone_from_api:
            return
        self._is_gone_from_api = True
        meta = msgspec.structs.replace(
            self._pod.metadata,
            deletion_timestamp=self._clock.now(),
            deletion_grace_period_seconds=0,
        )
        self._pod = msgspec.structs.replace(self._pod, metadata=meta)
        self._sync_requested.set()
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
        """Terminate the pod for a pod-level failure, such as an eviction."""
        self._pod_failure = failure
        self._sync_requested.set()
        self._interrupt()

    def retry_now(self) -> None:
        """Retry failed starts, because an object that the pod references has changed."""
        self._steps.forget_failures()
        self._sync_requested.set()

    @property
    def is_running_without_retries(self) -> bool:
        """Whether the pod runs, and no step waits for a retry."""
        return self._pod.status.phase == "Running" and not self._steps.failures

    def request_sync(self) -> None:
        """Request a sync, for example after a container or probe state change."""
        self._sync_requested.set()

    def warn(self, error: str) -> None:
        """Emit an event for an error that is retried."""
        if not self._is_gone_from_api:
            self._actions.event(self._pod, "", "Warning", "FailedSync", f"Error: {error}")

    def _interrupt(self) -> None:
        """Cancel the current sync, unless its cancellation is already under way."""
        if self._sync_scope is not None and not self._sync_scope.expired():
            self._sync_scope.reschedule(asyncio.get_running_loop().time())

    async def run(self) -> None:
        """Sync the pod until it has been removed.

        Kubernetes: `podWorkerLoop`.
        """
        async with asyncio.TaskGroup() as tasks:
            self._probes.tasks = tasks
            try:
                while True:
                    self._sync_requested.clear()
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
        self._pending_work = self._pending_reason(plan)
        self._is_waiting = True
        self._progress.moved()
        wait_s = self._wait_s(plan)
        if self._steps.awaited_images():
            wait_s = min(wait_s, IMAGE_LOOKUP_S)
        with suppress(TimeoutError):
            async with timers.timeout(wait_s):
                await self._sync_requested.wait()
        self._pending_work = "syncing"
        self._is_waiting = False
        await self._steps.notice_new_images()

    def _pending_reason(self, plan: Plan) -> str:
        """Return why the pod has not converged although there is no step to perform now."""
        if self._failed_syncs:
            return "waiting to retry"
        now = self._clock.now()
        backing_off = [
            failure.waiting_status
            for failure in self._steps.failures.values()
            if failure.retry_at > now
        ]
        outlook = self._outlook
        if outlook and not backing_off:
            if outlook.is_changing:
                return "about to change"
            # A simulated pod that is held in Pending, or whose container fails, does so on
            # purpose. That is not pending work.
            if outlook.is_held or plan.waiting:
                return ""
        if waiting := [*plan.waiting.values(), *backing_off]:
            first = waiting[0]
            return f"{first.reason}: {first.message}"
        return "starts" if self._pod.status.phase == "Pending" else ""

    def _wait_s(self, plan: Plan) -> float:
        """Return the seconds until the next sync, if nothing wakes the worker earlier."""
        if self._failed_syncs:
            return doubled_s(self._failed_syncs - 1, initial_s=RETRY_INITIAL_S, max_s=RETRY_MAX_S)
        times = (plan.recheck_at, self._outlook.changes_at if self._outlook else None)
        recheck_at = min(filter(None, times), default=None)
        if recheck_at is None:
            is_kept_terminal = is_terminal(self._pod) and not _has_deletion_timestamp(self._pod)
            resync_s = TERMINAL_RESYNC_S if is_kept_terminal else self._actions.resync_s
            tick_s = min(RESYNC_TICK_S, resync_s / 2)
            return resync_s - tick_s + until_tick_s(tick_s)
        remaining_s = (recheck_at - self._clock.now()) / timedelta(seconds=1)
        return max(0.001, min(self._actions.resync_s, remaining_s))

    async def _try_sync(self) -> Plan | None:
        """Sync once, and return the plan; None to sync again at once.

        After an error, the plan is empty, so that `run` waits for the backoff.
        """
        started_s = self._clock.monotonic_s()
        sync_type = "sync" if self._has_synced else "create"
        if _has_deletion_timestamp(self._pod):
            sync_type = "kill"
        try:
            with contain_errors(
                "sync", self.warn, passing=(ApiError,), pod=self._pod.metadata.name
            ):
                plan = await self._sync_interruptibly()
                self._failed_syncs = 0
                return plan
        except Conflict:  # the informer is about to deliver the newer pod, which wakes this worker
            log.debug("pod changed before its status was written", pod=self._pod.metadata.name)
        except ApiError as error:
            log.warning("API request failed", pod=self._pod.metadata.name, why=error.message)
        finally:
            self._has_synced = True
            self.readiness_checked.set()
            self._metrics.record_sync(sync_type, self._clock.monotonic_s() - started_s)
        self._failed_syncs += 1  # reached after every error, including a suppressed one
        return Plan()

    async def _sync_interruptibly(self) -> Plan | None:
        """Run one sync that `_interrupt` can cancel; return None if it was cancelled."""
        scope = asyncio.timeout(None)
        try:
            async with scope:
                self._sync_scope = scope
                return await self._sync()
        except TimeoutError:
            if scope.expired():
                return None
            raise  # the runtime's own timeout, not an interruption
        finally:
            self._sync_scope = None

    async def _sync(self) -> Plan | None:
        """Observe, decide, act and report. Return the plan, or None to sync again at once.

        Kubernetes: `SyncPod`, `SyncTerminatingPod`, `SyncTerminatedPod`.
        """
        if self.refusal is not None and not (
            is_terminal(self._pod) or _has_deletion_timestamp(self._pod)
        ):
            await self._report_rejection(self.refusal)
            return Plan()
        inputs = await self._observe()
        plan = decide(inputs)
        # The failure is remembered, because `decide` might not find it again. Until a status is
        # written, activeDeadlineSeconds counts from the start of the sandbox, which this plan may
        # stop.
        self._pod_failure = self._pod_failure or plan.ending
        if not self._has_synced and has_stale_readiness(self._pod, inputs.observed):
            # After a reboot, the pod must not stay Ready while its containers are started again.
            await self._try_report(inputs, plan.during(plan))
            return None
        self.readiness_checked.set()
        if inputs.observed.sandbox is not None and not (
            plan.terminal or _has_deletion_timestamp(self._pod)
        ):
            await self._actions.resize_pod(inputs.pod, is_deferred=inputs.shortage is not None)
        if self._should_report(inputs, plan):
            await self._report(inputs, plan)
        if plan.steps:
            await self._perform_and_report(plan, inputs.observed)
        elif inputs.observed.running() and self._pod.spec.volumes:
            await self._actions.refresh_volumes(self._pod, sandbox_ip(inputs.observed))
        await self._clean_up_if_ended(inputs, plan)
        return plan

    async def _clean_up_if_ended(self, inputs: Inputs, plan: Plan) -> None:
        """Release what a terminal pod still holds, and delete a pod whose plan is `finished`."""
        # No step releases the resources of a pod whose sandbox was lost or never created.
        is_idle_terminal = plan.terminal and not (plan.steps or plan.finished)
        if is_idle_terminal and inputs.observed.sandbox is None and not self._steps.is_released:
            await self._steps.release_network()
        if plan.finished:  # also removes resources that were created but never observed
            await self._actions.remove(self._pod)
            if not self._is_gone_from_api:
                await self._reporter.delete(self._pod)

    def _should_report(self, inputs: Inputs, plan: Plan) -> bool:
        """Return whether to write the status before performing a plan's steps."""
        if plan.finished and (is_terminal(self._pod) or self._is_gone_from_api):
            return False
        if not plan.steps:
            return True
        if any(isinstance(step, RemoveSandbox) for step in plan.steps):
            return True  # the containers' exit codes are removed with the sandbox
        # The status decides whether containers start with their old or their new resources.
        has_shortage = inputs.shortage is not None
        return reports_shortage(inputs.pod) != has_shortage and not plan.terminal

    async def _observe(self) -> Inputs:
        """Gather the inputs of `decide`, and make the probes match the running containers."""
        observed = await self._actions.observe(self._pod)
        self.observed = observed
        # A container has not started until its postStart hook is done.
        starting = self._steps.starting
        if starting is not None:
            observed = observed.without(starting.name, starting.attempt)
        now = self._clock.now()
        is_ending = self._pod_failure is not None
        holds_claims = self._actions.devices.holds_claims(self._pod.metadata.uid)
        inputs = Inputs(
            pod=self._actions.without_unsupported(self._pod),
            observed=observed,
            health=self._probes.follow(self._pod, observed, now, is_ending=is_ending),
            backoffs=dict(self._steps.backoffs),
            now=now,
            failures=dict(self._steps.failures),
            ending=self._pod_failure,
            shortage=self.shortage(self._pod),
            started_with=dict(self._steps.started_with),
            release=self._actions.config.release,
            awaits_volumes=self._actions.volumes.are_pending(self._pod),
            holds_claims=holds_claims and not self._is_gone_from_api,  # then no phase has to wait
        )
        if self._actions.simulator is not None:
            inputs, self._outlook = await self._actions.simulator.steer(inputs)
            self.observed = inputs.observed
        return inputs

    async def _perform_and_report(self, plan: Plan, observed: Observed) -> None:
        """Perform a plan, with interim status updates if it takes long."""
        reporting = self._probes.tasks.create_task(
            self._report_interim_status(plan), name="interim"
        )
        try:
            await self._steps.perform(plan, observed)
        except Rejected as error:
            if observed.sandbox is None and not is_admitted(self._pod):
                self.refusal = Rejection(error.reason, str(error))
            else:  # there is something to clean up, or containers are shown as waiting
                self._pod_failure = PodFailure(error.reason, f"Pod was rejected: {error}")
                self._actions.event(self._pod, "", "Warning", error.reason, str(error))
        finally:
            reporting.cancel()

    async def _report_interim_status(self, plan: Plan) -> None:
        """Write an interim status after a delay and at each wake-up, until cancelled."""
        await asyncio.sleep(INTERIM_REPORT_S)
        while True:
            self._sync_requested.clear()
            with contain_errors("status update", pod=self._pod.metadata.name):
                inputs = await self._observe()
                await self._try_report(inputs, decide(inputs).during(plan))
            await self._sync_requested.wait()

    async def _try_report(self, inputs: Inputs, plan: Plan) -> None:
        """Write an interim status. If that fails, the pod's steps are performed anyway."""
        try:
            await self._report(inputs, plan)
        except ApiError as error:
            log.debug("cannot update pod status", pod=self._pod.metadata.name, why=error.message)

    async def _report(self, inputs: Inputs, plan: Plan) -> None:
        """Emit events for new waiting reasons, and write the status if it changed."""
        if self._is_gone_from_api or is_rejected(self._pod):
            return
        for event in events_of(self._pod, plan):
            self._actions.event(self._pod, event.container, event.type, event.reason, event.message)
        self._adopt_written_pod(await self._reporter.report(inputs, plan))

    async def _report_rejection(self, rejection: Rejection) -> None:
        """Report the pod as rejected by admission."""
        status = rejected_status(self._pod, rejection, self._clock.now())
        self._adopt_written_pod(await self._reporter.write_status(self._pod, status))
        self._actions.event(self._pod, "", "Warning", rejection.reason, rejection.message)

    def _adopt_written_pod(self, written: Pod) -> None:
        """Adopt the pod returned by a status write, unless a newer version has arrived."""
        if self._is_timing_start and written.status.phase == "Running":
            self._is_timing_start = False
            self._metrics.record_start(self._clock.monotonic_s() - self._created_s)
        written_version = int(written.metadata.resource_version)
        known_version = int(self._pod.metadata.resource_version)
        if written_version >= known_version and not self._is_gone_from_api:
            if written.metadata.generation != self._pod.metadata.generation:
                self._steps.failures.clear()
            if _desired_state(written) != _desired_state(self._pod):
                # `update` will drop the watch event of this change as older.
                self._sync_requested.set()
            self._pod = written
        if is_terminal(self._pod):
            self.terminated.set()


def _has_deletion_timestamp(pod: Pod) -> bool:
    return pod.metadata.deletion_timestamp is not None


def _desired_state(pod: Pod) -> object:
    """Return the parts of a pod whose change requires a sync, for comparison."""
    return pod.spec, pod.metadata.labels, pod.metadata.annotations, _deletion_state(pod)


def _deletion_state(pod: Pod) -> tuple[bool, int | None]:
    return _has_deletion_timestamp(pod), pod.metadata.deletion_grace_period_seconds
