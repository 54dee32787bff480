"""Performs the steps of one pod's plans, and remembers how they went.

Each pod worker has a `StepRunner`, which calls `PodActions` for the actual work. A failed start or
resize does not stop the other steps. It is recorded with a time to retry, which the next plan takes
into account.
"""

from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import partial

from pybernetes.api.core_v1 import Pod, ResourceRequirements
from pybernetes.component.clock import Clock
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError

from ..boundaries import contain_errors, raise_as
from ..core.pods.conditions import was_true
from ..core.pods.environment import ConfigError
from ..core.pods.ephemeral_containers import all_containers
from ..core.pods.observed import Observed
from ..core.pods.plan import (
    SANDBOX,
    CreateSandbox,
    Plan,
    ReleaseNetwork,
    RemoveSandbox,
    ResizeContainer,
    StartContainer,
    Step,
    StopContainer,
    UnprepareClaims,
    log_fields,
)
from ..core.pods.resize import with_effective_resources
from ..core.pods.restarts import (
    NOT_MOUNTED,
    PULL_FAILED,
    QUICK_RETRY,
    Backoff,
    Failure,
    Retry,
    next_failure,
)
from ..runtime.protocol import Rejected, StartError
from .actions import PodActions
from .counts import OPERATIONS

SANDBOX_FAILED = "Failed to create pod sandbox: "

log = get_logger("pod-worker")


class StepRunner:
    """Performs steps for one pod, with their log entries, metrics and failure events."""

    def __init__(self, actions: PodActions, clock: Clock, latest_pod: Callable[[], Pod]) -> None:
        self.backoffs: dict[str, Backoff] = {}
        """The CrashLoopBackOff delay of each container that has been restarted."""
        self.failures: dict[str, Failure] = {}
        """The last failed step, by container name or `SANDBOX`."""
        self.started_with: dict[str, ResourceRequirements] = {}
        """The resources that each container had when it was last started."""
        self.starting: StartContainer | None = None
        """The start that is in progress, which includes the postStart hook."""
        self.is_released = False
        """Whether the pod's volumes, devices and address have been released."""
        self._is_pod_starting = False
        """True from the creation of a sandbox until its first containers have been tried.

        A kubelet does both in one `SyncPod`, whose first error counts as a failed start of the pod.
        """
        self._actions = actions
        self._clock = clock
        self._latest_pod = latest_pod
        self._metrics = actions.prober.counts
        waits = actions.config.waits
        self._pull_retry = Retry(initial_s=waits.pull_retry_initial_s, max_s=waits.pull_retry_max_s)

    @property
    def _pod(self) -> Pod:
        """The worker's latest pod, which may change during any await."""
        return self._latest_pod()

    async def perform(self, plan: Plan, observed: Observed) -> None:
        """Stop the plan's containers concurrently, then perform its other steps in order.

        Raises Rejected if the pod cannot run on this node. Kubernetes: the runtime manager's
        `SyncPod`.
        """
        stops = [step for step in plan.steps if isinstance(step, StopContainer)]
        if stops:
            self._log(*stops)
            with self._metrics.track_operation(OPERATIONS[StopContainer]):
                await self._actions.stop_containers(self._pod, stops, sandbox_ip(observed))
        for step in plan.steps:
            if isinstance(step, UnprepareClaims):  # not an operation of the runtime
                self._log(step)
                await self._unprepare_claims()
            elif not isinstance(step, StopContainer):
                self._log(step)
                with self._metrics.track_operation(OPERATIONS[type(step)]):
                    await self._perform_step(step, observed)
        started = [step.name for step in plan.steps if isinstance(step, StartContainer)]
        if not all(map(self._awaits_volumes, started)):
            self._is_pod_starting = False

    def forget_failures(self) -> None:
        """Allow failed steps again at once. As in the kubelet, a pull keeps its back-off."""
        for name, failure in list(self.failures.items()):
            if failure.reason != PULL_FAILED:
                del self.failures[name]

    def awaited_images(self) -> dict[str, str]:
        """Return, by container, each image that needs no further pull once the node has it."""
        return {
            container.name: container.image
            for container in all_containers(self._pod)
            if (failure := self.failures.get(container.name))
            and (failure.reason, failure.image) == (PULL_FAILED, container.image)
            and container.image_pull_policy != "Always"
        }

    async def notice_new_images(self) -> None:
        """End the pull back-off of each container whose image has been built or loaded since.

        Kubernetes: `EnsureImageExists`, which looks for the image before it checks the back-off.
        """
        for name, image in self.awaited_images().items():
            with contain_errors("image lookup", pod=self._pod.metadata.name):
                if await self._actions.runtime.has_image(image):
                    self.failures.pop(name, None)

    async def release_network(self) -> None:
        """Release a terminal pod's resources, and record whether that succeeded."""
        self.is_released = await self._actions.release_network(self._pod)

    def _awaits_volumes(self, name: str) -> bool:
        """Whether a container's start failed at its volumes, which precede a kubelet's sandbox."""
        return name in self.failures and self.failures[name].reason == NOT_MOUNTED

    def _log(self, *steps: Step) -> None:
        meta = self._pod.metadata
        for step in steps:
            log.info("step", pod=meta.name, namespace=meta.namespace, **log_fields(step))

    async def _perform_step(self, step: Step, observed: Observed) -> None:
        match step:
            case ReleaseNetwork():
                await self.release_network()
            case RemoveSandbox():
                await self._actions.remove(self._pod)
            case CreateSandbox():
                await self._create_sandbox(step, observed)
            case ResizeContainer():
                await self._resize_container(step)
            case StartContainer():
                await self._start_container(step, observed)

    async def _create_sandbox(self, step: CreateSandbox, observed: Observed) -> None:
        had_sandbox = observed.runs or was_true(self._pod, "PodReadyToStartContainers")
        if had_sandbox:
            text = "Pod sandbox changed, it will be killed and re-created."
            self._actions.event(self._pod, "", "Normal", "SandboxChanged", text)
        self._metrics.record_pod_start(self._pod)
        self._is_pod_starting = True
        try:
            with self._convert_errors("FailedCreatePodSandBox"):
                await self._actions.create_sandbox(self._pod)
        except StartError as error:
            self._record_failure(step, SANDBOX, error)
        else:
            self.failures.pop(SANDBOX, None)

    async def _unprepare_claims(self) -> None:
        try:
            await self._actions.devices.unprepare(self._pod.metadata.uid)
        except ConfigError as error:
            text = f"Failed to unprepare dynamic resources: {error}"
            self._back_off(SANDBOX, StartError("FailedPrepareDynamicResources", text))
        else:
            self.failures.pop(SANDBOX, None)

    async def _resize_container(self, step: ResizeContainer) -> None:
        try:
            with self._convert_errors("ResizeError"):
                await self._actions.resize_container(self._pod, step)
        except StartError as error:
            self._record_failure(step, step.name, error)
        else:
            self.failures.pop(step.name, None)

    async def _start_container(self, step: StartContainer, observed: Observed) -> None:
        """Start a container. If this is a restart, update its CrashLoopBackOff delay."""
        previous_run = observed.newest(step.name)
        self.starting = step
        containers = all_containers(with_effective_resources(self._pod))
        container = next(container for container in containers if container.name == step.name)
        self.started_with[step.name] = container.resources
        try:
            with self._convert_errors("CreateContainerError"):
                await self._actions.start_container(self._pod, step, sandbox_ip(observed))
        except StartError as error:
            self._record_failure(step, step.name, error)
            after_failure = await self._actions.runtime.inspect(self._pod.metadata.uid)
            newest = after_failure.newest(step.name)
            if newest is None or newest.attempt != step.attempt:
                return  # no run was created, so the recorded failure decides when to retry
            # The runtime has recorded the failed start as an exit, so the restart policy applies.
        finally:
            self.starting = None
        self.failures.pop(step.name, None)
        if previous_run is not None:
            # The first restart begins with the initial back-off.
            backoff = self.backoffs.get(step.name, self._actions.backoff)
            self.backoffs[step.name] = backoff.after(previous_run, container.image)

    def _convert_errors(self, reason: str) -> AbstractContextManager[None]:
        """Convert an unexpected error of a step to a StartError, so that other steps continue."""
        convert = raise_as(partial(StartError, reason))
        expected = (StartError, Rejected, ApiError)
        return contain_errors("step", convert, passing=expected, pod=self._pod.metadata.name)

    def _record_failure(self, step: Step, name: str, error: StartError) -> None:
        """Record a failed operation of the runtime on a container or the sandbox."""
        self._metrics.record_error(OPERATIONS[type(step)])
        self._back_off(name, error)
        if self._is_pod_starting and not self._awaits_volumes(name):
            self._is_pod_starting = False
            self._metrics.record_pod_start_error(self._pod)

    def _back_off(self, name: str, error: StartError) -> None:
        """Set the time at which a failed step is retried, and emit an event."""
        previous = self.failures.get(name)
        now = self._clock.now()
        containers = all_containers(self._pod)
        images = (container.image for container in containers if container.name == name)
        image = error.image or next(images, "")
        retry = self._pull_retry if error.reason == PULL_FAILED else QUICK_RETRY
        self.failures[name] = next_failure(previous, error.reason, str(error), now, image, retry)
        if error.reason != "ResizeError":  # that event follows from the pod's condition
            self._emit_failure_event(name, error)

    def _emit_failure_event(self, name: str, error: StartError) -> None:
        """Emit the Warning for a failed container or `SANDBOX`, in the kubelet's wording."""
        detail = error.reason if error.reason == PULL_FAILED else str(error)
        if name == SANDBOX:
            reason = error.reason
            text = f"{SANDBOX_FAILED}{detail}" if reason == "FailedCreatePodSandBox" else detail
        else:
            reason = error.event  # the Event's reason, which differs from the waiting reason
            text = f"Error: {detail}" if reason == "Failed" else detail
        subject = "" if error.reason == NOT_MOUNTED else name  # volumes belong to the pod
        self._actions.event(self._pod, subject, "Warning", reason, text)


def sandbox_ip(observed: Observed) -> str:
    """Return a pod's IP address; empty if it has no sandbox."""
    return observed.sandbox.ip if observed.sandbox else ""
