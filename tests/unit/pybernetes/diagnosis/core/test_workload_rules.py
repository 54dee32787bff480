"""Pods rejected by admission, stuck rollouts, Jobs, HPAs and the controllers' errors."""

from datetime import timedelta

import pytest

from pybernetes.diagnosis.core.snapshot import SyncError
from tests.support.scenes import (
    NOW,
    Scene,
    ago,
    brief,
    condition,
    crashing,
    exited,
    running,
    waiting,
)

QUOTA = 'pods "web-1-x" is forbidden: exceeded quota: budget, requested: pods=1, used: pods=2'
UNREACHABLE = 'Internal error occurred: failed calling webhook "a.io": connection refused'
STUCK = condition("Progressing", "False", "ProgressDeadlineExceeded", "timed out")
FAILED = condition("Failed", "True", "BackoffLimitExceeded", "Job has reached the limit", age=600)


def replica_failure(message, age=3600):
    return condition("ReplicaFailure", "True", "FailedCreate", message, age)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("message", "reason", "root"),
    [
        (QUOTA, "QuotaExceeded", " ResourceQuota/budget"),
        (
            "failed quota: budget: must specify cpu",
            "QuotaRequiresResources",
            " ResourceQuota/budget",
        ),
        ('admission webhook "a.io" denied the request: exceeded quota: x', "WebhookDenied", ""),
        (UNREACHABLE, "WebhookUnreachable", ""),
        (
            "ValidatingAdmissionPolicy 'p' with binding 'b' denied request",
            "PolicyDenied",
            " ValidatingAdmissionPolicy/p",
        ),
        ('violates PodSecurity "restricted:latest": x', "PodSecurityDenied", ""),
        (
            "error looking up service account shop/a: not found",
            "ServiceAccountNotFound",
            " ServiceAccount/a",
        ),
        (
            "no PriorityClass with name high was found",
            "PriorityClassNotFound",
            " PriorityClass/high",
        ),
        ("maximum cpu usage per Container is 1, but limit is 2", "LimitRangeDenied", ""),
        ("something else", "FailedCreate", ""),
    ],
)
def test_a_rejected_pod_is_traced_to_its_admission_cause(message, reason, root):
    scene = Scene()
    deployment, _ = scene.deployment("web", 1, 0, replica_failure(message), STUCK)
    expected = [f"error {reason} Deployment/web ReplicaSet/web-1{root}"]
    assert brief(scene.everything()) == brief(scene.explain(deployment)) == expected


def test_a_newer_event_replaces_the_message_of_the_condition():
    scene = Scene()
    _, owner = scene.deployment("web", 1, 0, replica_failure(QUOTA))
    scene.event(owner, "FailedCreate", f"Error creating: {UNREACHABLE}")
    assert [item.evidence for item in scene.everything()] == [(UNREACHABLE,)]


def test_a_create_that_an_outage_interrupted_does_not_hide_the_refusal():
    scene = Scene()
    _, owner = scene.deployment("web", 1, 0, replica_failure(QUOTA))
    scene.event(owner, "FailedCreate", "Error creating: Socket closed")
    assert [item.evidence for item in scene.everything()] == [(QUOTA,)]


def test_an_unreachable_webhook_is_one_finding_for_all_workloads():
    scene = Scene()
    for name in "ab":
        scene.deployment(name, 1, 0, replica_failure(UNREACHABLE))
    [finding] = scene.everything()
    assert (finding.count, finding.evidence[-1]) == (2, "It also affects Deployment shop/b.")


@pytest.mark.parametrize(
    ("kind", "lacking", "complete"),
    [
        ("StatefulSet", {}, {"replicas": 1}),
        ("DaemonSet", {"desiredNumberScheduled": 1}, {}),
        ("Job", {}, {"active": 1}),
        ("CronJob", {}, {"lastScheduleTime": ago(0)}),
    ],
)
def test_a_failed_create_event_counts_only_while_pods_are_missing(kind, lacking, complete):
    scene = Scene()
    scene.event(scene.workload(kind, "web", lacking), "FailedCreate", QUOTA)
    assert brief(scene.everything()) == [f"error QuotaExceeded {kind}/web ResourceQuota/budget"]
    scene.workload(kind, "web", complete)
    assert scene.everything() == []


def test_failed_create_event_is_superseded_by_a_newer_pod():
    scene = Scene()
    owner = scene.workload(
        "StatefulSet", "db", {"replicas": 1, "readyReplicas": 1}, {"replicas": 2}
    )
    scene.event(owner, "FailedCreate", QUOTA, last=30)
    scene.pod("db-0", owner=owner, age=20)
    assert scene.everything() == []


def test_a_rollback_does_not_affect_the_service_in_front():
    scene = Scene()
    _, owner = scene.deployment("web", 1, 1, condition("RolledBack", "True", "OOMKilled"))
    scene.pod("web-1-a", owner=owner)
    scene.service("web")
    [finding] = scene.everything()
    assert (brief([finding]), finding.also_affects) == (["warning RolledBack Deployment/web"], ())


def test_a_stuck_rollout_is_reported_only_without_a_deeper_cause():
    scene = Scene()
    _, owner = scene.deployment("web", 1, 0, STUCK)
    assert brief(scene.everything()) == ["error ProgressDeadlineExceeded Deployment/web"]
    scene.pod("web-a", crashing(), owner=owner)
    assert [each.reason for each in scene.everything()] == ["CrashLoopBackOff"]


def test_a_normal_start_is_not_reported_but_explain_shows_its_progress():
    scene = Scene()
    deployment, owner = scene.deployment("web", 2)
    assert [item.summary for item in scene.explain(deployment)] == [
        'ReplicaSet "web-1" is waiting for its pods.'
    ]
    for name in ("web-a", "web-b"):
        scene.pod(name, {"state": waiting("ContainerCreating")}, owner=owner, age=30)
    assert scene.everything() == []
    assert [(item.reason, item.summary, item.count) for item in scene.explain(deployment)] == [
        ("Waiting", 'Container "main" is being created.', 2)
    ]


@pytest.mark.parametrize("replicas", [0, 1])
def test_a_scaled_down_deployment_is_healthy_while_old_pods_terminate(replicas):
    scene = Scene()
    deployment, owner = scene.deployment("web", replicas, replicas)
    scene.pod("web-old", crashing(), owner=owner, meta={"deletionTimestamp": ago(-20)})
    assert scene.everything() == scene.explain(deployment) == []


@pytest.mark.parametrize(
    ("revision", "start"), [("new", "Look for the error"), ("old", "Delete the pod")]
)
def test_stateful_set_pod_stuck_on_an_old_revision_must_be_deleted(revision, start):
    scene = Scene()
    owner = scene.workload("StatefulSet", "db", {"replicas": 1, "updateRevision": "new"})
    scene.pod(
        "db-0", crashing(), owner=owner, meta={"labels": {"controller-revision-hash": revision}}
    )
    assert [each.next[: len(start)] for each in scene.everything()] == [start]


def failed_pod(scene, name, job, age=3600):
    return scene.pod(name, {"state": exited(4)}, pod_status={"phase": "Failed"}, owner=job, age=age)


def test_a_failed_job_is_explained_by_its_last_pod():
    scene = Scene()
    job = scene.workload("Job", "sync", {"failed": 2, "conditions": [FAILED]})
    assert brief(scene.everything()) == ["error JobFailed Job/sync"]
    failed_pod(scene, "sync-a", job)
    failed_pod(scene, "sync-b", job, age=900)
    [finding] = scene.everything()
    assert finding.summary == 'Job "sync" has failed: container "main" exited with code 4.'
    assert finding.wants_log.pod == "sync-b"


def test_a_retrying_job_is_a_warning_until_it_recovers():
    scene = Scene()
    job = scene.workload("Job", "sync", {"failed": 1, "active": 1})
    failed_pod(scene, "sync-a", job)
    scene.pod("sync-b", owner=job, age=5)
    assert brief(scene.everything()) == ["warning ContainerFailed Job/sync Pod/sync-a"]
    assert scene.everything(later=30) == []
    job = scene.workload(
        "Job", "sync", {"failed": 1, "conditions": [condition("Complete", "True")]}
    )
    assert scene.everything() == scene.explain(job) == []


def test_a_failed_job_of_a_cron_job_is_ignored_once_a_later_one_completes():
    scene = Scene()
    cron = scene.add("CronJob", "sync")
    job = scene.workload("Job", "sync-1", {"conditions": [FAILED]}, owner=cron)
    assert brief(scene.explain(cron)) == ["error JobFailed CronJob/sync Job/sync-1"]
    scene.workload(
        "Job", "sync-2", {"conditions": [condition("Complete", "True")]}, owner=cron, age=9
    )
    assert scene.everything() == scene.explain(cron) == []
    assert brief(scene.explain(job)) == ["error JobFailed Job/sync-1"]


def hpa(scene, *conditions):
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    metric = {"resource": {"name": "cpu", "target": {"averageUtilization": 50}}}
    spec = {"scaleTargetRef": target, "metrics": [metric]}
    return scene.add("HorizontalPodAutoscaler", "web", spec=spec, status={"conditions": conditions})


@pytest.mark.parametrize(("unreadable", "count"), [((), 1), (("Deployment",), 0)])
def test_an_hpa_target_is_reported_missing_only_if_its_kind_is_readable(unreadable, count):
    scene = Scene(*unreadable)
    hpa(scene)
    expected = ["error ScaleTargetNotFound HorizontalPodAutoscaler/web Deployment/web"]
    assert brief(scene.everything()) == expected * count


def test_an_hpa_needs_requests_in_the_pods_and_not_only_in_the_template():
    scene = Scene()
    _, owner = scene.deployment("web", 1, 1)
    hpa(scene)
    scene.pod("web-a", owner=owner)
    assert [each.next for each in scene.everything()] == [
        "Give the container a cpu request; the amount is an example. This replaces the Deployment's"
        " pods: kubectl -n shop set resources deployment/web -c main --requests=cpu=100m"
    ]
    scene.pod("web-a", owner=owner, container={"resources": {"requests": {"cpu": "1"}}})
    assert scene.everything() == []


def test_an_hpa_without_metrics_is_a_symptom_if_its_pods_fail():
    scene = Scene()
    _, owner = scene.deployment("web")
    hpa(scene, condition("ScalingActive", "False", "ScalingDisabled"))
    assert scene.everything() == []
    findings = hpa(scene, condition("ScalingActive", "False", "FailedGetResourceMetric", age=20))
    assert scene.everything() == []
    assert [each.reason for each in scene.everything(later=60)] == ["FailedGetResourceMetric"]
    scene.pod("web-a", crashing(), owner=owner, container={"resources": {"requests": {"cpu": "1"}}})
    assert [each.reason for each in scene.everything(later=60)] == ["CrashLoopBackOff"]
    assert [each.reason for each in scene.explain(findings)] == ["CrashLoopBackOff"]


def test_recent_sync_error_is_reported_only_without_another_cause():
    scene = Scene()
    scene.deployment("web", 1, 1)
    scene.snapshot.sync_errors = [
        SyncError("replicaset", "shop/web-1", "KeyError()", NOW),
        SyncError("deployment", "shop/web", "old", NOW - timedelta(hours=1)),
        SyncError("deployment", "other/unseen", "secret", NOW),
    ]
    assert brief(scene.everything()) == ["warning SyncError Deployment/web ReplicaSet/web-1"]
    scene.deployment("web", 1, 0, replica_failure(QUOTA, age=1))
    assert scene.everything() == []


@pytest.mark.parametrize(
    ("finished", "age", "is_reported"),
    [("main", 40, True), ("main", 5, False), ("other", 40, False)],
)
def test_a_sidecar_that_keeps_a_job_running_is_reported(finished, age, is_reported):
    scene = Scene()
    names = ("main", "other")
    job = scene.workload("Job", "report-1", {"active": 1}, owner=scene.add("CronJob", "report"))
    states = dict.fromkeys(names, running()) | {finished: exited(0, "Completed", age=age)}
    statuses = [{"name": name, "state": state} for name, state in states.items()]
    spec = {"restartPolicy": "Never", "containers": [{"name": each} for each in names]}
    scene.pod(
        "report-1-a",
        {"ready": False},
        spec=spec,
        pod_status={"containerStatuses": statuses},
        owner=job,
    )
    expected = "warning SidecarKeepsJobRunning CronJob/report Job/report-1 Pod/report-1-a"
    assert brief(scene.everything()) == [expected] * is_reported
