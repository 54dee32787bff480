"""Validation of Job status updates."""

import pytest

from pybernetes.machinery.resource import Json
from tests.support.writes import create, pod_template, update_errors

START = "2026-01-01T10:00:00Z"
END = "2026-01-01T11:00:00Z"
INDEXED = {"completionMode": "Indexed", "completions": 3, "backoffLimitPerIndex": 1}
BAD = "conditions: Invalid value: cannot"


def having(*types: str, **status: object) -> Json:
    conditions = [{"type": each, "status": "True"} for each in types]
    return {"startTime": START, "conditions": conditions, **status}


COMPLETE = having("SuccessCriteriaMet", "Complete", completionTime=END)
FAILED = having("FailureTarget", "Failed")


def errors(after: Json, before: Json | None = None, **spec: object) -> list[str]:
    old = create("Job", "batch/v1", spec={"template": pod_template(restartPolicy="Never"), **spec})
    old["status"] = before or {}
    found = update_errors(old, lambda new: new.update(status=after), subresource="status")
    return [each.removeprefix("status.") for each in found]


@pytest.mark.parametrize(
    ("status", "messages"),
    [
        (COMPLETE, []),
        (FAILED, []),
        (COMPLETE | {"startTime": "2026-01-01T12:00:00+02:00"}, []),
        ({"active": -1}, ["active: Invalid value: -1: must be greater than or equal to 0"]),
        ({"active": 1, "ready": 2}, [
            "ready: Invalid value: 2: cannot set more ready pods than active",
        ]),
        ({"uncountedTerminatedPods": {"succeeded": ["a", ""], "failed": ["a"]}}, [
            'uncountedTerminatedPods.succeeded[1]: Invalid value: "": must not be empty',
            'uncountedTerminatedPods.failed[0]: Duplicate value: "a"',
        ]),
        ({"conditions": [{"type": "Complete", "status": "True"}]}, [
            "completionTime: Required value: completionTime is required for Complete jobs",
            f"{BAD} set Complete=True condition without the SuccessCriteriaMet=true condition",
            "startTime: Required value: startTime is required for finished job",
        ]),
        (having("Failed", active=1, uncountedTerminatedPods={"failed": ["a"]}), [
            f"{BAD} set Failed=True condition without the FailureTarget=true condition",
            "active: Invalid value: 1: active>0 is invalid for finished job",
            'uncountedTerminatedPods: Invalid value: {"failed":["a"]}: must be empty for finished '
            "job",
        ]),
        (having("SuccessCriteriaMet", "FailureTarget"), [
            f"{BAD} set SuccessCriteriaMet=True and FailureTarget=true conditions",
        ]),
        ({"startTime": END, "completionTime": START}, [
            f'completionTime: Invalid value: "{START}": cannot set completionTime when there is no '
            "Complete=True condition",
            f'completionTime: Invalid value: "{START}": must be equal to or after `startTime`',
        ]),
        ({"completedIndexes": "0", "failedIndexes": ""}, [
            'completedIndexes: Invalid value: "0": cannot set non-empty completedIndexes when '
            "non-indexed completion mode",
            'failedIndexes: Invalid value: "": cannot set non-null failedIndexes when '
            "backoffLimitPerIndex is null",
        ]),
    ],
)  # fmt: skip
def test_status_must_be_consistent(status: Json, messages: list[str]) -> None:
    assert errors(status) == messages


@pytest.mark.parametrize(
    ("before", "after", "messages"),
    [
        (having("Suspended"), {"startTime": END}, []),
        (FAILED, having("FailureTarget"), [f"{BAD} disable the terminal Failed=True condition"]),
        (having("Complete", completionTime=END), COMPLETE, [
            f"{BAD} set SuccessCriteriaMet=True for Job already has Complete=true conditions",
        ]),
        ({"succeeded": 1, "failed": 2}, {"failed": 1}, [
            "failed: Invalid value: 1: cannot decrease the failed counter",
            "succeeded: Invalid value: 0: cannot decrease the succeeded counter",
        ]),
        (COMPLETE, COMPLETE | {"completionTime": START}, [
            f'completionTime: Invalid value: "{START}": field is immutable',
        ]),
        (having(), {}, [
            "startTime: Invalid value: null: field is immutable for unsuspended job once set",
        ]),
    ],
)  # fmt: skip
def test_progress_cannot_be_undone(before: Json, after: Json, messages: list[str]) -> None:
    assert errors(after, before) == messages


def test_indexes_must_be_below_completions_when_they_change() -> None:
    status = {"completedIndexes": "0-3", "failedIndexes": ""}
    assert errors(status, **INDEXED) == [
        'completedIndexes: Invalid value: "0-3": error parsing completedIndexes: too large index: '
        '"3"'
    ]
    assert errors(status | {"succeeded": 3}, status | {"succeeded": 4}, **INDEXED) == []


def test_a_suspended_job_may_lose_its_start_time_and_finish_without_one() -> None:
    assert errors(COMPLETE | {"startTime": None}, having(), suspend=True) == []


def test_an_invalid_stored_status_may_be_updated() -> None:
    assert errors(having("Complete", succeeded=1), having("Complete")) == []
