"""The inputs and the result of `decide`, which plans each sync of a pod."""

from collections.abc import Mapping
from dataclasses import field, fields, replace
from datetime import datetime

from pybernetes.api.core_v1 import Pod, ResourceRequirements
from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.primitives.dataclass import dataclass

from .observed import Limits, Observed, Sandbox
from .probes import Health
from .resize import Shortage
from .restarts import Backoff, Failure, Waiting

SANDBOX = ""
"""Stands for the sandbox where a container's name is expected, as in `Inputs.failures`."""


@dataclass(frozen=True, slots=True)
class CreateSandbox:
    """Create the pod sandbox: its network and its volumes."""


@dataclass(frozen=True, slots=True)
class StartContainer:
    """Start a run of a container."""

    name: str
    attempt: int


@dataclass(frozen=True, slots=True)
class StopContainer:
    """Stop a container: preStop hook, SIGTERM, then SIGKILL after the grace period."""

    name: str
    grace_s: int
    message: str
    after: tuple[str, ...] = ()
    """Containers that must exit before this one gets SIGTERM, within the grace period."""


@dataclass(frozen=True, slots=True)
class ResizeContainer:
    """Update the limits of a running container."""

    name: str
    limits: Limits


@dataclass(frozen=True, slots=True)
class UnprepareClaims:
    """Have the DRA drivers unprepare the ResourceClaims of a pod whose containers have ended."""


@dataclass(frozen=True, slots=True)
class ReleaseNetwork:
    """Release the IP address of a terminal pod."""


@dataclass(frozen=True, slots=True)
class RemoveSandbox:
    """Remove the pod's sandbox and containers from the runtime."""


Step = (
    CreateSandbox
    | StartContainer
    | StopContainer
    | ResizeContainer
    | UnprepareClaims
    | ReleaseNetwork
    | RemoveSandbox
)


def log_fields(step: Step) -> dict[str, object]:
    """Return the name of a step, and those of its fields that are plain values."""
    values = {member.name: getattr(step, member.name) for member in fields(step)}
    plain = {name: value for name, value in values.items() if isinstance(value, str | int)}
    return {"step": type(step).__name__, **plain}


@dataclass(frozen=True, slots=True)
class PodFailure:
    """A pod-level failure, such as an eviction or an exceeded deadline."""

    reason: str
    message: str
    grace_s: int | None = None
    """Upper bound on the grace period; None uses the pod's own."""
    is_disruption: bool = False
    """The node caused the failure, so the pod gets the DisruptionTarget condition."""
    may_succeed: bool = False
    """The pod is Succeeded after all, if its containers exit with 0 on their stop signal."""


@dataclass(frozen=True, slots=True)
class Plan:
    """The steps to perform now, and when to sync again at the latest."""

    steps: tuple[Step, ...] = ()
    recheck_at: datetime | None = None
    waiting: Mapping[str, Waiting] = field(default_factory=dict)
    """The waiting reason and message of each container that cannot start."""
    finished: bool = False
    """The pod is deleted and no container is running, so it can be cleaned up."""
    terminal: str = ""
    """Succeeded or Failed, once no container will ever run again."""
    ending: PodFailure | None = None
    """Why the node is terminating the pod, if it is."""

    def during(self, in_progress: Plan) -> Plan:
        """Return this plan, adjusted for reporting a status while an earlier plan is in progress.

        Until the earlier plan is complete, the status never shows the pod as ended. A container
        that it stops and starts again is shown as waiting, because the API server would not let the
        container leave the state `terminated`.
        """
        stopped = {step.name for step in in_progress.steps if isinstance(step, StopContainer)}
        started = {step.name for step in in_progress.steps if isinstance(step, StartContainer)}
        replaced = stopped & started
        waiting = dict.fromkeys(replaced, Waiting("ContainerCreating"))
        waiting.update(self.waiting)
        return replace(self, terminal="", ending=None, waiting=waiting)


@dataclass(frozen=True, slots=True)
class Inputs:
    """The inputs of `decide`."""

    pod: Pod
    observed: Observed
    """The pod's sandbox and runs, as the container runtime reports them."""
    health: Mapping[str, Health]
    """The results of the probes, by container name."""
    backoffs: Mapping[str, Backoff]
    now: datetime
    failures: Mapping[str, Failure] = field(default_factory=dict)
    """The last failed step, by container name or `SANDBOX`."""
    ending: PodFailure | None = None
    """Set if the node terminates the pod, for example by eviction."""
    shortage: Shortage | None = None
    """What the node lacks for the pod's resize; None if the resize fits."""
    started_with: Mapping[str, ResourceRequirements] = field(default_factory=dict)
    """By container name, the resources of a run that the pod's status may not show yet."""
    release: Release = DEFAULT
    """The Kubernetes release whose behaviour applies."""
    awaits_volumes: bool = False
    """Whether the pod has volumes that the node agent has not mounted since its own start."""
    holds_claims: bool = False
    """Whether the pod uses ResourceClaims that DRA drivers have yet to unprepare."""

    @property
    def shown_sandbox(self) -> Sandbox | None:
        """The sandbox that the status shows: None until the pod's volumes are mounted.

        A kubelet creates the sandbox only then, whereas this agent creates it first.
        """
        if self.observed.runs or self.pod.status.pod_ip:  # the volumes were mounted earlier
            return self.observed.sandbox
        is_hidden = self.awaits_volumes or self.pod.metadata.deletion_timestamp is not None
        return None if is_hidden else self.observed.sandbox
