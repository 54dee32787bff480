"""The CronJob reconciler: schedules, concurrencyPolicy, status and history limits."""

from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest

from pybernetes.api.batch_v1 import CronJob, Job
from pybernetes.services.controller.core.actions import (
    Create,
    Delete,
    Patch,
    RecheckAt,
    RecordEvent,
)
from pybernetes.services.controller.core.batch import schedules
from pybernetes.services.controller.core.batch.cronjob import (
    SCHEDULED_ANNOTATION,
    SKEW,
    Observed,
    due_name,
    new_job,
    reconcile,
)

CREATED = "2026-01-01T12:00:30Z"
OWNED = {"apiVersion": "batch/v1", "kind": "CronJob", "name": "tick", "uid": "cj"}


def at(text: str) -> datetime:
    return datetime.fromisoformat(f"2026-01-01T{text}").replace(tzinfo=UTC)


def cronjob(schedule: str = "*/5 * * * *", *, last: str = "", **spec: Any) -> CronJob:
    """`last` is the lastScheduleTime."""
    status = {"lastScheduleTime": f"2026-01-01T{last}Z"} if last else {}
    status |= spec.pop("status", {})
    template = {"metadata": {"labels": {"a": "b"}}, "spec": {"completions": 3}}
    tree = {
        "metadata": {"name": "tick", "namespace": "ns", "uid": "cj", "creationTimestamp": CREATED},
        "spec": {"schedule": schedule, "jobTemplate": template, **spec},
        "status": status,
    }
    return msgspec.convert(tree, CronJob)


def job(owner: CronJob, scheduled_at: str, *, finished: str = "", uid: str = "") -> Job:
    """The Job for a scheduled time; `finished` is Complete or Failed."""
    tree = new_job(owner, at(scheduled_at))
    tree["metadata"]["uid"] = uid or f"of {scheduled_at}"
    timestamp = f"2026-01-01T{scheduled_at}Z"
    if finished:
        tree["status"] = {
            "conditions": [{"type": finished, "status": "True"}],
            "startTime": timestamp,
        }
    if finished == "Complete":
        tree["status"]["completionTime"] = timestamp
    return msgspec.convert(tree, Job)


def active(*jobs: Job) -> dict[str, Any]:
    return {"active": [{"uid": each.metadata.uid, "name": each.metadata.name} for each in jobs]}


def actions(owner: CronJob, now: str, *jobs: Job, existing_job: Job | None = None) -> list[Any]:
    name = due_name(owner, at(now))
    current_job = existing_job or next((each for each in jobs if each.metadata.name == name), None)
    return list(reconcile(Observed(owner, jobs, current_job, at(now))))


def created(result: list[Any]) -> list[str]:
    return [
        act.tree["metadata"]["annotations"][SCHEDULED_ANNOTATION][11:19]
        for act in result
        if isinstance(act, Create)
    ]


def reasons(result: list[Any]) -> list[str]:
    return [act.reason for act in result if isinstance(act, RecordEvent)]


def status(result: list[Any]) -> dict[str, Any]:
    (patch,) = [act for act in result if isinstance(act, Patch)]
    return {key: value for key, value in patch.tree["status"].items() if value is not None}


def test_no_job_is_created_before_the_scheduled_time() -> None:
    assert actions(cronjob(), "12:04:59") == [RecheckAt(at("12:05:00") + SKEW)]


def test_requeue_delay_is_capped_in_case_the_clock_jumps() -> None:
    assert actions(cronjob("@yearly"), "12:04:59") == [RecheckAt(at("12:14:59"))]


def test_job_is_created_on_schedule_and_named_after_its_time() -> None:
    *_, create, recheck = actions(cronjob(), "12:05:00")
    minutes = int(at("12:05:00").timestamp()) // 60
    assert create.tree["metadata"] == {
        "name": f"tick-{minutes}",
        "namespace": "ns",
        "labels": {"a": "b"},
        "annotations": {SCHEDULED_ANNOTATION: "2026-01-01T12:05:00Z"},
        "ownerReferences": [{**OWNED, "controller": True, "blockOwnerDeletion": True}],
    }
    assert create.tree["spec"] == {"completions": 3}
    assert recheck == RecheckAt(at("12:10:00") + SKEW)


def test_scheduled_timestamp_annotation_uses_the_time_zone() -> None:
    owner = cronjob("31 17 * * *", timeZone="Asia/Kolkata")
    (create,) = [act for act in actions(owner, "12:02:00") if isinstance(act, Create)]
    assert (
        create.tree["metadata"]["annotations"][SCHEDULED_ANNOTATION] == "2026-01-01T17:31:00+05:30"
    )


def test_created_job_missing_from_the_status_is_recorded() -> None:
    owner = cronjob()
    created_job = job(owner, "12:05:00")
    result = actions(owner, "12:06:00", created_job)
    assert created(result) == []
    assert status(result)["lastScheduleTime"] == "2026-01-01T12:05:00Z"
    assert [ref["uid"] for ref in status(result)["active"]] == ["of 12:05:00"]


def test_only_the_most_recent_missed_schedule_starts_a_job() -> None:
    assert created(actions(cronjob(last="12:05:00"), "13:07:00")) == ["13:05:00"]


def test_over_100_missed_schedules_record_a_warning() -> None:
    assert reasons(actions(cronjob("* * * * *"), "13:40:00")) == []
    result = actions(cronjob("* * * * *"), "13:41:00")
    assert (reasons(result), created(result)) == (["TooManyMissedTimes"], ["13:41:00"])


def test_schedule_past_the_starting_deadline_is_skipped() -> None:
    owner = cronjob("0 * * * *", startingDeadlineSeconds=60)
    assert created(actions(owner, "13:01:00")) == []
    assert created(actions(owner, "13:00:59")) == ["13:00:00"]
    patient = cronjob("0 * * * *", startingDeadlineSeconds=2**63 - 1)
    assert created(actions(patient, "13:01:00")) == ["13:00:00"]


def test_changed_schedule_ignores_times_before_the_change() -> None:
    owner = cronjob("15 * * * *", last="13:00:00")
    observed = Observed(owner, (), None, at("13:30:00"), schedule_changed_at=at("13:29:00"))
    assert created(list(reconcile(observed))) == []
    assert created(actions(owner, "13:30:00")) == ["13:15:00"]


def test_forbid_policy_waits_for_the_active_job() -> None:
    before = job(cronjob(), "12:05:00")
    owner = cronjob(last="12:05:00", concurrencyPolicy="Forbid", status=active(before))
    result = actions(owner, "12:10:00", before)
    assert (created(result), reasons(result)) == ([], ["JobAlreadyActive"])
    done = job(cronjob(), "12:05:00", finished="Complete")
    assert created(actions(owner, "12:12:00", done)) == ["12:10:00"]


def test_replace_policy_deletes_the_active_job() -> None:
    before = job(cronjob(), "12:05:00")
    owner = cronjob(last="12:05:00", concurrencyPolicy="Replace", status=active(before))
    result = actions(owner, "12:10:00", before)
    assert [act.obj for act in result if isinstance(act, Delete)] == [before]
    assert created(result) == ["12:10:00"]
    assert "active" not in status(result)


def test_allow_policy_runs_jobs_concurrently() -> None:
    before = job(cronjob(), "12:05:00")
    owner = cronjob(last="12:05:00", concurrencyPolicy="Allow", status=active(before))
    assert created(actions(owner, "12:10:00", before)) == ["12:10:00"]


def test_completed_job_event_is_recorded_once() -> None:
    done = job(cronjob(), "12:05:00", finished="Complete")
    owner = cronjob(last="12:05:00", status=active(done))
    result = actions(owner, "12:06:00", done)
    assert reasons(result) == ["SawCompletedJob"]
    assert status(result) == {
        "lastScheduleTime": "2026-01-01T12:05:00Z",
        "lastSuccessfulTime": "2026-01-01T12:05:00Z",
    }
    recorded = {"lastSuccessfulTime": "2026-01-01T12:05:00Z"}
    assert reasons(actions(cronjob(last="12:05:00", status=recorded), "12:06:00", done)) == []


def test_deleted_job_is_removed_from_status_active() -> None:
    owner = cronjob(last="12:05:00", status=active(job(cronjob(), "12:05:00")))
    result = actions(owner, "12:06:00")
    assert reasons(result) == ["MissingJob"]
    assert "active" not in status(result)


def test_manually_created_job_does_not_block_forbid() -> None:
    created_job = msgspec.convert({"metadata": {"name": "by-hand", "uid": "h"}}, Job)
    owner = cronjob(concurrencyPolicy="Forbid")
    result = actions(owner, "12:05:00", created_job)
    assert (reasons(result), created(result)) == (["UnexpectedJob"], ["12:05:00"])


def test_foreign_job_with_the_same_name_is_left_alone() -> None:
    other = msgspec.convert({"metadata": {"name": "tick", "uid": "x"}}, Job)
    assert actions(cronjob(), "12:05:00", existing_job=other) == [RecheckAt(at("12:10:00") + SKEW)]


def test_finished_jobs_beyond_the_history_limits_are_deleted() -> None:
    owner = cronjob(last="12:40:00", successfulJobsHistoryLimit=1, failedJobsHistoryLimit=0)
    jobs = [
        job(owner, "12:20:00", finished="Complete"),
        job(owner, "12:05:00", finished="Complete"),
        job(owner, "12:10:00", finished="Failed"),
        job(owner, "12:15:00"),
    ]
    result = actions(owner, "12:41:00", *jobs)
    deleted = [act.obj.metadata.uid for act in result[-1].actions]
    assert deleted == ["of 12:05:00", "of 12:10:00"]


def test_suspended_cronjob_creates_no_jobs() -> None:
    assert actions(cronjob(suspend=True), "12:05:00") == []


@pytest.mark.parametrize(
    ("owner", "reason"),
    [
        (cronjob("* * 31 2 *"), "InvalidSchedule"),
        (cronjob("often"), "UnparseableSchedule"),
        (cronjob(timeZone="Mars/Olympus"), "UnknownTimeZone"),
    ],
)
def test_invalid_schedule_or_time_zone_records_a_warning(owner: CronJob, reason: str) -> None:
    assert reasons(actions(owner, "12:05:00")) == [reason]


@pytest.mark.parametrize(
    ("schedule", "now", "expected"),
    [
        ("0 6-16/4 * * 1-5", "2026-03-09T07:00", "2026-03-09T06:00"),
        ("* * * 2 *", "2026-06-01T00:00", "2026-02-28T23:59"),
        ("0 0 1 1 *", "2031-05-05T00:00", "2031-01-01T00:00"),
        ("@every 7m", "2026-01-01T12:20:00", "2026-01-01T12:14:30"),
    ],
)
def test_most_recent_schedule_is_found_across_irregular_gaps(
    schedule: str, now: str, expected: str
) -> None:
    due = schedules.due(cronjob(schedule), datetime.fromisoformat(now).replace(tzinfo=UTC))
    assert due is not None
    assert due.at == datetime.fromisoformat(expected).replace(tzinfo=UTC)
