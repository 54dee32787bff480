"""Deployments, StatefulSets and DaemonSets whose latest release was rolled back automatically."""

from collections.abc import Iterator
from typing import Any

from pybernetes.machinery import auto_rollback

from .findings import ERROR, WARNING, LogRequest, Ref, kubectl
from .inquiry import Cause, condition


def is_rolled_back(workload: Any) -> bool:
    found = condition(workload, auto_rollback.ROLLED_BACK)
    return found is not None and found.status == "True"


def check(workload: Any) -> Iterator[Cause]:
    """Yield what was rolled back and why."""
    if not is_rolled_back(workload):
        return
    ref, state = Ref.of(workload), auto_rollback.state_of(workload.metadata.annotations)
    evidence = [condition(workload, auto_rollback.ROLLED_BACK).message]
    log = None
    if state.last is not None and state.last.log:
        failure = state.last.failure
        log = LogRequest(ref.namespace, failure.pod, failure.container, True, state.last.log)
    if auto_rollback.is_rejected(workload.status.conditions):
        summary = f"{ref.title} has a template that was rolled back, and is not rolled out."
        step = f"Fix the template, or retry it: {kubectl('rollout restart', ref)}"
        yield Cause(auto_rollback.REJECTED, summary, (ref,), evidence, step, ERROR, log=log)
    else:
        summary = f"The latest release of {ref.title} failed, and was rolled back."
        step = "Apply a fixed release, or the previous one."
        yield Cause(auto_rollback.ROLLED_BACK, summary, (ref,), evidence, step, WARNING, log=log)
