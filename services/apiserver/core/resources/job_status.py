"""Validation of Job status updates, which other controllers may write too.

Source: Kubernetes pkg/apis/batch/validation/validation.go (ValidateJobStatusUpdate), and
pkg/registry/batch/job/strategy.go (getStatusValidationOptions).

Differs: three of Kubernetes' rules are left out. The Job controller can break them, and the Job
would then never finish. So here a suspended Job may finish without a startTime, `succeeded` of any
Indexed Job may decrease, and an index may be both completed and failed.
"""

from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks
from ..rules.checks import Causes
from .job_specs import INDEXED, count_indexes

_SUCCESS_CRITERIA_MET = "SuccessCriteriaMet"
_FAILURE_TARGET = "FailureTarget"
_INTERIM_BY_FINAL_CONDITION = {"Complete": _SUCCESS_CRITERIA_MET, "Failed": _FAILURE_TARGET}
"""The conditions of a finished Job, each with the one that must precede it."""
_EXCLUSIVE_CONDITIONS = (
    ("Complete", "Failed"),
    ("Complete", _FAILURE_TARGET),
    (_SUCCESS_CRITERIA_MET, "Failed"),
    (_SUCCESS_CRITERIA_MET, _FAILURE_TARGET),
)
"""Pairs of conditions that cannot both be true."""


def validate_job_status(new: Json, old: Json) -> Causes:
    """Require a consistent status, and forbid undoing a Job's progress."""
    yield from checks.newly_invalid(_validate_consistency, new, old)
    new_status = trees.dict_at(new, "status")
    old_status = trees.dict_at(old, "status")
    true_types = _true_condition_types(new_status)
    old_true_types = _true_condition_types(old_status)
    became_true = true_types - old_true_types
    no_longer_true = old_true_types - true_types
    for type_ in ("Failed", "Complete", _FAILURE_TARGET, _SUCCESS_CRITERIA_MET):
        if type_ in no_longer_true:
            name_in_error = type_ if type_ == _SUCCESS_CRITERIA_MET else f"terminal {type_}"
            yield _invalid_conditions(f"cannot disable the {name_in_error}=True condition")
    if "Complete" in old_true_types and _SUCCESS_CRITERIA_MET in became_true:
        detail = (
            f"cannot set {_SUCCESS_CRITERIA_MET}=True for Job already has Complete=true conditions"
        )
        yield _invalid_conditions(detail)

    growing_counters = ("failed",) if _is_indexed(new) else ("failed", "succeeded")
    for key in growing_counters:
        count = trees.int_at(new_status, key)
        if count < trees.int_at(old_status, key):
            yield checks.invalid(f"status.{key}", count, f"cannot decrease the {key} counter")

    if new_status.get("completionTime") and old_status.get("completionTime"):
        yield from checks.immutable(
            "status.completionTime", new_status["completionTime"], old_status["completionTime"]
        )
    start_time = new_status.get("startTime")
    changes_start_time = old_status.get("startTime") not in (None, start_time)
    may_restart = trees.at(new, "spec.suspend") or "Suspended" in no_longer_true
    if changes_start_time and not may_restart:
        detail = f"{checks.IMMUTABLE} for unsuspended job once set"
        yield checks.invalid("status.startTime", start_time, detail)


def _validate_consistency(job: Json) -> Causes:
    status = trees.dict_at(job, "status")
    for key in ("active", "succeeded", "failed", "ready", "terminating"):
        yield from checks.at_least(f"status.{key}", status.get(key), 0)
    uncounted_uids = set()
    for key in ("succeeded", "failed"):
        for path, uid in trees.indexed(job, f"status.uncountedTerminatedPods.{key}"):
            if not uid:
                yield checks.invalid(path, uid, "must not be empty")
            elif uid in uncounted_uids:
                yield checks.duplicate(path, uid)
            uncounted_uids.add(uid)
    true_types = _true_condition_types(status)
    yield from _validate_conditions(true_types, status)
    is_finished = not true_types.isdisjoint(_INTERIM_BY_FINAL_CONDITION)
    if is_finished:
        for key in ("active", "terminating"):
            if (count := trees.int_at(status, key)) > 0:
                yield checks.invalid(f"status.{key}", count, f"{key}>0 is invalid for finished job")
        if not status.get("startTime") and not trees.at(job, "spec.suspend"):
            yield checks.required("status.startTime", "startTime is required for finished job")
        if uncounted_uids:
            key = "uncountedTerminatedPods"
            yield checks.invalid(f"status.{key}", status[key], "must be empty for finished job")
    yield from _validate_indexes(job, status)
    if (ready := status.get("ready")) is not None and ready > trees.int_at(status, "active"):
        yield checks.invalid("status.ready", ready, "cannot set more ready pods than active")


def _validate_conditions(true_types: set[str], status: Json) -> Causes:
    for first, second in _EXCLUSIVE_CONDITIONS:
        if first in true_types and second in true_types:
            yield _invalid_conditions(f"cannot set {first}=True and {second}=true conditions")
    field = "status.completionTime"
    completion_time = status.get("completionTime")
    if completion_time and "Complete" not in true_types:
        detail = "cannot set completionTime when there is no Complete=True condition"
        yield checks.invalid(field, completion_time, detail)
    elif not completion_time and "Complete" in true_types:
        yield checks.required(field, "completionTime is required for Complete jobs")
    # The texts can be compared, because both times are normalised to UTC.
    if completion_time and completion_time < trees.text_at(status, "startTime"):
        yield checks.invalid(field, completion_time, "must be equal to or after `startTime`")
    for final, interim in _INTERIM_BY_FINAL_CONDITION.items():
        if final in true_types and interim not in true_types:
            detail = f"cannot set {final}=True condition without the {interim}=true condition"
            yield _invalid_conditions(detail)


def _validate_indexes(job: Json, status: Json) -> Causes:
    completions = trees.int_at(job, "spec.completions")
    if _is_indexed(job):
        for key in ("completedIndexes", "failedIndexes"):
            try:
                count_indexes(trees.text_at(status, key), completions)  # called only for its error
            except ValueError as error:
                yield checks.invalid(f"status.{key}", status[key], f"error parsing {key}: {error}")
    elif completed := status.get("completedIndexes"):
        detail = "cannot set non-empty completedIndexes when non-indexed completion mode"
        yield checks.invalid("status.completedIndexes", completed, detail)
    if "failedIndexes" in status and trees.at(job, "spec.backoffLimitPerIndex") is None:
        detail = "cannot set non-null failedIndexes when backoffLimitPerIndex is null"
        yield checks.invalid("status.failedIndexes", status["failedIndexes"], detail)


def _is_indexed(job: Json) -> bool:
    return trees.text_at(job, "spec.completionMode") == INDEXED


def _true_condition_types(status: Json) -> set[str]:
    """Return the types of the conditions whose status is True."""
    conditions = trees.list_at(status, "conditions")
    return {
        trees.text_at(condition, "type")
        for condition in conditions
        if condition.get("status") == "True"
    }


def _invalid_conditions(detail: str) -> Cause:
    return checks.invalid_unshown("status.conditions", detail)
