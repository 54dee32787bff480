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
    SCHEDULED,
    SKEW,
    Observed,
    due_name,
    new_job,
    reconcile,
)

MADE = "2026-01-01T12:00:30Z"
OWNED = {"apiVersion": "batch/v1", "kind": "CronJob", "name": "tick", "uid": "cj"}


def at(text: str) -> datetime:
    return datetime.fromisoformat(f"2026-01-01T{text}").replace(tzinfo=UTC)


def cronjob(schedule: str = "*/5 * * * *", *, last: str = "", **spec: Any) -> CronJob:
    """`last` is the lastScheduleTime."""
    status = {"lastScheduleTime": f"2026-01-01T{last}Z"} if last else {}
    status |= spec.pop("status", {})
    template = {"metadata": {"labels": {"a": "b"}}, "spec": {"completions": 3}}
    tree = {
        "metadata": {"name": "tick", "namespace": "ns", "uid": "cj", "creationTimestamp": MADE},
        "spec": {"schedule": schedule, "jobTemplate": template, **spec},
        "status": status,
    }
    return msgspec.convert(tree, CronJob)


def job(owner: CronJob, moment: str, *, ended: str = "", uid: str = "") -> Job:
    """The Job for a scheduled time; `finished` is Complete or Failed."""
    tree = new_job(owner, at(moment))
    tree["metadata"]["uid"] = uid or f"of {moment}"
    ends = f"2026-01-01T{moment}Z"
    if ended:
        tree["status"] = {"conditions": [{"type": ended, "status": "True"}], "startTime": ends}
    if ended == "Complete":
        tree["status"]["completionTime"] = ends
    return msgspec.convert(tree, Job)


def active(*jobs: Job) -> dict[str, Any]:
    return {"active": [{"uid": each.metadata.uid, "name": each.metadata.name} for each in jobs]}


def actions(owner: CronJob, now: str, *jobs: Job, occupant: Job | None = None) -> list[Any]:
    name = due_name(owner, at(now))
    found = occupant or next((each for each in jobs if each.metadata.name == name), None)
    return list(reconcile(Observed(owner, jobs, found, at(now))))


def created(found: list[Any]) -> list[str]:
    return [
        act.tree["metadata"]["annotations"][SCHEDULED][11:19]
        for act in found
        if isinstance(act, Create)
    ]


def reasons(found: list[Any]) -> list[str]:
    return [act.reason for act in found if isinstance(act, RecordEvent)]


def status(found: list[Any]) -> dict[str, Any]:
    (patch,) = [act for act in found if isinstance(act, Patch)]
    return {key: value for key, value in patch.tree["status"].items() if value is not None}


def test_nothing_is_started_before_its_time() -> None:
    assert actions(cronjob(), "12:04:59") == [RecheckAt(at("12:05:00") + SKEW)]


def test_a_clock_may_jump_ahead_of_our_timers() -> None:
    assert actions(cronjob("@yearly"), "12:04:59") == [RecheckAt(at("12:14:59"))]


def test_a_job_is_made_at_its_time_and_named_after_it() -> None:
    *_, create, recheck = actions(cronjob(), "12:05:00")
    minutes = int(at("12:05:00").timestamp()) // 60
    assert create.tree["metadata"] == {
        "name": f"tick-{minutes}",
        "namespace": "ns",
        "labels": {"a": "b"},
        "annotations": {SCHEDULED: "2026-01-01T12:05:00Z"},
        "ownerReferences": [{**OWNED, "controller": True, "blockOwnerDeletion": True}],
    }
    assert create.tree["spec"] == {"completions": 3}
    assert recheck == RecheckAt(at("12:10:00") + SKEW)


def test_the_time_is_told_in_the_zone_of_the_schedule() -> None:
    owner = cronjob("31 17 * * *", timeZone="Asia/Kolkata")
    (create,) = [act for act in actions(owner, "12:02:00") if isinstance(act, Create)]
    assert create.tree["metadata"]["annotations"][SCHEDULED] == "2026-01-01T17:31:00+05:30"


def test_what_was_made_is_remembered_even_if_it_could_not_be_noted_then() -> None:
    owner = cronjob()
    made = job(owner, "12:05:00")
    found = actions(owner, "12:06:00", made)
    assert created(found) == []
    assert status(found)["lastScheduleTime"] == "2026-01-01T12:05:00Z"
    assert [ref["uid"] for ref in status(found)["active"]] == ["of 12:05:00"]


def test_of_many_missed_starts_only_the_last_is_made() -> None:
    assert created(actions(cronjob(last="12:05:00"), "13:07:00")) == ["13:05:00"]


def test_a_hundred_missed_starts_are_include() -> None:
    assert reasons(actions(cronjob("* * * * *"), "13:40:00")) == []
    found = actions(cronjob("* * * * *"), "13:41:00")
    assert (reasons(found), created(found)) == (["TooManyMissedTimes"], ["13:41:00"])


def test_a_start_that_is_too_late_is_passed_over() -> None:
    owner = cronjob("0 * * * *", startingDeadlineSeconds=60)
    assert created(actions(owner, "13:01:00")) == []
    assert created(actions(owner, "13:00:59")) == ["13:00:00"]


def test_a_new_schedule_does_not_start_what_it_names_in_the_past() -> None:
    owner = cronjob("15 * * * *", last="13:00:00")
    seen = Observed(owner, (), None, at("13:30:00"), schedule_changed_at=at("13:29:00"))
    assert created(list(reconcile(seen))) == []
    assert created(actions(owner, "13:30:00")) == ["13:15:00"]


def test_forbid_waits_for_the_job_before() -> None:
    before = job(cronjob(), "12:05:00")
    owner = cronjob(last="12:05:00", concurrencyPolicy="Forbid", status=active(before))
    found = actions(owner, "12:10:00", before)
    assert (created(found), reasons(found)) == ([], ["JobAlreadyActive"])
    done = job(cronjob(), "12:05:00", ended="Complete")
    assert created(actions(owner, "12:12:00", done)) == ["12:10:00"]


def test_replace_removes_the_job_before() -> None:
    before = job(cronjob(), "12:05:00")
    owner = cronjob(last="12:05:00", concurrencyPolicy="Replace", status=active(before))
    found = actions(owner, "12:10:00", before)
    assert [act.obj for act in found if isinstance(act, Delete)] == [before]
    assert created(found) == ["12:10:00"]
    assert "active" not in status(found)


def test_allow_runs_them_side_by_side() -> None:
    before = job(cronjob(), "12:05:00")
    owner = cronjob(last="12:05:00", concurrencyPolicy="Allow", status=active(before))
    assert created(actions(owner, "12:10:00", before)) == ["12:10:00"]


def test_what_has_ended_is_told_once() -> None:
    done = job(cronjob(), "12:05:00", ended="Complete")
    owner = cronjob(last="12:05:00", status=active(done))
    found = actions(owner, "12:06:00", done)
    assert reasons(found) == ["SawCompletedJob"]
    assert status(found) == {
        "lastScheduleTime": "2026-01-01T12:05:00Z",
        "lastSuccessfulTime": "2026-01-01T12:05:00Z",
    }
    told = {"lastSuccessfulTime": "2026-01-01T12:05:00Z"}
    assert reasons(actions(cronjob(last="12:05:00", status=told), "12:06:00", done)) == []


def test_a_job_that_is_gone_is_active_no_more() -> None:
    owner = cronjob(last="12:05:00", status=active(job(cronjob(), "12:05:00")))
    found = actions(owner, "12:06:00")
    assert reasons(found) == ["MissingJob"]
    assert "active" not in status(found)


def test_a_job_made_by_hand_does_not_count() -> None:
    made = msgspec.convert({"metadata": {"name": "by-hand", "uid": "h"}}, Job)
    owner = cronjob(concurrencyPolicy="Forbid")
    found = actions(owner, "12:05:00", made)
    assert (reasons(found), created(found)) == (["UnexpectedJob"], ["12:05:00"])


def test_a_name_that_somebody_else_has_is_left_to_them() -> None:
    other = msgspec.convert({"metadata": {"name": "tick", "uid": "x"}}, Job)
    assert actions(cronjob(), "12:05:00", occupant=other) == [RecheckAt(at("12:10:00") + SKEW)]


def test_only_some_history_is_kept() -> None:
    owner = cronjob(last="12:40:00", successfulJobsHistoryLimit=1, failedJobsHistoryLimit=0)
    jobs = [
        job(owner, "12:20:00", ended="Complete"),
        job(owner, "12:05:00", ended="Complete"),
        job(owner, "12:10:00", ended="Failed"),
        job(owner, "12:15:00"),
    ]
    found = actions(owner, "12:41:00", *jobs)
    gone = [act.obj.metadata.uid for act in found if isinstance(act, Delete)]
    assert gone == ["of 12:05:00", "of 12:10:00"]


def test_a_suspended_cronjob_rests() -> None:
    assert actions(cronjob(suspend=True), "12:05:00") == []


@pytest.mark.parametrize(
    ("owner", "reason"),
    [
        (cronjob("* * 31 2 *"), "InvalidSchedule"),
        (cronjob("often"), "UnparseableSchedule"),
        (cronjob(timeZone="Mars/Olympus"), "UnknownTimeZone"),
    ],
)
def test_what_makes_no_sense_is_include(owner: CronJob, reason: str) -> None:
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
def test_the_last_start_is_found_whatever_lies_between(
    schedule: str, now: str, expected: str
) -> None:
    found = schedules.due(cronjob(schedule), datetime.fromisoformat(now).replace(tzinfo=UTC))
    assert found is not None
    assert found.at == datetime.fromisoformat(expected).replace(tzinfo=UTC)
