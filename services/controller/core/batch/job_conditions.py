"""The terminal conditions of a Job.

First a condition that says what it is going to be, FailureTarget or SuccessCriteriaMet; the final
one, Failed or Complete, once every pod has ended and is counted.
Source: Kubernetes pkg/controller/job/job_controller.go (syncJob), whose order of checks this is.
"""

from collections.abc import Iterable
from datetime import datetime, timedelta

from pybernetes.api.batch_v1 import Job, JobCondition
from pybernetes.api.core_v1 import Pod

from .. import pods
from . import indexes, policies
from .job_pods import has_failed, is_indexed
from .tracking import Counts

FINAL = {"FailureTarget": "Failed", "SuccessCriteriaMet": "Complete"}
_DEFAULT_BACKOFF_LIMIT = 6


def finished(job: Job) -> JobCondition | None:
    """Return the condition with which a Job has ended."""
    return next((found for found in job.status.conditions if _holds(found, FINAL.values())), None)


def interim(job: Job) -> JobCondition | None:
    """Return the condition that says what a Job is going to end with."""
    for type_ in ("SuccessCriteriaMet", "FailureTarget"):
        for found in job.status.conditions:
            if _holds(found, (type_,)):
                return found
    return None


def is_failure(found: JobCondition | None) -> bool:
    """Whether the Job is going to end with Failed."""
    return found is not None and found.type == "FailureTarget"


def _holds(condition: JobCondition, types: Iterable[str]) -> bool:
    return condition.status == "True" and condition.type in types


def condition(
    type_: str, reason: str, message: str, now: datetime, *, status: str = "True"
) -> JobCondition:
    """Return a condition that has just changed."""
    return JobCondition(
        type=type_,
        status=status,
        last_probe_time=now,
        last_transition_time=now,
        reason=reason,
        message=message,
    )


def decide(job: Job, mine: list[Pod], counts: Counts, now: datetime) -> JobCondition | None:
    """Return the condition that a Job reaches now, if any."""
    if why := _failure(job, mine, counts, now):
        return condition("FailureTarget", *why, now)
    if is_indexed(job.spec) and (rule := policies.success(job.spec, counts.completed_indexes)):
        return condition("SuccessCriteriaMet", "SuccessPolicy", rule, now)
    if _is_complete(job, mine, counts):
        text = "Reached expected number of succeeded pods"
        return condition("SuccessCriteriaMet", "CompletionsReached", text, now)
    return None


def _failure(job: Job, mine: list[Pod], counts: Counts, now: datetime) -> tuple[str, str] | None:
    """Return the reason and the message of a Job's failure."""
    spec = job.spec
    if spec.pod_failure_policy is not None:
        for pod in mine:
            found = policies.failure(spec.pod_failure_policy, pod)
            if found.message and has_failed(spec, pod):
                return "PodFailurePolicy", found.message
    limit = _DEFAULT_BACKOFF_LIMIT if spec.backoff_limit is None else spec.backoff_limit
    if counts.failed > limit or _restarted(job, mine) >= max(limit, 1):
        return "BackoffLimitExceeded", "Job has reached the specified backoff limit"
    ends = deadline(job)
    if ends is not None and ends <= now:
        return "DeadlineExceeded", "Job was active longer than specified deadline"
    if counts.failed_indexes:
        lost = indexes.total(counts.failed_indexes)
        if spec.max_failed_indexes is not None and lost > spec.max_failed_indexes:
            text = "Job has exceeded the specified maximal number of failed indexes"
            return "MaxFailedIndexesExceeded", text
        if lost + counts.succeeded >= (spec.completions or 0):
            return "FailedIndexes", "Job has failed indexes"
    return None


def _restarted(job: Job, mine: list[Pod]) -> int:
    """Return how often containers have been started again, where pods go on after failures."""
    if job.spec.template.spec.restart_policy != "OnFailure":
        return 0
    return sum(
        status.restart_count
        for pod in mine
        if not pods.is_terminal(pod)
        for status in (*pod.status.init_container_statuses, *pod.status.container_statuses)
    )


def deadline(job: Job) -> datetime | None:
    """Return when a Job must have ended; None: it may take its time, or is suspended."""
    seconds, start = job.spec.active_deadline_seconds, job.status.start_time
    if seconds is None or start is None or job.spec.suspend:
        return None
    return start + timedelta(seconds=seconds)


def _is_complete(job: Job, mine: list[Pod], counts: Counts) -> bool:
    """Whether enough pods succeeded; without a number one is enough, when the others have ended."""
    if any(pods.is_active(pod) for pod in mine):
        return False
    if job.spec.completions is None:
        return counts.succeeded > 0
    return counts.succeeded >= job.spec.completions
