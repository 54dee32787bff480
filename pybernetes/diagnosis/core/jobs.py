"""The rules of `pybernetes why` for Jobs and CronJobs.

They report a Job that has failed, is retrying, cannot create pods, or is kept running by a sidecar.
"""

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
    creation_time,
    find_condition,
    last_transition,
    pluralize,
    waiting_cause,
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
    if _failure_condition(job):
        if not _is_superseded(inquiry, job):
            yield from check_failed(inquiry, job)
        return
    if job.spec.suspend:
        if inquiry.wants_details:
            patch = '{"spec":{"suspend":false}}'
            next_steps = steps.kubectl(
                "Resume the Job", "patch", ref, "-p", patch, field=steps.SUSPEND
            )
            yield waiting_cause(ref, f"{ref.title} is suspended.", next_steps=next_steps)
        return
    if status.active < _desired_pod_count(job):
        yield from workloads.check_failed_create(inquiry, job)
    counts = f"Pods: {status.active} active, {status.succeeded} succeeded, {status.failed} failed."
    failed_pod = _last_failed_pod(inquiry, job) if status.failed else None
    if failed_pod and _is_retrying(inquiry, job, failed_pod):
        cause = pods.explain_failure(inquiry, failed_pod)
        evidence = [*cause.evidence, f"The Job is retrying. {counts}"]
        yield cause._replace(evidence=evidence, severity=WARNING)
    for dependent in inquiry.snapshot.owned_by(job):
        if isinstance(dependent, Pod) and dependent.metadata.deletion_timestamp is None:
            yield from _check_sidecars(inquiry, dependent)
    if inquiry.wants_details:
        next_steps = steps.kubectl("Follow the Job's log", "logs", ref, "-f")
        yield waiting_cause(ref, f"{ref.title} has not finished yet.", [counts], next_steps)


def check_cron_job(inquiry: Inquiry, cron_job: CronJob) -> Iterator[Cause]:
    """Yield why a CronJob cannot create its Jobs."""
    if not cron_job.spec.suspend:
        yield from workloads.check_failed_create(
            inquiry, cron_job, last_success=cron_job.status.last_schedule_time
        )


def check_failed(inquiry: Inquiry, job: Job) -> Iterator[Cause]:
    """Yield why a Job has failed, if it has."""
    if (failure := _failure_condition(job)) is None:
        return
    ref = Ref.of(job)
    condition_text = f"{failure.reason}: {failure.message}"
    pod = _last_failed_pod(inquiry, job)
    if pod is None or failure.reason == "DeadlineExceeded":
        evidence = [condition_text, f"It has {pluralize(job.status.failed, 'failed pod')}."]
        next_steps = changes.edit_pod_spec(
            inquiry, job, "Fix the cause, or raise the limit that the Job has reached"
        )
        yield Cause(
            reason="JobFailed",
            summary=f"{ref.title} has failed ({failure.reason}).",
            chain=(ref,),
            evidence=evidence,
            next_steps=next_steps,
        )
        return
    cause = pods.explain_failure(inquiry, pod)
    # The pod's summary says "A pod of Job ...". Shorten that, because the new summary names the
    # Job.
    detail = cause.summary.replace(inquiry.pod_title(pod), "a pod")
    summary = f"{ref.title} has failed: {detail[0].lower()}{detail[1:]}"
    yield Cause(
        reason="JobFailed",
        summary=summary,
        chain=cause.chain,
        evidence=[condition_text, *cause.evidence],
        next_steps=cause.next_steps,
        log=cause.log,
    )


def _check_sidecars(inquiry: Inquiry, pod: Pod) -> Iterator[Cause]:
    """Yield a cause if containers that look like sidecars keep a Job's pod running.

    The pod's work counts as done if its first container has completed, or if all containers that
    still run have ports, as servers do.
    """
    states = {status.name: status.state for status in pod.status.container_statuses}
    terminations = {name: state.terminated for name, state in states.items() if state.terminated}
    running = [container for container in pod.spec.containers if container.name not in terminations]
    has_failure = any(termination.exit_code for termination in terminations.values())
    if not terminations or not running or has_failure:
        return
    is_first_completed = pod.spec.containers[0].name in terminations
    only_servers_run = all(container.ports for container in running)
    if not (is_first_completed or only_servers_run):
        return
    names = abbreviate(container.name for container in running)
    owner = inquiry.top_owner(pod)
    summary = f"{owner.title} cannot finish while container {names} keeps running."
    evidence = [f"Container {abbreviate(terminations)} has completed."]
    advice = "If it is a sidecar, move it to initContainers, with restartPolicy: Always"
    last_exit = max(clamp_time(termination.finished_at) for termination in terminations.values())
    report_after = last_exit + SIDECAR_GRACE
    next_steps = changes.edit_pod_spec(inquiry, pod, advice)
    yield Cause(
        reason="SidecarKeepsJobRunning",
        summary=summary,
        chain=(Ref.of(pod),),
        evidence=evidence,
        next_steps=next_steps,
        severity=WARNING,
        report_after=report_after,
    )


def _true_condition(job: Job, type_: str) -> Any:
    """Return a Job's condition of this type if it is True; otherwise None."""
    job_condition = find_condition(job, type_)
    return job_condition if job_condition is not None and job_condition.status == "True" else None


def _failure_condition(job: Job) -> Any:
    """Return the condition that says that a Job has failed or is about to; otherwise None."""
    return _true_condition(job, "Failed") or _true_condition(job, "FailureTarget")


def _desired_pod_count(job: Job) -> int:
    """Return how many pods a Job should have running now."""
    spec = job.spec
    parallelism = 1 if spec.parallelism is None else spec.parallelism
    if spec.completions is None:
        return 0 if job.status.succeeded else parallelism
    return min(parallelism, spec.completions - job.status.succeeded)


def _is_superseded(inquiry: Inquiry, job: Job) -> bool:
    """Return whether a failed Job belongs to a CronJob that has finished a later Job."""
    owner = inquiry.snapshot.controller_of(job)
    if not isinstance(owner, CronJob):
        return False
    last_success = owner.status.last_successful_time
    if last_success and last_success > last_transition(_failure_condition(job)):
        return True
    later_jobs = (
        sibling
        for sibling in inquiry.snapshot.owned_by(owner)
        if isinstance(sibling, Job) and creation_time(sibling) > creation_time(job)
    )
    return any(
        _true_condition(later, "Complete") or _failure_condition(later) for later in later_jobs
    )


def _last_failed_pod(inquiry: Inquiry, job: Job) -> Pod | None:
    """Return the newest of the pods that failed on their own, and were not deleted."""
    failed_pods = (
        pod
        for pod in inquiry.snapshot.owned_by(job)
        if isinstance(pod, Pod)
        and pod.status.phase == "Failed"
        and pod.metadata.deletion_timestamp is None
    )
    return max(failed_pods, key=lambda pod: (creation_time(pod), pod.metadata.name), default=None)


def _is_retrying(inquiry: Inquiry, job: Job, last_failed: Pod) -> bool:
    """Return whether a Job has yet to recover from the failure of a pod."""
    later_pods = (
        pod
        for pod in inquiry.snapshot.owned_by(job)
        if isinstance(pod, Pod) and creation_time(pod) > creation_time(last_failed)
    )
    has_recovered = any(
        pod.status.phase == "Succeeded" or inquiry.now >= creation_time(pod) + RETRY_GRACE
        for pod in later_pods
    )
    return not has_recovered
