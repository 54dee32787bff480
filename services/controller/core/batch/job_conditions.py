"""The terminal conditions of a Job.

An interim condition comes first: FailureTarget or SuccessCriteriaMet. The final one, Failed or
Complete, follows once every pod has terminated and is counted.

Source: Kubernetes pkg/controller/job/job_controller.go (syncJob), with the same order of checks.
"""

from collections.abc import Iterable
from datetime import datetime

from pybernetes.api.batch_v1 import Job, JobCondition
from pybernetes.api.core_v1 import Pod
from pybernetes.machinery import timestamps

from .. import pods
from . import indexes, policies
from .job_pods import has_failed, is_indexed
from .tracking import Counts

FINAL = {"FailureTarget": "Failed", "SuccessCriteriaMet": "Complete"}
"""The final condition that follows each interim condition."""
_DEFAULT_BACKOFF_LIMIT = 6


def final_condition(job: Job) -> JobCondition | None:
    """Return the Job's Complete or Failed condition, if it has one.

    Kubernetes: `FinishedCondition`.
    """
    return next(
        (entry for entry in job.status.conditions if _is_true(entry, FINAL.values())),
        None,
    )


def interim_condition(job: Job) -> JobCondition | None:
    """Return the Job's SuccessCriteriaMet or FailureTarget condition, if it has one."""
    for type_ in ("SuccessCriteriaMet", "FailureTarget"):
        for entry in job.status.conditions:
            if _is_true(entry, (type_,)):
                return entry
    return None


def is_failure(entry: JobCondition | None) -> bool:
    """Whether the interim condition is FailureTarget."""
    return entry is not None and entry.type == "FailureTarget"


def _is_true(entry: JobCondition, types: Iterable[str]) -> bool:
    return entry.status == "True" and entry.type in types


def condition(
    type_: str, reason: str, message: str, now: datetime, *, status: str = "True"
) -> JobCondition:
    """Return a condition that transitions now."""
    return JobCondition(
        type=type_,
        status=status,
        last_probe_time=now,
        last_transition_time=now,
        reason=reason,
        message=message,
    )


def decide(job: Job, owned: list[Pod], counts: Counts, now: datetime) -> JobCondition | None:
    """Return the interim condition that a Job reaches now, if any. `owned` holds its pods."""
    if failure := _failure(job, owned, counts, now):
        reason, message = failure
        return condition("FailureTarget", reason, message, now)
    if is_indexed(job.spec) and (
        rule_description := policies.match_success_policy(job.spec, counts.completed_indexes)
    ):
        return condition("SuccessCriteriaMet", "SuccessPolicy", rule_description, now)
    if has_enough_successes(job, counts) and not any(map(pods.is_active, owned)):
        text = "Reached expected number of succeeded pods"
        return condition("SuccessCriteriaMet", "CompletionsReached", text, now)
    return None


def _failure(job: Job, owned: list[Pod], counts: Counts, now: datetime) -> tuple[str, str] | None:
    """Return the reason and the message of a Job's failure; None if it has not failed.

    Kubernetes: the failure checks of `syncJob`, which start with `getFailJobMessage`.
    """
    spec = job.spec
    if spec.pod_failure_policy is not None:
        for pod in owned:
            verdict = policies.match_failure_policy(spec.pod_failure_policy, pod)
            # The verdict has a message only if the pod matches a FailJob rule.
            if verdict.message and has_failed(spec, pod):
                return "PodFailurePolicy", verdict.message
    limit = _DEFAULT_BACKOFF_LIMIT if spec.backoff_limit is None else spec.backoff_limit
    # Failed pods must exceed the limit, but container restarts only have to reach it. With a limit
    # of 0, the first restart fails the Job.
    if counts.failed > limit or _restart_count(job, owned) >= max(limit, 1):
        return "BackoffLimitExceeded", "Job has reached the specified backoff limit"
    expires_at = deadline(job)
    if expires_at is not None and expires_at <= now:
        return "DeadlineExceeded", "Job was active longer than specified deadline"
    if counts.failed_indexes:
        failed_count = indexes.total(counts.failed_indexes)
        if spec.max_failed_indexes is not None and failed_count > spec.max_failed_indexes:
            text = "Job has exceeded the specified maximal number of failed indexes"
            return "MaxFailedIndexesExceeded", text
        if failed_count + counts.succeeded >= (spec.completions or 0):
            return "FailedIndexes", "Job has failed indexes"
    return None


def _restart_count(job: Job, owned: list[Pod]) -> int:
    """Return the container restarts of all unfinished pods; 0 unless restartPolicy is OnFailure.

    Kubernetes: `pastBackoffLimitOnFailure`.
    """
    if job.spec.template.spec.restart_policy != "OnFailure":
        return 0
    return sum(
        status.restart_count
        for pod in owned
        if not pods.is_terminal(pod)
        for status in (*pod.status.init_container_statuses, *pod.status.container_statuses)
    )


def deadline(job: Job) -> datetime | None:
    """Return when activeDeadlineSeconds expires; None if unset, not started or suspended.

    Kubernetes: `pastActiveDeadline`.
    """
    seconds = job.spec.active_deadline_seconds
    start = job.status.start_time
    if seconds is None or start is None or job.spec.suspend:
        return None
    return start + timestamps.span(seconds)


def has_enough_successes(job: Job, counts: Counts) -> bool:
    """Whether enough pods have succeeded: `spec.completions` of them, or one if that is unset."""
    if job.spec.completions is None:
        return counts.succeeded > 0
    return counts.succeeded >= job.spec.completions
