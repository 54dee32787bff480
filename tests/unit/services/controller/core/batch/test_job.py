"""The Job reconciler: pod creation, tracking, backoff and terminal conditions."""

from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from pybernetes.api.batch_v1 import Job
from pybernetes.api.core_v1 import Pod
from pybernetes.machinery import well_known
from pybernetes.services.controller.core.actions import (
    Adopt,
    Batch,
    Create,
    Delete,
    Patch,
    RecheckAt,
    RecordEvent,
)
from pybernetes.services.controller.core.batch import indexes, orphan, ttl
from pybernetes.services.controller.core.batch.backoff import Failures
from pybernetes.services.controller.core.batch.job import Observed, reconcile
from pybernetes.services.controller.core.batch.job_pods import FAILURES, TRACKING, new_pod

NOW = datetime(2026, 1, 1, 12, tzinfo=UTC)
OWNED = [{"apiVersion": "batch/v1", "kind": "Job", "name": "sum", "uid": "j", "controller": True}]


def timestamp(seconds: int) -> str:
    return (NOW + timedelta(seconds=seconds)).isoformat()


def job(*, status: dict[str, Any] | None = None, template: Any = None, **spec: Any) -> Job:
    pod_template = {"metadata": {"labels": {"job": "sum"}}, "spec": {"containers": [{"name": "c"}]}}
    job_spec = {"completions": 1, "parallelism": 1, "backoffLimit": 6} | spec
    before = {
        "startTime": timestamp(-60),
        "ready": 0,
        "terminating": 0,
        "uncountedTerminatedPods": {},
    }
    tree = {
        "metadata": {"name": "sum", "namespace": "ns", "uid": "j"},
        "spec": {"selector": {"matchLabels": {"job": "sum"}}, "template": template or pod_template}
        | job_spec,
        "status": before | (status or {}),
    }
    return msgspec.convert(tree, Job)


def pod(name: str, phase: str = "Running", **more: Any) -> Pod:
    """A pod of `sum`; `index` is its completion index and `code` its exit code."""
    meta = {"name": name, "namespace": "ns", "uid": name, "labels": {"job": "sum"}}
    meta |= {"ownerReferences": OWNED, "finalizers": [TRACKING], "annotations": {}}
    if "index" in more:
        meta["annotations"] = {
            well_known.COMPLETION_INDEX: str(more.pop("index")),
            FAILURES: str(more.pop("before", 0)),
        }
    terminated = {"exitCode": more.pop("code", 0), "finishedAt": timestamp(more.pop("ended_s", -1))}
    statuses = [{"name": "c", "state": {"terminated": terminated}}]
    status = {"phase": phase} | ({"containerStatuses": statuses} if phase != "Running" else {})
    meta |= more.pop("metadata", {})
    return msgspec.convert({"metadata": meta, "status": status | more}, Pod)


def actions(owner: Job, *pods: Pod) -> list[Any]:
    failures = Failures()
    for each in pods:
        failures = failures.with_pod(owner.spec, each)
    return list(reconcile(Observed(owner, pods, failures, NOW)))


def each(result: list[Any], kind: type[Any]) -> list[Any]:
    batched = [act for batch in result if isinstance(batch, Batch) for act in batch.actions]
    return [act for act in (*result, *batched) if isinstance(act, kind)]


def status(result: list[Any]) -> dict[str, Any]:
    (patch,) = [act for act in each(result, Patch) if act.subresource == "status"]
    return {key: value for key, value in patch.tree["status"].items() if value is not None}


def released(result: list[Any]) -> list[str]:
    return [act.obj.metadata.name for act in each(result, Patch) if not act.subresource]


def last_condition(result: list[Any]) -> tuple[str, str]:
    last = status(result)["conditions"][-1]
    return last["type"], last["reason"]


def test_pod_count_is_limited_by_parallelism_and_remaining_completions() -> None:
    assert len(each(actions(job(completions=5, parallelism=3)), Create)) == 3
    assert len(each(actions(job(completions=5, parallelism=9), pod("a")), Create)) == 4
    done = job(completions=5, parallelism=3, status={"succeeded": 4})
    assert len(each(actions(done), Create)) == 1


def test_new_pod_has_an_owner_reference_and_the_tracking_finalizer() -> None:
    assert new_pod(job()) == {
        "metadata": {
            "generateName": "sum-",
            "namespace": "ns",
            "labels": {"job": "sum"},
            "finalizers": [TRACKING],
            "ownerReferences": [{**OWNED[0], "blockOwnerDeletion": True}],
        },
        "spec": {"containers": [{"name": "c"}]},
    }


def test_indexed_pod_has_its_index_in_name_hostname_and_env() -> None:
    created = new_pod(job(completionMode="Indexed", backoffLimitPerIndex=1), 7)
    assert created["metadata"]["generateName"] == "sum-7-"
    assert created["metadata"]["annotations"] == {well_known.COMPLETION_INDEX: "7", FAILURES: "0"}
    assert created["metadata"]["labels"][well_known.COMPLETION_INDEX] == "7"
    assert created["spec"]["hostname"] == "sum-7"
    source = {"fieldRef": {"fieldPath": f"metadata.labels['{well_known.COMPLETION_INDEX}']"}}
    variable = {"name": "JOB_COMPLETION_INDEX", "valueFrom": source}
    assert created["spec"]["containers"] == [{"name": "c", "env": [variable]}]


def test_finished_pod_is_recorded_then_released_then_counted() -> None:
    done = pod("a", "Succeeded")
    result = actions(job(completions=2), done)
    assert (released(result), status(result)["uncountedTerminatedPods"]) == (
        [],
        {"succeeded": ["a"], "failed": None},
    )
    recorded = job(completions=2, status={"uncountedTerminatedPods": {"succeeded": ["a"]}})
    result = actions(recorded, done)
    assert (released(result), status(result)["succeeded"]) == (["a"], 1)
    after_crash = actions(recorded)  # a crash after the finalizer was removed
    assert (released(after_crash), status(after_crash)["succeeded"]) == ([], 1)


def test_terminal_condition_is_set_only_after_the_last_pod_finishes() -> None:
    condition = {"type": "FailureTarget", "status": "True", "reason": "DeadlineExceeded"}
    terminating = pod("a", metadata={"finalizers": [], "deletionTimestamp": timestamp(0)})
    target = job(status={"conditions": [condition], "terminating": 1})
    assert actions(target, terminating) == []
    assert last_condition(actions(target)) == ("Failed", "DeadlineExceeded")


def test_active_pods_of_a_failed_job_count_as_failed_and_are_deleted() -> None:
    owner = job(activeDeadlineSeconds=60)
    first = actions(owner, pod("a"))
    assert last_condition(first) == ("FailureTarget", "DeadlineExceeded")
    assert status(first)["uncountedTerminatedPods"]["failed"] == ["a"]
    assert each(first, Delete) == []
    tree = {"conditions": status(first)["conditions"], "uncountedTerminatedPods": {"failed": ["a"]}}
    then = actions(job(activeDeadlineSeconds=60, status=tree), pod("a"))
    assert (released(then), status(then)["failed"]) == (["a"], 1)
    assert [act.obj.metadata.name for act in each(then, Delete)] == ["a"]


@pytest.mark.parametrize(
    ("failures", "wait_s"), [(1, 10), (2, 20), (3, 40), (6, 320), (7, 600), (9, 600)]
)
def test_backoff_doubles_with_each_consecutive_failure(failures: int, wait_s: int) -> None:
    terminated = [pod(f"p{n}", "Failed", code=1, ended_s=n - failures) for n in range(failures)]
    result = actions(job(backoffLimit=99), *terminated)
    assert each(result, Create) == []
    assert result[-1] == RecheckAt(NOW + timedelta(seconds=wait_s - 1))
    success = pod("good", "Succeeded", ended_s=0)
    assert (
        len(each(actions(job(backoffLimit=99, completions=2), *terminated, success), Create)) == 1
    )


@pytest.mark.parametrize(
    ("spec", "pods", "expected"),
    [
        ({}, [pod("a", "Succeeded")], ("SuccessCriteriaMet", "CompletionsReached")),
        ({"completions": 0}, [], ("SuccessCriteriaMet", "CompletionsReached")),
        (
            {"completions": None, "parallelism": 2},
            [pod("a", "Succeeded"), pod("b", "Failed", code=1)],
            ("SuccessCriteriaMet", "CompletionsReached"),
        ),
        (
            {"backoffLimit": 0},
            [pod("a", "Failed", code=1)],
            ("FailureTarget", "BackoffLimitExceeded"),
        ),
        (
            {"completionMode": "Indexed", "completions": 3, "backoffLimitPerIndex": 1},
            [pod("a", "Failed", index=0, before=1), pod("b", "Succeeded", index=1)],
            None,
        ),
        (
            {"completionMode": "Indexed", "completions": 2, "backoffLimitPerIndex": 1},
            [pod("a", "Failed", index=0, before=1), pod("b", "Succeeded", index=1)],
            ("FailureTarget", "FailedIndexes"),
        ),
        (
            {
                "completionMode": "Indexed",
                "completions": 9,
                "backoffLimitPerIndex": 0,
                "maxFailedIndexes": 0,
            },
            [pod("a", "Failed", index=0)],
            ("FailureTarget", "MaxFailedIndexesExceeded"),
        ),
        (
            {
                "completionMode": "Indexed",
                "completions": 9,
                "successPolicy": {"rules": [{"succeededIndexes": "0,4-5", "succeededCount": 2}]},
            },
            [pod("a", "Succeeded", index=0), pod("b", "Succeeded", index=5)],
            ("SuccessCriteriaMet", "SuccessPolicy"),
        ),
    ],
)
def test_interim_condition_for_each_success_and_failure_criterion(
    spec: dict[str, Any], pods: list[Pod], expected: tuple[str, str] | None
) -> None:
    result = actions(job(**spec), *pods)
    assert (last_condition(result) if "conditions" in status(result) else None) == expected


def policy(action: str, **rule: Any) -> dict[str, Any]:
    return {"podFailurePolicy": {"rules": [{"action": action, **rule}]}, "backoffLimit": 0}


IN_42 = {"onExitCodes": {"operator": "In", "values": [42]}}
NOT_IN_42 = {"onExitCodes": {"operator": "NotIn", "values": [42]}}
DISRUPTED = {"onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]}


@pytest.mark.parametrize(
    ("spec", "failed", "reason"),
    [
        (policy("Ignore", **IN_42), pod("a", "Failed", code=42), ""),
        (policy("Ignore", **IN_42), pod("a", "Failed", code=1), "BackoffLimitExceeded"),
        (policy("FailJob", **NOT_IN_42), pod("a", "Failed", code=1), "PodFailurePolicy"),
        (policy("Count", **IN_42), pod("a", "Failed", code=42), "BackoffLimitExceeded"),
        (
            policy("Ignore", **DISRUPTED),
            pod("a", "Failed", conditions=[{"type": "DisruptionTarget", "status": "True"}]),
            "",
        ),
    ],
)
def test_pod_failure_policy_action_is_applied(
    spec: dict[str, Any], failed: Pod, reason: str
) -> None:
    result = actions(job(**spec), failed)
    if reason:
        assert last_condition(result)[1] == reason
    else:
        assert released(result) == ["a"]
        assert each(result, RecordEvent) == []


def test_pod_replacement_policy_decides_when_a_deleted_pod_is_replaced() -> None:
    terminating = pod("a", metadata={"deletionTimestamp": timestamp(-11)})
    assert len(each(actions(job(), terminating), Create)) == 1
    replaces_failed = job(podReplacementPolicy="Failed")
    result = actions(replaces_failed, terminating)
    assert each(result, Create) == []
    assert (status(result)["terminating"], "failed" in status(result)) == (1, False)


def test_replacement_pod_inherits_the_index_failure_count() -> None:
    spec = {"completionMode": "Indexed", "backoffLimitPerIndex": 3}
    failed = pod("a", "Failed", index=0, before=1, ended_s=-21)
    result = actions(job(**spec), failed)
    (create,) = each(result, Create)
    assert create.tree["metadata"]["annotations"][FAILURES] == "2"
    assert released(result) == []
    assert each(actions(job(**spec), pod("b", "Failed", index=0, before=1)), Create) == []


def test_pods_with_duplicate_or_invalid_indexes_are_deleted() -> None:
    owner = job(completionMode="Indexed", completions=2, parallelism=2)
    young = pod("young", index=0, metadata={"creationTimestamp": timestamp(-1)})
    old = pod("old", index=0, metadata={"creationTimestamp": timestamp(-9)})
    result = actions(owner, young, old, pod("outside", index=2))
    assert {act.obj.metadata.name for act in each(result, Delete)} == {"young", "outside"}
    assert set(released(result)) == {"young", "outside"}


def test_suspended_job_deletes_its_pods_and_clears_start_time() -> None:
    result = actions(job(suspend=True), pod("a"))
    assert last_condition(result) == ("Suspended", "JobSuspended")
    assert "startTime" not in status(result)
    assert released(result) == ["a"]
    assert [act.reason for act in each(result, RecordEvent)] == ["Suspended"]


def test_job_that_suspension_completes_gets_no_suspended_condition() -> None:
    queue = job(suspend=True, completions=None, parallelism=2, status={"succeeded": 1})
    result = actions(queue, pod("a"))
    assert status(result).keys() & {"conditions", "startTime"} == {"startTime"}
    assert [act.obj.metadata.name for act in each(result, Delete)] == released(result) == ["a"]
    assert last_condition(actions(queue)) == ("SuccessCriteriaMet", "CompletionsReached")


def test_orphans_are_adopted_with_the_finalizer() -> None:
    orphan = pod("a", metadata={"ownerReferences": [], "finalizers": []})
    assert actions(job(), orphan) == [Adopt(job(), orphan, TRACKING)]


@pytest.mark.parametrize(
    "found",
    [
        job(managedBy="example.com/kueue"),
        job(status={"conditions": [{"type": "Complete", "status": "True"}]}),
    ],
)
def test_externally_managed_and_finished_jobs_are_ignored(found: Job) -> None:
    assert actions(found, pod("a", "Succeeded")) == []


def test_orphaned_pods_lose_the_tracking_finalizer() -> None:
    orphaned = pod("a")
    done = job(status={"conditions": [{"type": "Complete", "status": "True"}]})
    assert list(orphan.reconcile(orphan.Observed(orphaned, job()))) == []
    for owner in (None, done):
        (patch,) = orphan.reconcile(orphan.Observed(orphaned, owner))
        assert patch == Patch(orphaned, {"metadata": {"finalizers": []}})


def test_finished_job_is_deleted_when_its_ttl_expires() -> None:
    terminated = {"type": "Failed", "status": "True", "lastTransitionTime": timestamp(-30)}
    later = job(ttlSecondsAfterFinished=31, status={"conditions": [terminated]})
    assert list(ttl.reconcile(ttl.Observed(later, NOW))) == [RecheckAt(NOW + timedelta(seconds=1))]
    expired = job(ttlSecondsAfterFinished=30, status={"conditions": [terminated]})
    delete = Delete(expired, propagation="Foreground", is_versioned=True)
    assert list(ttl.reconcile(ttl.Observed(expired, NOW))) == [delete]
    assert list(ttl.reconcile(ttl.Observed(job(ttlSecondsAfterFinished=0), NOW))) == []


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("", ()),
        ("0,1,3-5,7", ((0, 1), (3, 5), (7, 7))),
        ("1,x,9", ((1, 1), (9, 9))),
        ("8-12,20", ((8, 9),)),
    ],
)
def test_index_parsing_skips_malformed_and_out_of_range_parts(
    text: str, found: indexes.Ranges
) -> None:
    assert indexes.parse(text, 10) == found


def test_indexes_are_formatted_as_ranges() -> None:
    index_set = indexes.of([7, 0, 1, 3, 4, 5])
    assert indexes.format(index_set) == "0,1,3-5,7"
    assert [index for index in range(9) if indexes.has(index_set, index)] == [0, 1, 3, 4, 5, 7]
    assert (indexes.total(index_set), indexes.common(index_set, ((4, 7),))) == (6, 3)
    assert list(indexes.absent(index_set, 10)) == [2, 6, 8, 9]


def test_deleted_job_keeps_no_failed_pod_for_a_replacement() -> None:
    owner = job(completionMode="Indexed", backoffLimitPerIndex=3)
    deleted = msgspec.structs.replace(owner.metadata, deletion_timestamp=NOW)
    result = actions(msgspec.structs.replace(owner, metadata=deleted), pod("a", "Failed", index=0))
    assert status(result)["uncountedTerminatedPods"]["failed"] == ["a"]


def test_largest_deadline_and_grace_period_do_not_overflow() -> None:
    deleted = {"deletionTimestamp": timestamp(0), "deletionGracePeriodSeconds": 2**63 - 1}
    result = actions(job(activeDeadlineSeconds=2**63 - 1), pod("a", metadata=deleted))
    assert len(each(result, Create)) == 1
