"""Deployments, StatefulSets and DaemonSets whose latest release failed, with automatic rollback."""

from collections.abc import Iterator
from typing import Any

from pybernetes.contracts import auto_rollback

from . import changes, steps
from .findings import ERROR, WARNING, LogRequest, Ref, Severity
from .inquiry import Cause, condition


def is_rolled_back(workload: Any) -> bool:
    found = condition(workload, auto_rollback.ROLLED_BACK)
    return found is not None and found.status == "True"


def check(workload: Any, *, is_available: bool) -> Iterator[Cause]:
    """Yield what was rolled back and why, or why a release that has failed still runs."""
    ref = Ref.of(workload)
    state = auto_rollback.state_of(workload.metadata.annotations)
    if not is_rolled_back(workload):
        if state.notice is not None and not is_available:
            summary = f"The latest release of {ref.title} failed, but the previous one cannot run."
            step = steps.say("Fix the release, or what it depends on")
            yield Cause(state.notice.reason, summary, (ref,), [state.notice.message], step, WARNING)
        return
    evidence = [condition(workload, auto_rollback.ROLLED_BACK).message]
    last = state.last
    log = None
    if last is not None and last.log:
        log = LogRequest(ref.namespace, last.failure.pod, last.failure.container, True, last.log)
    reason = auto_rollback.ROLLED_BACK
    severity: Severity = WARNING
    summary = f"The latest release of {ref.title} failed, and was rolled back."
    advice = "Apply a fixed release, or the previous one"
    step = steps.say(advice)
    if auto_rollback.is_rejected(workload.status.conditions):
        reason = auto_rollback.REJECTED
        severity = ERROR
        summary = f"{ref.title} has a template that was rolled back, and waits to be tried again."
        step = steps.say("Fix the template") + changes.retry(workload)
    elif last is not None and last.changed:
        changed = ", ".join(last.changed)
        step = steps.say(f"{advice}. Until then, new pods start with the changed {changed}")
    yield Cause(reason, summary, (ref,), evidence, step, severity, log=log, is_contained=True)
