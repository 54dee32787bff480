"""The rule of `pybernetes why` for a failed release of a workload that has automatic rollback.

The controller records a rollback in a condition and an annotation of the workload; see
`contracts/auto_rollback.py`.
"""

from collections.abc import Iterator
from typing import Any

from pybernetes.contracts import auto_rollback

from . import changes, steps
from .findings import ERROR, WARNING, LogRequest, Ref, Severity
from .inquiry import Cause, find_condition


def is_rolled_back(workload: Any) -> bool:
    rolled_back = find_condition(workload, auto_rollback.ROLLED_BACK)
    return rolled_back is not None and rolled_back.status == "True"


def check(workload: Any, *, is_available: bool) -> Iterator[Cause]:
    """Yield what was rolled back and why, or why a release that has failed still runs."""
    ref = Ref.of(workload)
    state = auto_rollback.state_of(workload.metadata.annotations)
    if not is_rolled_back(workload):
        # A notice records why a failed release was not rolled back.
        if state.notice is not None and not is_available:
            summary = f"The latest release of {ref.title} failed, but the previous one cannot run."
            next_steps = steps.advise("Fix the release, or what it depends on")
            yield Cause(
                reason=state.notice.reason,
                summary=summary,
                chain=(ref,),
                evidence=[state.notice.message],
                next_steps=next_steps,
                severity=WARNING,
            )
        return
    evidence = [find_condition(workload, auto_rollback.ROLLED_BACK).message]
    last_rollback = state.last
    log = None
    if last_rollback is not None and last_rollback.log:
        log = LogRequest(
            ref.namespace,
            last_rollback.failure.pod,
            last_rollback.failure.container,
            previous=True,
            sealed=last_rollback.log,
        )
    reason = auto_rollback.ROLLED_BACK
    severity: Severity = WARNING
    summary = f"The latest release of {ref.title} failed, and was rolled back."
    advice = "Apply a fixed release, or the previous one"
    next_steps = steps.advise(advice)
    if auto_rollback.is_rejected(workload.status.conditions):
        reason = auto_rollback.REJECTED
        severity = ERROR
        summary = f"{ref.title} has a template that was rolled back, and waits to be tried again."
        next_steps = steps.advise("Fix the template") + changes.retry_rollout(workload)
    elif last_rollback is not None and last_rollback.changed:
        changed = ", ".join(last_rollback.changed)
        next_steps = steps.advise(
            f"{advice}. Until then, new pods start with the changed {changed}"
        )
    yield Cause(
        reason=reason,
        summary=summary,
        chain=(ref,),
        evidence=evidence,
        next_steps=next_steps,
        severity=severity,
        log=log,
        spares_dependents=True,
    )
