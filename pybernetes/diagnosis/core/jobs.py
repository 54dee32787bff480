"""Jobs that have failed, are retrying, or cannot create pods; and their CronJobs."""

from collections.abc import Iterator
from datetime import timedelta
from typing import Any, Final

from pybernetes.api.batch_v1 import CronJob, Job
from pybernetes.api.core_v1 import Pod

from . import changes, pods, steps, workloads
from .findings import WARNING, Ref
from .inquiry import (
    Cause,
    Inquiry,
    abbreviate,
    clamp_time,
    condition,
    created,
    last_transition,
    pluralize,
    waiting,
)

RETRY_GRACE: Final = timedelta(seconds=30)
"""A Job has recovered when its pods have run for this long after one failed."""
SIDECAR_GRACE: Final = timedelta(seconds=30)
"""How long a sidecar may take to notice that the main container has completed."""


def check_job(inquiry: Inquiry, job: Job) -> Iterator[Cause]:
    """Yield a Job's faults, unless a later Job of its CronJob has finished."""
    if _true_condition(job, "Complete") or _true_condition(job, "SuccessCriteriaMet"):
        return
    ref = Ref.of(job)
    status = job.status
    if _failure(job):
        if not _is_superseded(inquiry, job):
            yield from failed(inquiry, job)
        return
    if job.spec.suspend:
        if inquiry.is_explaining:
            patch = '{"spec":{"suspend":false}}'
            step = steps.kubectl("Resume the Job", "patch", ref, "-p", patch, field=steps.SUSPEND)
            yield waiting(ref, f"{ref.title} is suspended.", (), step)
        return
    if status.active < _desired_pods(job):
        yield from workloads.refused(inquiry, job)
    counts = f"Pods: {status.active} active, {status.succeeded} succeeded, {status.failed} failed."
    if (
        status.failed
        and (pod := _last_failed_pod(inquiry, job))
        and _is_retrying(inquiry, job, pod)
    ):
        cause = pods.failure(inquiry, pod)
        evidence = [*cause.evidence, f"The Job is retrying. {counts}"]
        yield cause._replace(evidence=evidence, severity=WARNING)
    for each in inquiry.snapshot.owned_by(job):
        if isinstance(each, Pod) and each.metadata.deletion_timestamp is None:
            yield from _sidecars(inquiry, each)
    if inquiry.is_explaining:
        step = steps.kubectl("Follow the Job's log", "logs", ref, "-f")
        yield waiting(ref, f"{ref.title} has not finished yet.", [counts], step)


def check_cron_job(inquiry: Inquiry, cron_job: CronJob) -> Iterator[Cause]:
    """Yield why a CronJob cannot create its Jobs."""
    if not cron_job.spec.suspend:
        yield from workloads.refused(inquiry, cron_job, cron_job.status.last_schedule_time)


def failed(inquiry: Inquiry, job: Job) -> Iterator[Cause]:
    """Yield why a Job has failed, if it has."""
    if (failure := _failure(job)) is None:
        return
    ref = Ref.of(job)
    condition_text = f"{failure.reason}: {failure.message}"
    pod = _last_failed_pod(inquiry, job)
    if pod is None or failure.reason == "DeadlineExceeded":
        evidence = [condition_text, f"It has {pluralize(job.status.failed, 'failed pod')}."]
        step = changes.step(
            inquiry, job, "Fix the cause, or raise the limit that the Job has reached"
        )
        yield Cause(
            "JobFailed", f"{ref.title} has failed ({failure.reason}).", (ref,), evidence, step
        )
        return
    cause = pods.failure(inquiry, pod)
    detail = cause.summary.replace(inquiry.subject(pod), "a pod")
    summary = f"{ref.title} has failed: {detail[0].lower()}{detail[1:]}"
    yield Cause(
        "JobFailed",
        summary,
        cause.chain,
        [condition_text, *cause.evidence],
        cause.next,
        log=cause.log,
    )


def _sidecars(inquiry: Inquiry, pod: Pod) -> Iterator[Cause]:
    """Yield the containers that keep a pod running after its work is done.

    The work is that of the first container, or of all that have no ports.
    """
    states = {each.name: each.state for each in pod.status.container_statuses}
    ends = {name: each.terminated for name, each in states.items() if each.terminated}
    running = [each for each in pod.spec.containers if each.name not in ends]
    if not (ends and running) or any(each.exit_code for each in ends.values()):
        return
    if pod.spec.containers[0].name not in ends and not all(each.ports for each in running):
        return
    names = abbreviate(each.name for each in running)
    owner = inquiry.top(pod)
    summary = f"{owner.title} cannot finish while container {names} keeps running."
    evidence = [f"Container {abbreviate(ends)} has completed."]
    advice = "If it is a sidecar, move it to initContainers, with restartPolicy: Always"
    due = max(clamp_time(each.finished_at) for each in ends.values()) + SIDECAR_GRACE
    step = changes.step(inquiry, pod, advice)
    yield Cause("SidecarKeepsJobRunning", summary, (Ref.of(pod),), evidence, step, WARNING, due)


def _true_condition(job: Job, type_: str) -> Any:
    job_condition = condition(job, type_)
    return job_condition if job_condition is not None and job_condition.status == "True" else None


def _failure(job: Job) -> Any:
    return _true_condition(job, "Failed") or _true_condition(job, "FailureTarget")


def _desired_pods(job: Job) -> int:
    spec = job.spec
    parallelism = 1 if spec.parallelism is None else spec.parallelism
    if spec.completions is None:
        return 0 if job.status.succeeded else parallelism
    return min(parallelism, spec.completions - job.status.succeeded)


def _is_superseded(inquiry: Inquiry, job: Job) -> bool:
    owner = inquiry.snapshot.controller_of(job)
    if not isinstance(owner, CronJob):
        return False
    succeeded = owner.status.last_successful_time
    others = (each for each in inquiry.snapshot.owned_by(owner) if isinstance(each, Job))
    return bool(succeeded and succeeded > last_transition(_failure(job))) or any(
        created(each) > created(job) and (_true_condition(each, "Complete") or _failure(each))
        for each in others
    )


def _last_failed_pod(inquiry: Inquiry, job: Job) -> Pod | None:
    """Return the newest of the pods that failed on their own, and were not deleted."""
    failed_pods = (
        each
        for each in inquiry.snapshot.owned_by(job)
        if isinstance(each, Pod)
        and each.status.phase == "Failed"
        and each.metadata.deletion_timestamp is None
    )
    return max(failed_pods, key=lambda each: (created(each), each.metadata.name), default=None)


def _is_retrying(inquiry: Inquiry, job: Job, last_failed: Pod) -> bool:
    """Return whether no later pod has succeeded, or has run for RETRY_GRACE."""
    return not any(
        isinstance(each, Pod)
        and created(each) > created(last_failed)
        and (each.status.phase == "Succeeded" or inquiry.now >= created(each) + RETRY_GRACE)
        for each in inquiry.snapshot.owned_by(job)
    )
