"""The observed runtime state of one pod: the input of every decision."""

from dataclasses import field
from datetime import datetime
from enum import Enum

from pybernetes.machinery.dataclass import dataclass

START_ERROR, START_ERROR_CODE = "StartError", 128
"""Reason and exit code of a run whose program could not be started. Source: containerd."""


class Phase(Enum):
    """Where one run of a container is."""

    RUNNING = "running"
    EXITED = "exited"


@dataclass(frozen=True, slots=True)
class Limits:
    """What a container may use; 0: as much as there is."""

    cpu_milli: int = 0
    memory_bytes: int = 0
    cpu_request_milli: int = 0
    """Its share of the processors when they are all busy."""


@dataclass(frozen=True, slots=True)
class Image:
    """An image that is on the node."""

    id: str
    names: tuple[str, ...]
    """As `docker.io/library/nginx:1.27` and `docker.io/library/nginx@sha256:…`."""
    size_bytes: int
    user: str = ""
    """Who its programs are, as its configuration says: a name or a number, perhaps with a group."""
    used_at: datetime | None = None
    """When a container last began to use it, as far as known."""
    pinned: bool = False
    """The runtime needs it, so it is never garbage collected."""


@dataclass(frozen=True, slots=True)
class Handler:
    """A way in which a runtime runs pods, and what pods may ask of it."""

    name: str = ""
    """As a RuntimeClass names it; the usual one has no name."""
    recursive_read_only_mounts: bool = False
    user_namespaces: bool = False


@dataclass(frozen=True, slots=True)
class ContainerRun:
    """One run of one container; a restart is another run."""

    name: str
    attempt: int
    """0 for the first run; the pod's restart count is the newest run's."""
    id: str
    """Runtime and identity, as `process://...`."""
    image: str
    image_id: str
    phase: Phase
    started_at: datetime
    finished_at: datetime | None = None
    exit_code: int = 0
    reason: str = ""
    """Completed, Error, OOMKilled, or why it could not run."""
    message: str = ""
    limits: Limits | None = None
    """None: the runtime limits nothing."""
    pid: int = 0
    """Its first process, as this machine counts; 0: it has none, or not here."""
    spec_image: str = ""
    """Its image as the pod named it; empty: nobody knows any more."""

    def is_outdated(self, image: str) -> bool:
        """Whether its pod names another image by now."""
        return bool(image and self.spec_image) and self.spec_image != image

    def began_before(self, moment: datetime) -> bool:
        """Whether it is older than something; Docker may say that a short run ended before it."""
        is_over = self.finished_at is not None and self.finished_at <= moment
        return is_over or self.started_at < moment


@dataclass(frozen=True, slots=True)
class Sandbox:
    """What a pod's containers share."""

    ip: str
    created_at: datetime | None = None
    """Containers that started before belong to another one, which the machine has lost."""


@dataclass(frozen=True, slots=True)
class Observed:
    """Everything of one pod that the runtime has."""

    sandbox: Sandbox | None = None
    runs: dict[str, tuple[ContainerRun, ...]] = field(default_factory=dict)
    """Runs by container name, oldest first; the last two are kept."""

    def newest(self, name: str) -> ContainerRun | None:
        """Return the newest run of a container."""
        runs = self.runs.get(name)
        return runs[-1] if runs else None

    def since(self, begin: datetime | None) -> "Observed":
        """Return this without the runs that started before `begin`."""
        if begin is None:
            return self
        kept = {
            name: tuple(run for run in runs if not run.began_before(begin))
            for name, runs in self.runs.items()
        }
        return Observed(self.sandbox, {name: runs for name, runs in kept.items() if runs})

    def without(self, name: str, attempt: int) -> "Observed":
        """Return this without one run."""
        left = tuple(run for run in self.runs.get(name, ()) if run.attempt != attempt)
        others = {each: runs for each, runs in self.runs.items() if each != name}
        return Observed(self.sandbox, others | ({name: left} if left else {}))

    def running(self) -> list[ContainerRun]:
        """Return every run that goes on."""
        return [runs[-1] for runs in self.runs.values() if runs[-1].phase is Phase.RUNNING]
