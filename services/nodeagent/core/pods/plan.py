"""The steps of a pod's plan, and the inputs that a decision depends on."""

from collections.abc import Mapping
from dataclasses import field
from datetime import datetime

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery.dataclass import dataclass

from .observed import Limits, Observed
from .probes import Health
from .restarts import Backoff, Failure


@dataclass(frozen=True, slots=True)
class CreateSandbox:
    """Make what the pod's containers share: its network and its volumes."""


@dataclass(frozen=True, slots=True)
class StartContainer:
    """Start a run of a container."""

    name: str
    attempt: int


@dataclass(frozen=True, slots=True)
class StopContainer:
    """End a run: pre-stop hook, SIGTERM, then SIGKILL after the grace."""

    name: str
    grace_s: int
    message: str
    after: tuple[str, ...] = ()
    """Its SIGTERM waits for the end of these, while there is time."""


@dataclass(frozen=True, slots=True)
class ResizeContainer:
    """Give a running container other limits."""

    name: str
    limits: Limits


@dataclass(frozen=True, slots=True)
class ReleaseNetwork:
    """Let others have the address of a pod in which nothing will ever run again."""


@dataclass(frozen=True, slots=True)
class RemoveSandbox:
    """Remove all that the runtime has of the pod."""


Step = (
    CreateSandbox
    | StartContainer
    | StopContainer
    | ResizeContainer
    | ReleaseNetwork
    | RemoveSandbox
)


@dataclass(frozen=True, slots=True)
class PodFailure:
    """Why a pod fails though its containers might go on."""

    reason: str
    message: str
    grace_s: int | None = None
    """How long its containers may take to stop, at most; None: as long as the pod says."""
    is_disruption: bool = False
    """The node is to blame, not the pod: whoever counts failures need not count this one."""


@dataclass(frozen=True, slots=True)
class Plan:
    """What to do now, and when to look again if nothing happens before."""

    steps: tuple[Step, ...] = ()
    recheck_at: datetime | None = None
    waiting: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    """Reason and message of each container that is kept from starting."""
    finished: bool = False
    """The pod is deleted and nothing of it runs: remove what is left, and forget it."""
    terminal: str = ""
    """Succeeded or Failed, once no container will ever run again."""
    ending: PodFailure | None = None


@dataclass(frozen=True, slots=True)
class Inputs:
    """What a decision rests on."""

    pod: Pod
    observed: Observed
    health: Mapping[str, Health]
    backoffs: Mapping[str, Backoff]
    now: datetime
    failures: Mapping[str, Failure] = field(default_factory=dict)
    """What could not be started, by container; by "", the sandbox."""
    ending: PodFailure | None = None
    """Why the node ends the pod: it is short of something, say."""
    lack: str = ""
    """What the node has too little of for the resources that the pod wants now."""
