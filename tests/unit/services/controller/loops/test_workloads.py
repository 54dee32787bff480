"""The controllers of Deployments, ReplicaSets, StatefulSets, DaemonSets, Jobs and CronJobs."""

import pytest

from pybernetes.api.apps_v1 import (
    ControllerRevision,
    DaemonSet,
    Deployment,
    ReplicaSet,
    StatefulSet,
)
from pybernetes.api.batch_v1 import CronJob, Job
from pybernetes.api.core_v1 import (
    Namespace,
    Node,
    PersistentVolumeClaim,
    Pod,
    ReplicationController,
)
from pybernetes.contracts import auto_rollback
from pybernetes.machinery import errors
from tests.support.simulated_cluster.manifests import TEMPLATE, WEB, claim, pod, ready, workload

FORCE = {"gracePeriodSeconds": 0}
RELEASE = {"template": {"spec": {"containers": [{"name": "main", "image": "new"}]}}}
JOB = workload(template=TEMPLATE | {"spec": TEMPLATE["spec"] | {"restartPolicy": "Never"}})


def set_status(cluster, **status):
    for name in cluster.names(Pod):
        cluster.edit(Pod, name, status=status)


def images(cluster):
    return [each.spec.containers[0].image for each in cluster.all(Pod)]


@pytest.mark.parametrize(
    ("kind", "selector"), [(ReplicaSet, {"matchLabels": WEB}), (ReplicationController, WEB)]
)
def test_replicas_are_adopted_replaced_and_scaled_down(start, kind, selector):
    cluster = start(kind.resource.kind.lower())
    cluster.put(Pod, "orphan", **pod(""))
    cluster.put(kind, "web", **workload(replicas=2, selector=selector))
    assert [x.metadata.owner_references[0].name for x in cluster.all(Pod)] == ["web"] * 2
    cluster.delete(Pod, "orphan")
    assert len(cluster.names(Pod)) == 2
    cluster.edit(kind, "web", spec={"replicas": 1})
    assert len(cluster.names(Pod)) == 1
    cluster.delete(Pod, *cluster.names(Pod))
    cluster.delete(kind, "web")


@pytest.mark.sampled
@pytest.mark.parametrize("error", [errors.Unavailable, errors.Timeout, errors.Internal])
@pytest.mark.parametrize(("kind", "manifest"), [(Job, JOB), (ReplicaSet, workload())])
def test_a_pod_is_created_once_although_the_response_is_lost(start, kind, manifest, error):
    cluster = start(kind.resource.kind.lower())
    cluster.delay(Pod, 5)
    cluster.api.lost_responses["pods"] = error("connection reset")
    cluster.put(kind, "web", **manifest)
    cluster.wait(30)
    assert cluster.api.objects.calls.count(("Create", "pods", "")) == 1
    assert len(cluster.names(Pod)) == 1


def test_a_create_that_was_not_stored_is_repeated_without_a_pod_event(start):
    cluster = start("replicaset")
    cluster.wait()
    cluster.api.objects.fail("Create", errors.Unavailable("connection refused"))
    cluster.put(ReplicaSet, "web", **workload())
    cluster.wait(3)
    assert len(cluster.names(Pod)) == 1


def test_recreate_starts_the_new_pod_when_the_old_one_has_terminated(start):
    cluster = start("deployment", "replicaset")
    cluster.put(Deployment, "web", **workload(strategy={"type": "Recreate"}))
    (old,) = cluster.names(Pod)
    cluster.edit(Pod, old, **pod())
    cluster.edit(Deployment, "web", spec=RELEASE)
    assert images(cluster) == ["app"]
    cluster.edit(Pod, old, status={"phase": "Succeeded"})
    assert sorted(images(cluster)) == ["app", "new"]
    cluster.delete(Deployment, "web")


def test_a_namespace_turns_automatic_rollback_on_and_off(start):
    cluster = start("deployment", "replicaset")
    cluster.put(Deployment, "web", **workload())
    set_status(cluster, **ready(phase="Running"))
    for value in ("true", "false"):
        cluster.put(Namespace, "default", annotations={auto_rollback.ENABLED: value})
        annotations = cluster.get(Deployment, "web").metadata.annotations
        assert (auto_rollback.STATE in annotations) is (value == "true")
    cluster.delete(Namespace, "default")


def test_a_statefulset_waits_for_its_pod_name_and_for_its_deleted_claim(start):
    cluster = start("statefulset")
    cluster.put(Pod, "web-0", **pod() | {"labels": {}})
    cluster.put(PersistentVolumeClaim, "my-data-web-1", finalizers=["example.com/held"], **claim())
    cluster.delete(PersistentVolumeClaim, "my-data-web-1")
    templates = [{"metadata": {"name": "my-data"}, **claim()}]
    cluster.put(StatefulSet, "web", **workload(replicas=2, volumeClaimTemplates=templates))
    assert cluster.get(Pod, "web-0").metadata.owner_references == ()
    cluster.delete(Pod, "web-0", **FORCE)
    set_status(cluster, **ready(phase="Running"))
    assert cluster.names(Pod) == ["web-0"]
    assert set(cluster.events("FailedCreate")) == {
        "Create Pod web-1 in StatefulSet web failed error: pvc my-data-web-1 is being deleted"
    }
    cluster.edit(PersistentVolumeClaim, "my-data-web-1", finalizers=None)
    assert cluster.names(Pod) == ["web-0", "web-1"]


def test_a_statefulset_reports_and_retries_a_refused_change_of_a_claims_owner(start):
    cluster = start("statefulset")
    spec = {
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, **claim()}],
        "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete", "whenScaled": "Retain"},
    }
    cluster.put(StatefulSet, "web", **workload(replicas=1, **spec))
    cluster.wait()
    cluster.api.objects.fail("Patch", errors.Forbidden("no"))
    cluster.edit(PersistentVolumeClaim, "data-web-0", ownerReferences=None)
    assert cluster.events("FailedUpdate") == [
        "Update Pod web-0 in StatefulSet web failed error: "
        "could not update claim data-web-0 for delete policy ownerRefs: no"
    ]
    (owner,) = cluster.get(PersistentVolumeClaim, "data-web-0").metadata.owner_references
    assert owner.name == "web"


@pytest.mark.core
@pytest.mark.parametrize("kind", [StatefulSet, DaemonSet])
def test_a_revision_is_recreated_and_adopted_again(start, kind):
    cluster = start("statefulset", "daemonset")
    cluster.put(kind, "web", **workload())
    cluster.delete(ControllerRevision, *cluster.names(ControllerRevision))
    (name,) = cluster.names(ControllerRevision)
    cluster.edit(ControllerRevision, name, ownerReferences=None)
    assert cluster.get(ControllerRevision, name).metadata.owner_references[0].name == "web"
    cluster.delete(kind, "web")
    cluster.delete(ControllerRevision, name)


def test_a_daemonset_follows_the_nodes_and_replaces_a_failed_pod(start):
    cluster = start("daemonset")
    cluster.put(DaemonSet, "web", **workload())
    for change, count in (
        (lambda: None, 0),
        (lambda: cluster.put(Node, "a"), 1),
        (lambda: cluster.edit(Node, "a", status=ready()), 1),
        (lambda: cluster.edit(Node, "a", labels=WEB), 1),
        (lambda: set_status(cluster, phase="Failed"), 1),
        (
            lambda: cluster.edit(Node, "a", spec={"taints": [{"key": "x", "effect": "NoExecute"}]}),
            0,
        ),
        (lambda: cluster.edit(Node, "a", spec={"taints": None}), 1),
        (lambda: cluster.delete(Node, "a"), 0),
    ):
        change()
        assert cluster.get(DaemonSet, "web").status.desired_number_scheduled == count
        assert [each.status.phase for each in cluster.all(Pod)].count("Failed") == 0


def test_a_job_backs_off_across_a_restart_and_is_deleted_after_its_ttl(start):
    cluster = start("job", "ttl-after-finished")
    cluster.put(Job, "once", spec=JOB["spec"] | {"ttlSecondsAfterFinished": 60})
    set_status(cluster, phase="Failed")
    cluster.restart()
    assert len(cluster.names(Pod)) == 1
    cluster.wait(10)
    cluster.edit(Pod, cluster.names(Pod)[1], status={"phase": "Succeeded"})
    status = cluster.get(Job, "once").status
    assert (status.failed, status.succeeded) == (1, 1)
    cluster.wait(60)
    cluster.edit(Job, "once", finalizers=None)
    assert cluster.names(Job) == []


@pytest.mark.parametrize("is_orphaned", [False, True])
def test_the_pods_of_a_deleted_job_lose_their_finalizer(start, is_orphaned):
    cluster = start("job")
    cluster.put(Job, "once", **JOB)
    (name,) = cluster.names(Pod)
    assert cluster.get(Pod, name).metadata.finalizers
    cluster.delete(Job, "once")
    if is_orphaned:
        cluster.edit(Pod, name, ownerReferences=None)
    assert cluster.get(Pod, name).metadata.finalizers == ()


def test_a_pod_keeps_its_finalizer_while_its_job_is_not_cached_yet(start):
    cluster = start("job")
    cluster.delay(Job, 3)
    owner = cluster.put(Job, "once", **JOB)
    cluster.put(Pod, "web", owner=owner, finalizers=["batch.kubernetes.io/job-tracking"], **pod())
    assert cluster.get(Pod, "web").metadata.finalizers
    cluster.wait(10)


def test_a_cronjob_does_not_catch_up_on_a_schedule_that_it_did_not_have(start):
    cluster = start("cronjob")
    cluster.put(Job, "other", **JOB)
    cluster.put(CronJob, "tick", spec={"schedule": "0 12 * * *", "jobTemplate": JOB})
    cluster.wait(90)
    cluster.edit(CronJob, "tick", spec={"schedule": "* * * * *"})
    assert cluster.names(Job) == ["other"]
    cluster.wait(30)
    (active,) = cluster.get(CronJob, "tick").status.active
    cluster.delete(Job, active.name)
    assert cluster.get(CronJob, "tick").status.active == ()
    cluster.delete(CronJob, "tick")


def test_a_cronjob_keeps_its_schedule_while_an_old_job_cannot_be_deleted(start):
    cluster = start("cronjob")
    spec = {"schedule": "* * * * *", "jobTemplate": JOB, "failedJobsHistoryLimit": 0}
    cluster.put(CronJob, "tick", spec=spec)
    cluster.wait(61)
    (old,) = cluster.names(Job)
    cluster.api.refused.add(old)
    cluster.edit(Job, old, status={"conditions": [{"type": "Failed", "status": "True"}]})
    cluster.wait(120)
    assert len(cluster.names(Job)) == 3
    cluster.api.refused.clear()
    cluster.wait(120)
    assert old not in cluster.names(Job)


def test_a_paused_deployment_is_scaled_but_not_rolled_out(start):
    def progress():
        conditions = cluster.get(Deployment, "web").status.conditions
        return next(each.reason for each in conditions if each.type == "Progressing")

    cluster = start("deployment", "replicaset")
    cluster.put(Deployment, "web", **workload(replicas=2))
    set_status(cluster, **ready(phase="Running"))
    cluster.edit(Deployment, "web", spec=RELEASE)
    cluster.wait()
    cluster.edit(Deployment, "web", spec={"paused": True})
    assert (progress(), images(cluster).count("new")) == ("DeploymentPaused", 1)
    cluster.edit(Deployment, "web", spec={"replicas": 0})
    assert images(cluster) == []
    cluster.edit(Deployment, "web", spec={"paused": False})
    assert progress() == "NewReplicaSetAvailable"


@pytest.mark.parametrize("is_ready", [False, True])
def test_a_surging_daemonset_removes_the_old_pod_when_the_new_one_is_ready(start, is_ready):
    cluster = start("daemonset")
    cluster.put(Node, "a")
    surge = {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}
    cluster.put(DaemonSet, "web", **workload(updateStrategy=surge))
    set_status(cluster, **ready(is_ready, phase="Running"))
    cluster.edit(DaemonSet, "web", spec=RELEASE)
    assert "new" in images(cluster)
    set_status(cluster, **ready(phase="Running"))
    assert images(cluster) == ["new"]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("rule", "needed"),
    [({"succeededCount": 2}, 2), ({"succeededIndexes": "0"}, 1), ({"succeededIndexes": "9"}, 3)],
)
def test_an_indexed_job_succeeds_by_its_success_policy(start, rule, needed):
    cluster = start("job")
    spec = {"completionMode": "Indexed", "completions": 3, "successPolicy": {"rules": [rule]}}
    cluster.put(Job, "once", spec=JOB["spec"] | spec)
    for index in range(needed):
        assert cluster.get(Job, "once").status.conditions == ()
        cluster.edit(Pod, cluster.names(Pod)[index], status={"phase": "Succeeded"})
    assert cluster.get(Job, "once").status.conditions[-1].type == "Complete"


def test_a_pod_failure_policy_ignores_other_containers_and_conditions(start):
    cluster = start("job")
    codes = {"containerName": "side", "operator": "In", "values": [1]}
    rules = [{"onExitCodes": codes}, {"onPodConditions": [{"type": "DisruptionTarget"}]}]
    policy = {"podFailurePolicy": {"rules": [each | {"action": "FailJob"} for each in rules]}}
    cluster.put(Job, "once", spec=JOB["spec"] | policy)
    exited = [{"name": "main", "state": {"terminated": {"exitCode": 1}}}]
    set_status(cluster, **ready(False, phase="Failed", containerStatuses=exited))
    status = cluster.get(Job, "once").status
    assert (status.failed, status.conditions) == (1, ())


@pytest.mark.parametrize("schedule", ["@every 1m", "TZ=Asia/Tokyo 1 9 * * *"])
def test_a_cronjob_starts_at_an_interval_or_in_the_zone_of_its_schedule(start, schedule):
    cluster = start("cronjob")
    cluster.put(CronJob, "tick", spec={"schedule": schedule, "jobTemplate": JOB})
    for seconds, count in ((59, 0), (2, 1)):
        cluster.wait(seconds)
        assert len(cluster.names(Job)) == count


@pytest.mark.parametrize(("strategy", "new"), [("RollingUpdate", 2), ("Recreate", 1)])
def test_scaling_in_the_middle_of_a_rollout_is_shared_only_by_a_rolling_update(
    start, strategy, new
):
    cluster = start("deployment")
    cluster.put(Deployment, "web", **workload(replicas=4))
    cluster.edit(
        ReplicaSet, *cluster.names(ReplicaSet), status={"replicas": 4, "availableReplicas": 4}
    )
    cluster.edit(
        Deployment, "web", spec=RELEASE | {"strategy": {"rollingUpdate": {"maxUnavailable": 0}}}
    )
    cluster.wait()
    change = {"replicas": 8, "paused": True, "minReadySeconds": 5, "strategy": {"type": strategy}}
    cluster.edit(Deployment, "web", spec=change)
    assert min(each.spec.replicas for each in cluster.all(ReplicaSet)) == new


def test_a_job_adopts_and_releases_pods_with_its_finalizer(start):
    cluster = start("job")
    cluster.put(Pod, "stray", **pod())
    cluster.put(Job, "once", **JOB)
    assert cluster.get(Pod, "stray").metadata.finalizers
    cluster.edit(Pod, "stray", labels=None)
    released = cluster.get(Pod, "stray").metadata
    assert (released.finalizers, released.owner_references) == ((), ())
