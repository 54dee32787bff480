"""What a container runtime reports: a pod's sandbox and containers, and the node's images.

`Observed` is the input of every decision about a pod.
"""

from collections.abc import Callable, Iterable
from dataclasses import field, replace
from datetime import datetime
from enum import Enum

from pybernetes.primitives.dataclass import dataclass

# The reason and exit code of a run whose program could not be started. Source: containerd.
START_ERROR = "StartError"
START_ERROR_CODE = 128
# The reason and exit code of a run whose outcome is not known. Source: kubelet.
UNKNOWN = "ContainerStatusUnknown"
UNKNOWN_CODE = 137
"""The exit code of a run whose real one is not known."""
# The reason and exit code of a run that a reboot has ended. Source: containerd.
REBOOTED = "Unknown"
REBOOTED_CODE = 255


class Phase(Enum):
    """The state of one run of a container."""

    RUNNING = "running"
    EXITED = "exited"


@dataclass(frozen=True, slots=True)
class Limits:
    """A container's resource limits; 0 means unlimited."""

    cpu_milli: int = 0
    memory_bytes: int = 0
    cpu_request_milli: int = 0
    """The CPU request in millicores, which determines CPU shares under contention."""


@dataclass(frozen=True, slots=True)
class Image:
    """An image that is on the node."""

    id: str
    names: tuple[str, ...]
    """For example `docker.io/library/nginx:1.27` and `docker.io/library/nginx@sha256:…`."""
    size_bytes: int
    user: str = ""
    """The user in the image config: a name or UID, optionally with a group."""
    architecture: str = ""
    """For example `arm64`; empty if the runtime does not say."""
    used_at: datetime | None = None
    """When a container last started from the image, if known."""
    pinned: bool = False
    """Whether garbage collection must keep it: it cannot be pulled again, or is the runtime's."""


@dataclass(frozen=True, slots=True)
class Handler:
    """A runtime handler and the features that it supports."""

    name: str = ""
    """The handler name that a RuntimeClass references; empty for the default handler."""
    recursive_read_only_mounts: bool = False
    user_namespaces: bool = False


@dataclass(frozen=True, slots=True)
class ContainerRun:
    """One run of one container."""

    name: str
    attempt: int
    """The attempt number, 0 for the first run; the newest run's attempt is the restart count."""
    id: str
    """The container ID with its runtime prefix, such as `process://...`."""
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
    """The enforced resource limits; None if the runtime enforces none."""
    pid: int = 0
    """Host PID of the container's first process; 0 if there is none on this host."""
    spec_image: str = ""
    """The image as written in the pod spec; empty if unknown."""
    is_lost: bool = False
    """The runtime has no record of this run, which was rebuilt from the pod's status."""
    tracer_limit: str = ""
    """For a failed run, a warning that names what the tracer has refused to do; otherwise empty."""

    @property
    def has_initialised(self) -> bool:
        """Whether this run of an init container has succeeded.

        The exit code is not enough, because a shell may exit with 0 after its child's OOM kill.
        """
        return self.phase is Phase.EXITED and self.exit_code == 0 and self.reason != "OOMKilled"

    def is_outdated(self, image: str) -> bool:
        """Return whether the pod spec now has a different image."""
        return bool(image and self.spec_image) and self.spec_image != image

    def started_before(self, timestamp: datetime) -> bool:
        """Return whether the run predates `timestamp`.

        Docker may report a short run as finishing before it started, so both times are checked.
        """
        has_finished = self.finished_at is not None and self.finished_at <= timestamp
        return has_finished or self.started_at < timestamp


@dataclass(frozen=True, slots=True)
class Sandbox:
    """The environment that a pod's containers share."""

    ip: str
    created_at: datetime | None = None
    """Containers that started earlier belong to a previous sandbox that was lost."""


@dataclass(frozen=True, slots=True)
class Observed:
    """The runtime's state of one pod."""

    sandbox: Sandbox | None = None
    runs: dict[str, tuple[ContainerRun, ...]] = field(default_factory=dict)
    """Runs by container name, oldest first; the last two are kept."""

    def newest(self, name: str) -> ContainerRun | None:
        """Return the newest run of a container."""
        runs = self.runs.get(name)
        return runs[-1] if runs else None

    def with_times(self, convert: Callable[[datetime], datetime]) -> Observed:
        """Return a copy with every timestamp converted."""
        sandbox = self.sandbox
        if sandbox is not None and sandbox.created_at is not None:
            sandbox = replace(sandbox, created_at=convert(sandbox.created_at))
        runs = {
            name: tuple(
                replace(
                    run,
                    started_at=convert(run.started_at),
                    finished_at=run.finished_at and convert(run.finished_at),
                )
                for run in history
            )
            for name, history in self.runs.items()
        }
        return Observed(sandbox, runs)

    def since(self, start: datetime | None) -> Observed:
        """Return a copy without the runs that started before `start`."""
        if start is None:
            return self
        recent = {
            name: tuple(run for run in runs if not run.started_before(start))
            for name, runs in self.runs.items()
        }
        return Observed(self.sandbox, {name: runs for name, runs in recent.items() if runs})

    def with_runs(self, runs: Iterable[ContainerRun]) -> Observed:
        """Return a copy in which these runs are added, or replace those of the same attempt.

        Only the last two attempts of each container are kept.
        """
        merged = dict(self.runs)
        for run in runs:
            by_attempt = {other.attempt: other for other in (*merged.get(run.name, ()), run)}
            merged[run.name] = tuple(by_attempt[attempt] for attempt in sorted(by_attempt)[-2:])
        return Observed(self.sandbox, merged)

    def without(self, name: str, attempt: int) -> Observed:
        """Return a copy without one run."""
        remaining = tuple(run for run in self.runs.get(name, ()) if run.attempt != attempt)
        others = {container: runs for container, runs in self.runs.items() if container != name}
        return Observed(self.sandbox, others | ({name: remaining} if remaining else {}))

    def running(self) -> list[ContainerRun]:
        """Return the runs that are still running."""
        return [runs[-1] for runs in self.runs.values() if runs[-1].phase is Phase.RUNNING]
