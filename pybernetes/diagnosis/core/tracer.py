"""Failures that a limit of the tracer may explain: the node's events and the log tell."""

import re
from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime
from typing import Final

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery.host_restrictions import Restriction, parse_traced

from . import run_events, steps
from .findings import Finding
from .inquiry import Inquiry
from .steps import Steps, with_cause

_WORD: Final = r"(?<![\w/.-])"
"""The start of a word that is not part of a path."""
_DENIED: Final = r".*(not permitted|permission denied|must be (root|superuser))"
_LIMITS: Final = {
    "is not PID 1": r"(must|only|to) (be |run )+(as )?pid ?1\b|explicit --user argument required",
    "cannot use io_uring": r"io_uring.*(not implemented|ENOSYS)",
    "cannot mount or unshare": rf"{_WORD}(u?mount|unshare|setns|pivot_root)([:(]| failed){_DENIED}",
    "cannot change the network or its hostname": (
        rf"{_WORD}(ip6?tables(-\w+)?|RTNETLINK|sethostname)[:( ]{_DENIED}"
    ),
}
"""What a traced container lacks, and how programs report it."""


def find(
    inquiry: Inquiry, pod: Pod, container: str, started: datetime | None, reason: str
) -> tuple[str, Restriction] | None:
    """Return the text and the restriction of an event about the run that `started`."""
    message = run_events.message(inquiry, pod, container, started, reason)
    return None if message is None else parse_traced(message)


def restriction(
    inquiry: Inquiry, pod: Pod, container: str, started: datetime | None
) -> Restriction | None:
    """Return why a run was traced; None if it was not."""
    found = find(inquiry, pod, container, started, "NotIsolated")
    return found and found[1]


def step(restriction: Restriction) -> Steps:
    """Return the advice for a failure that the tracer may have caused."""
    return steps.on_host(
        "If that is the cause, leave the tracer on the node's host", restriction.fix
    )


def with_log(finding: Finding, log: Sequence[str]) -> Finding:
    """Return a finding with its log, and with a limit of the tracer that shows there."""
    finding = replace(finding, log=tuple(log))
    text = "\n".join(log)
    if traced := finding.wants_log and finding.wants_log.traced_because:
        for limit, pattern in _LIMITS.items():
            if re.search(pattern, text, re.IGNORECASE):
                cause = f"It {limit}: it runs under a tracer, because {traced.cause}."
                return with_cause(finding, cause, step(traced))
    return finding
