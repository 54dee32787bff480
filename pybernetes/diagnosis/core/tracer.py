"""Recognizes container failures that the tracer may have caused, for `pybernetes why`.

The tracer has limits: a traced container cannot mount, for example. There are two signs that a
container has hit such a limit:

- The node agent has recorded a `TracerLimit` event.
- A `NotIsolated` event shows that the container is traced, and its log has a typical error.
"""

import re
from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime
from typing import Final, NamedTuple

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery.host_restrictions import Restriction, parse_traced

from . import run_events, steps
from .findings import Finding
from .inquiry import Inquiry
from .steps import Steps

_WORD_START: Final = r"(?<![\w/.-])"
"""The start of a word that is not part of a path."""
_DENIED: Final = r".*(not permitted|permission denied|must be (root|superuser))"
_LOG_PATTERN_BY_LIMIT: Final = {
    # For example "must be run as PID 1".
    "is not PID 1": r"(must|only|to) (be |run )+(as )?pid ?1\b|explicit --user argument required",
    "cannot use io_uring": r"io_uring.*(not implemented|ENOSYS)",
    # For example "mount: /mnt: permission denied".
    "cannot mount or unshare": (
        rf"{_WORD_START}(u?mount|unshare|setns|pivot_root)([:(]| failed){_DENIED}"
    ),
    # For example "RTNETLINK answers: Operation not permitted".
    "cannot change the network or its hostname": (
        rf"{_WORD_START}(ip6?tables(-\w+)?|RTNETLINK|sethostname)[:( ]{_DENIED}"
    ),
}
"""What a traced container cannot do, each with a pattern for the errors that programs then log."""


class TracerEvent(NamedTuple):
    """The message of an event about a traced container."""

    text: str
    """What happened to the container."""
    restriction: Restriction
    """Why the node needs the tracer."""


def why_traced(
    inquiry: Inquiry, pod: Pod, container: str, started: datetime | None
) -> Restriction | None:
    """Return why the container run that began at `started` was traced; None if it was not."""
    event = _find_event(inquiry, pod, container, started, reason="NotIsolated")
    return event.restriction if event else None


def reported_limit(
    inquiry: Inquiry, pod: Pod, container: str, started: datetime | None
) -> TracerEvent | None:
    """Return the event about a limit that the run that began at `started` has hit, if any."""
    return _find_event(inquiry, pod, container, started, reason="TracerLimit")


def steps_to_avoid_tracer(traced_because: Restriction) -> Steps:
    """Return the advice to lift the host restriction, after which no tracer is needed."""
    advice = "If that is the cause, leave the tracer on the node's host"
    return steps.lift_restriction(advice, traced_because)


def with_log(finding: Finding, log: Sequence[str]) -> Finding:
    """Return a finding with its container's log attached.

    If the container was traced and the log shows a limit of the tracer, the finding also names that
    limit, and advises how to avoid the tracer.
    """
    finding = replace(finding, log=tuple(log))
    traced_because = finding.wants_log.traced_because if finding.wants_log else None
    if traced_because is None:
        return finding
    text = "\n".join(log)
    for limit, pattern in _LOG_PATTERN_BY_LIMIT.items():
        if re.search(pattern, text, re.IGNORECASE):
            cause = f"It {limit}: it runs under a tracer, because {traced_because.cause}."
            return steps.with_cause(finding, cause, steps_to_avoid_tracer(traced_because))
    return finding


def _find_event(
    inquiry: Inquiry, pod: Pod, container: str, started: datetime | None, reason: str
) -> TracerEvent | None:
    """Return a run's event with this reason; None if it has none that names a restriction."""
    message = run_events.find_message(inquiry, pod, container, started, reason)
    if message is None:
        return None
    parts = parse_traced(message)
    return TracerEvent(*parts) if parts else None
