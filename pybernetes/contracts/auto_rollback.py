"""Automatic rollback: the annotations that configure it, and the state that a workload keeps.

A *release* is a new pod template. Its revision is the *candidate* while it rolls out and for a
*window* afterwards, and then becomes the *good* revision. If it fails or misses its *deadline*
first, the controller returns to the previous good revision.

The controller records the digests of the ConfigMaps and Secrets that a revision uses, to tell
whether they have changed since. The controller, the API server and `pybernetes why` share this.

Differs: Kubernetes has no automatic rollback.
"""

import hashlib
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime, timedelta
from typing import Any, Final

import msgspec

from pybernetes.machinery import durations

ENABLED: Final = "pybernetes.io/auto-rollback"
WINDOW: Final = "pybernetes.io/auto-rollback-window"
DEADLINE: Final = "pybernetes.io/auto-rollback-deadline"
STATE: Final = "pybernetes.io/auto-rollback-state"
"""The annotation that holds `State` as JSON. Only the status subresource can write it."""

DEFAULTS: Final = {WINDOW: timedelta(minutes=5), DEADLINE: timedelta(minutes=10)}
MANAGER: Final = "pybernetes-auto-rollback"
"""The field manager of the writes that reject and restore a template."""
ROLLED_BACK: Final = "RolledBack"
"""The type of the condition, and the reason of the event."""
STALLED: Final = "Stalled"
"""The condition by which kstatus, and so Helm and Flux, recognises a failure of any kind."""
REJECTED: Final = "TemplateRejected"
"""The reason of `Stalled` while the spec has a template that was rolled back."""
BLOCKED: Final = "RollbackBlocked"
"""The reason of `RolledBack=False` if a release failed, but the good revision cannot run."""
UNDONE: Final = "RollbackUndone"
"""The reason of `RolledBack=False` if the good revision failed too, so the release was restored."""
OVER_QUOTA: Final = "QuotaExceeded"
"""The cause in the Status of a write that a ResourceQuota has no room for."""
FINGERPRINT_CHARACTERS: Final = 12
BACKOFF_INITIAL: Final = timedelta(minutes=1)
BACKOFF_MAX: Final = timedelta(hours=1)


class Failure(msgspec.Struct, frozen=True, omit_defaults=True):
    """Why a revision has failed. It never quotes a container's output."""

    reason: str
    message: str
    pod: str = ""
    container: str = ""
    """The container whose log may explain the failure."""


class Rollback(msgspec.Struct, frozen=True, omit_defaults=True):
    """A workload's latest rollback."""

    revision: str
    """The revision that failed: the user's release."""
    failure: Failure
    generation: int
    """The controller may rewrite the spec only in this generation."""
    acknowledged: bool = False
    """Whether a client has written the workload since. The API server sets it."""
    log: str = ""
    """The end of the failed container's log, which the API server adds and encrypts."""
    restored: str = ""
    """The revision that the rollback returned to."""
    at: datetime | None = None
    """When the rollback happened. None if an older Pybernetes wrote the record, in which case the
    outcome of the rollback is not watched.
    """
    since: datetime | None = None
    """When the first release that failed after the good revision began."""
    recovered: bool = False
    """Whether the good revision has been fully available since this release first failed."""
    digests: dict[str, str] = {}
    """The digests of the release's ConfigMaps and Secrets at the time that it failed."""
    changed: tuple[str, ...] = ()
    """The good revision's ConfigMaps and Secrets that have changed since it was rolled out."""


class Notice(msgspec.Struct, frozen=True):
    """Why a revision runs although it has failed."""

    revision: str
    reason: str
    message: str


class State(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a workload remembers. Revisions are the names of ReplicaSets or ControllerRevisions."""

    good: str = ""
    """The revision to return to."""
    good_digests: dict[str, str] = {}
    """The digests of the good revision's ConfigMaps and Secrets when its rollout completed."""
    candidate: str = ""
    """The revision that is rolling out, or is within its window."""
    candidate_digests: dict[str, str] = {}
    started: datetime | None = None
    """When the candidate's rollout started or was resumed; None while it is paused."""
    completed: datetime | None = None
    """When the candidate's rollout completed, which starts its window."""
    rejected: tuple[str, ...] = ()
    """The fingerprint of the user's release, once for each time that it has failed."""
    last: Rollback | None = None
    notice: Notice | None = None
    rollbacks: int = 0

    def encode(self) -> str:
        return msgspec.json.encode(self).decode()

    def rejects(self, template: msgspec.Struct) -> bool:
        """Return whether this pod template is the one that was last rolled back."""
        return bool(self.rejected) and self.rejected[-1] == fingerprint(template)

    @property
    def backoff(self) -> timedelta:
        """How long after the last rollback the release may be tried again.

        That is 0 after its first failure and BACKOFF_INITIAL after the second, and then it doubles.
        """
        doublings = len(self.rejected) - 2
        return timedelta() if doublings < 0 else min(BACKOFF_INITIAL * 2.0**doublings, BACKOFF_MAX)


def state_of(annotations: Mapping[str, str]) -> State:
    """Return a workload's state; an empty one if it is missing or malformed."""
    try:
        return msgspec.json.decode(str(annotations.get(STATE, "{}")), type=State)
    except msgspec.DecodeError:
        return State()


def fingerprint(value: object) -> str:
    """Return a short digest of a pod template, or of any other value."""
    digest = hashlib.sha256(msgspec.json.encode(value, order="sorted"))
    return digest.hexdigest()[:FINGERPRINT_CHARACTERS]


def is_rejected(conditions: Iterable[Any]) -> bool:
    """Return whether a workload's conditions say that its template is not being rolled out."""
    return any(
        condition.type == STALLED and condition.reason == REJECTED for condition in conditions
    )


def duration(annotations: Mapping[str, str], key: str) -> timedelta:
    """Return the window or the deadline; the default if it is missing or invalid."""
    value = _parse(annotations.get(key, ""), key)
    return DEFAULTS[key] if value is None else value


def problems(annotations: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield each annotation that has an invalid value, and what is expected."""
    if annotations.get(ENABLED, "true") not in ("true", "false"):
        yield ENABLED, 'must be "true" or "false"'
    for key, least in ((WINDOW, "0s or more"), (DEADLINE, "more than 0s")):
        if key in annotations and _parse(str(annotations[key]), key) is None:
            yield key, f'must be a duration of {least}, such as "90s" or "10m"'


def _parse(text: str, key: str) -> timedelta | None:
    """Parse the duration of an annotation; None if it is invalid. Only the window may be 0."""
    try:
        nanoseconds = durations.parse(text)
    except ValueError:
        return None
    is_valid = nanoseconds > 0 or (nanoseconds == 0 and key == WINDOW)
    return timedelta(microseconds=nanoseconds // 1_000) if is_valid else None
