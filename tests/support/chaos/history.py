"""The recorded history of a chaos run, which is the checkers' only input."""

from dataclasses import field

from pybernetes.machinery.resource import Json
from pybernetes.operations.chaos.report import Request
from pybernetes.primitives.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class Write:
    """An acknowledged create of a ConfigMap."""

    name: str
    revision: int
    floor: int
    """The highest revision that was acknowledged before this request began."""


@dataclass(slots=True)
class WatchLog:
    """The events of one watch, from the initial list until 410 Gone, across reconnects."""

    start: int
    listed: list[Json]
    events: list[Json] = field(default_factory=list)
    """The object of each event."""

    @property
    def revisions(self) -> list[int]:
        """The revisions of the events, in arrival order."""
        return [int(each["metadata"]["resourceVersion"]) for each in self.events]

    @property
    def end(self) -> int:
        """The last revision that the watch has reached."""
        return int(self.events[-1]["metadata"]["resourceVersion"]) if self.events else self.start


@dataclass(slots=True)
class State:
    """The cluster at one moment after the last fault."""

    objects: list[Json] = field(default_factory=list)
    """Nodes, and the workloads' objects, each with its `kind`."""
    unready: list[str] = field(default_factory=list)
    """Components that the supervisor waits for, and requests that still fail."""
    containers: set[str] = field(default_factory=set)
    """The pod UIDs of the running witness containers."""
    guestbook: list[str] | None = None
    """The guestbook's entries; None if they could not be read."""
    hashes: dict[str, tuple[int, int]] = field(default_factory=dict)
    """The compacted revision and the hash at a common revision, keyed by store member."""
    allows_job_backoff: bool = False
    """Whether a Job with failed pods may be incomplete: it waits 10 s or more to replace them."""


@dataclass(slots=True)
class History:
    """The observations of one run."""

    api_requests: list[Request] = field(default_factory=list)
    http_requests: list[Request] = field(default_factory=list)
    connects: list[Request] = field(default_factory=list)
    """TCP connections to a port that the proxy always listens on."""
    stall_requests: list[Request] = field(default_factory=list)
    """Requests to a Service and to DNS, during and just after a stall of the disk."""
    writes: list[Write] = field(default_factory=list)
    stale_reads: list[str] = field(default_factory=list)
    """ConfigMaps that were not found after their create was acknowledged."""
    entries: list[str] = field(default_factory=list)
    """Acknowledged guestbook entries."""
    versions: set[str] = field(default_factory=set)
    """The versions of the guestbook pods that responded through the Service."""
    configmaps: list[WatchLog] = field(default_factory=list)
    pods: list[WatchLog] = field(default_factory=list)
    deployments: list[WatchLog] = field(default_factory=list)
    leaders: dict[int, set[int]] = field(default_factory=dict)
    """The members reported as leader, keyed by Raft term."""
    witnessed: list[tuple[str, str]] = field(default_factory=list)
    """Reports from witness containers: an event and its subject.

    The subject is a pod's UID. For an ordinal that runs twice, it is the name and both UIDs.
    """
    abandoned: set[str] = field(default_factory=set)
    """The UIDs of the pods that were force-deleted while they may have been running."""
    last: State = field(default_factory=State)
    last_awaited: list[str] = field(default_factory=list)
    """What had not converged at the last observation at which anything had not."""
    leftovers: list[str] = field(default_factory=list)
    """Resources that remained on the machine after `down`."""
