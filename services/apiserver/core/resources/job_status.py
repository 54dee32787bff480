"""Validation of Job status updates, which other controllers may write too.

Source: Kubernetes pkg/apis/batch/validation/validation.go (ValidateJobStatusUpdate), and
pkg/registry/batch/job/strategy.go (getStatusValidationOptions).

Differs: three rules are missing that the Job controller can break, after which the Job would never
finish. A suspended Job may finish without a startTime, `succeeded` of any Indexed Job may decrease,
and an index may be both completed and failed.
"""

from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks
from ..rules.checks import Causes
from .job_specs import INDEXED, count_indexes

_MET = "SuccessCriteriaMet"
_TARGET = "FailureTarget"
_FINAL = {"Complete": _MET, "Failed": _TARGET}
"""The conditions of a finished Job, each with the one that must precede it."""
_EXCLUSIVE = (("Complete", "Failed"), ("Complete", _TARGET), (_MET, "Failed"), (_MET, _TARGET))


def validate_job_status(new: Json, old: Json) -> Causes:
    """Require a consistent status, and forbid undoing a Job's progress."""
    yield from checks.introduced(_validate, new, old)
    after = trees.members(new, "status")
    before = trees.members(old, "status")
    reached = _true_conditions(after)
    was_reached = _true_conditions(before)
    for type_ in ("Failed", "Complete", _TARGET, _MET):
        if type_ in was_reached - reached:
            name = type_ if type_ == _MET else f"terminal {type_}"
            yield _invalid_conditions(f"cannot disable the {name}=True condition")
    if "Complete" in was_reached and _MET in reached - was_reached:
        text = f"cannot set {_MET}=True for Job already has Complete=true conditions"
        yield _invalid_conditions(text)
    for key in ("failed",) if _is_indexed(new) else ("failed", "succeeded"):
        if (count := trees.count(after, key)) < trees.count(before, key):
            yield checks.invalid(f"status.{key}", count, f"cannot decrease the {key} counter")
    if (end := after.get("completionTime")) and before.get("completionTime"):
        yield from checks.immutable("status.completionTime", end, before["completionTime"])
    may_restart = trees.at(new, "spec.suspend") or "Suspended" in was_reached - reached
    if before.get("startTime") not in (None, start := after.get("startTime")) and not may_restart:
        text = f"{checks.IMMUTABLE} for unsuspended job once set"
        yield checks.invalid("status.startTime", start, text)


def _validate(job: Json) -> Causes:
    status = trees.members(job, "status")
    for key in ("active", "succeeded", "failed", "ready", "terminating"):
        yield from checks.at_least(f"status.{key}", status.get(key), 0)
    seen = set()
    for key in ("succeeded", "failed"):
        for path, uid in trees.indexed(job, f"status.uncountedTerminatedPods.{key}"):
            if not uid:
                yield checks.invalid(path, uid, "must not be empty")
            elif uid in seen:
                yield checks.duplicate(path, uid)
            seen.add(uid)
    reached = _true_conditions(status)
    yield from _validate_conditions(reached, status)
    if reached & _FINAL.keys():
        for key in ("active", "terminating"):
            if (count := trees.count(status, key)) > 0:
                yield checks.invalid(f"status.{key}", count, f"{key}>0 is invalid for finished job")
        if not status.get("startTime") and not trees.at(job, "spec.suspend"):
            yield checks.required("status.startTime", "startTime is required for finished job")
        if seen:
            key = "uncountedTerminatedPods"
            yield checks.invalid(f"status.{key}", status[key], "must be empty for finished job")
    yield from _validate_indexes(job, status)
    if (ready := status.get("ready")) is not None and ready > trees.count(status, "active"):
        yield checks.invalid("status.ready", ready, "cannot set more ready pods than active")


def _validate_conditions(reached: set[str], status: Json) -> Causes:
    for one, other in _EXCLUSIVE:
        if one in reached and other in reached:
            yield _invalid_conditions(f"cannot set {one}=True and {other}=true conditions")
    field = "status.completionTime"
    end = status.get("completionTime")
    if end and "Complete" not in reached:
        text = "cannot set completionTime when there is no Complete=True condition"
        yield checks.invalid(field, end, text)
    elif not end and "Complete" in reached:
        yield checks.required(field, "completionTime is required for Complete jobs")
    if end and end < trees.text(status, "startTime"):  # both are normalised to UTC
        yield checks.invalid(field, end, "must be equal to or after `startTime`")
    for final, interim in _FINAL.items():
        if final in reached and interim not in reached:
            text = f"cannot set {final}=True condition without the {interim}=true condition"
            yield _invalid_conditions(text)


def _validate_indexes(job: Json, status: Json) -> Causes:
    completions = trees.count(job, "spec.completions")
    for key in ("completedIndexes", "failedIndexes") if _is_indexed(job) else ():
        try:
            count_indexes(trees.text(status, key), completions)
        except ValueError as error:
            yield checks.invalid(f"status.{key}", status[key], f"error parsing {key}: {error}")
    if (completed := status.get("completedIndexes")) and not _is_indexed(job):
        text = "cannot set non-empty completedIndexes when non-indexed completion mode"
        yield checks.invalid("status.completedIndexes", completed, text)
    if "failedIndexes" in status and trees.at(job, "spec.backoffLimitPerIndex") is None:
        text = "cannot set non-null failedIndexes when backoffLimitPerIndex is null"
        yield checks.invalid("status.failedIndexes", status["failedIndexes"], text)


def _is_indexed(job: Json) -> bool:
    return trees.text(job, "spec.completionMode") == INDEXED


def _true_conditions(status: Json) -> set[str]:
    items = trees.items(status, "conditions")
    return {trees.text(each, "type") for each in items if each.get("status") == "True"}


def _invalid_conditions(text: str) -> Cause:
    return Cause("status.conditions", "FieldValueInvalid", f"Invalid value: {text}")
