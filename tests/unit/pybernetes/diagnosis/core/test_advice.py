"""Advice does no harm. `Scene` checks that for every finding of this directory's tests."""

import ast
import re
from pathlib import Path

import pytest

from pybernetes.diagnosis.core import steps
from pybernetes.diagnosis.core.findings import ERROR, Finding, Ref
from pybernetes.diagnosis.core.snapshot import LOOKUPS_MAX, Lookup
from tests.support.advice import checked
from tests.support.scenes import Scene, ago, brief, condition, crashing, waiting

CANNOT_RUN = {"state": waiting("RunContainerError", "not found")}
QUEUED = {"labels": {"kueue.x-k8s.io/queue-name": "team"}}
WORKLOAD = Ref("workloads.kueue.x-k8s.io", "Workload", "shop", "job-train")
CRD = Ref("customresourcedefinitions.apiextensions.k8s.io", "CustomResourceDefinition", "", "a.b.c")


def answer(scene, found):
    """Answer the recorded lookups of the resources or UIDs in `found`, as the CLI would."""
    scene.everything()
    for each in scene.snapshot.lookups:
        scene.snapshot.lookups[each] = found.get(each.owner_uid or each.ref.resource, {})


def owned_by(api_version, kind, name="main"):
    owner = {"apiVersion": api_version, "kind": kind, "name": name, "controller": True}
    return {"ownerReferences": [owner]}


def commands(findings):
    return [step.rpartition(": ")[2] for each in findings for step in each.steps]


@pytest.mark.core
def test_no_rule_builds_a_command_of_its_own():
    """So each command has a known target and harm, and passes through `managers.choose`."""
    own = re.compile(r"kubectl |(^|: )(pybernetes down|sudo|rm) ")
    for path in Path(steps.__file__).parent.glob("*.py"):
        if path.stem not in ("steps", "changes"):
            nodes = [*ast.walk(ast.parse(path.read_text()))]
            texts = [x.value for x in nodes if isinstance(x, ast.Constant)]
            assert [x for x in texts if isinstance(x, str) and own.search(x)] == [], path
            called = {ast.unparse(x.func).split(".")[-1] for x in nodes if isinstance(x, ast.Call)}
            assert not called & {"Step", "about"}, path
            assert "Finding" not in called or path.stem == "diagnose", path


@pytest.mark.parametrize(
    ("proposed", "complaint"),
    [
        (["Go: kubectl -n shop delete pod/web"], "harm is not named"),
        (["This deletes it: kubectl -n shop delete pod/web", "Wait."], "is not last"),
        (["Go: kubectl -n shop edit pod/driver"], "is not the cause"),
        (["Go: kubectl -n shop edit pod/web"], "Widget"),
    ],
)
def test_the_checker_notices_bad_advice(proposed, complaint):
    scene = Scene()
    driver = scene.pod("driver")
    chain = (Ref.of(driver), Ref.of(scene.pod("web", owner=driver)))
    with pytest.raises(AssertionError, match=complaint):
        checked(scene.snapshot, lambda _: [Finding(ERROR, "", "", chain, steps=tuple(proposed))])


def full_node(scene, **meta):
    size = {"cpu": "2", "memory": "4Gi"}
    status = {"allocatable": size, "capacity": size, "conditions": [condition("Ready", "True")]}
    scene.add("Node", "node-1", status=status, meta=meta)
    requests = {"resources": {"requests": {"cpu": "1500m", "memory": "3Gi"}}}
    scene.pod("done", container=requests, pod_status={"phase": "Succeeded"})
    return scene.pod("driver", container=requests)


def too_large(scene, owner=None, **requests):
    reasons = ", ".join(f"1 Insufficient {each}" for each in requests)
    refusal = condition("PodScheduled", "False", message=f"0/1 nodes are available: {reasons}.")
    scene.pending("executor", refusal, owner=owner, container={"resources": {"requests": requests}})
    [finding] = scene.everything()
    return finding


def test_an_executor_that_does_not_fit_leaves_its_driver_alone():
    scene = Scene()
    driver = full_node(scene)
    finding = too_large(scene, driver, cpu="1")
    assert finding.evidence[2:] == (
        'Node "node-1" has 500m left; its cpu is held by shop/driver (1500m).',
        'Pod "driver" manages Pod "executor".',
        'Pod "driver" has the conditions Ready=True.',
    )
    expected = ["pybernetes up --node-cpu 3", "kubectl -n shop describe pod/driver"]
    assert commands([finding]) == commands(scene.explain(driver)) == expected


@pytest.mark.parametrize(
    ("requests", "labels", "advice"),
    [
        ({"cpu": "3"}, {}, ": pybernetes up --node-cpu 5"),
        ({"cpu": "1", "memory": "1500Mi"}, {}, ": pybernetes up --node-cpu 3 --node-memory 5Gi"),
        ({"memory": "1Ti"}, {}, "Lower the pod's memory request, or raise --node-memory. This del"),
        ({"cpu": "1"}, {"pybernetes.io/simulated": "a"}, "Unless you add nodes"),
    ],
)
def test_the_advised_node_size_fits_the_pod(requests, labels, advice):
    scene = Scene()
    full_node(scene, labels=labels)
    assert advice in too_large(scene, **requests).next


def test_pods_that_were_not_read_may_hold_the_node():
    scene = Scene("Pod")
    full_node(scene)
    assert "which were not read" in too_large(scene, cpu="1").evidence[-1]


@pytest.mark.parametrize(
    ("api_version", "kind", "command"),
    [
        ("example.com/v1", "Database", "kubectl -n shop describe database.example.com/main"),
        ("example.com/v1", "--server=a", "kubectl -n shop describe pod/db"),
        ("v1", "Node", "kubectl describe node/main"),
    ],
)
def test_the_step_for_a_managed_pod_leads_to_its_owner(api_version, kind, command):
    scene = Scene()
    scene.pod("db", CANNOT_RUN, meta=owned_by(api_version, kind))
    assert commands(scene.everything()) == [command]


def test_the_operator_is_also_named_if_the_step_only_reads():
    scene = Scene()
    owner = scene.workload("StatefulSet", "db", {"replicas": 1}, meta=owned_by("a.io/v1", "Db"))
    scene.pod("db-0", crashing(), owner=owner)
    assert 'Db "main" manages StatefulSet "db".' in scene.everything()[0].evidence


@pytest.mark.parametrize(
    ("manager", "fields", "verb"),
    [
        ("kustomize-controller", {"f:template": {"f:spec": {"f:containers": {}}}}, "describe"),
        ("manager", {"f:template": {"f:spec": {"f:containers": {}}}}, "describe"),
        ("helm", {"f:template": {"f:spec": {"f:containers": {}}}}, "edit"),
        ("kube-controller-manager", {"f:template": {"f:spec": {"f:containers": {}}}}, "edit"),
        ("keda", {"f:replicas": {}}, "edit"),
    ],
)
def test_a_field_manager_counts_if_it_is_a_controller_and_owns_the_field(manager, fields, verb):
    scene = Scene()
    meta = {"managedFields": [{"manager": manager, "fieldsV1": {"f:spec": fields}}]}
    scene.pod("web", CANNOT_RUN, owner=scene.workload("DaemonSet", "web", {}, meta=meta))
    assert commands(scene.everything()) == [f"kubectl -n shop {verb} daemonset/web"]


@pytest.mark.parametrize(
    ("minimum", "meta", "command"),
    [
        (1, {}, "scale deployment/web --replicas=1"),
        (0, {}, "describe horizontalpodautoscaler/web"),
        (1, owned_by("keda.sh/v1alpha1", "ScaledObject"), "describe scaledobject.keda.sh/main"),
    ],
)
def test_a_workload_is_not_scaled_up_against_its_autoscaler(minimum, meta, command):
    scene = Scene()
    scene.deployment("web", 0)
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    spec = {"scaleTargetRef": target, "minReplicas": minimum}
    scene.add("HorizontalPodAutoscaler", "web", spec=spec, meta=meta)
    assert commands(scene.explain(scene.service("web"))) == [f"kubectl -n shop {command}"]


@pytest.mark.parametrize(
    ("meta", "admitted", "command"),
    [
        ({}, None, "patch job/train"),
        ({}, "True", "patch job/train"),
        ({}, "False", "describe workloads.kueue.x-k8s.io/job-train"),
        (QUEUED, None, "describe localqueues.kueue.x-k8s.io/team"),
    ],
)
def test_a_job_is_not_resumed_against_its_queue(meta, admitted, command):
    scene = Scene()
    cron_job = scene.add("CronJob", "train")
    job = scene.workload("Job", "train", {}, {"suspend": True}, meta=meta, owner=cron_job)
    scene.explain(job)
    workload = {"status": {"conditions": [condition("QuotaReserved", admitted, "Pending", "full")]}}
    found = {WORKLOAD: workload} if admitted else {}
    answer(scene, {job.metadata.uid: found})
    scene.snapshot.lookups[Lookup(WORKLOAD)] = found
    [finding] = scene.explain(job)
    assert f"kubectl -n shop {command}" in finding.next
    assert ("QuotaReserved=False (Pending: full)" in str(finding)) == (admitted == "False")


def test_a_scheduling_gate_is_not_removed_against_the_queue_of_the_pods_workload():
    scene = Scene()
    owner = scene.workload("StatefulSet", "db", {"replicas": 1}, meta=QUEUED)
    scene.pending("db-0", spec={"schedulingGates": [{"name": "a.io/b"}]}, owner=owner)
    assert commands(scene.everything()) == [
        "kubectl -n shop describe localqueues.kueue.x-k8s.io/team"
    ]


def deleted(*finalizers):
    return {"metadata": {"deletionTimestamp": ago(600), "finalizers": finalizers}}


def test_a_terminating_crd_names_its_objects_and_keeps_its_own_finalizer():
    scene = Scene()
    crd = deleted("customresourcecleanup.apiextensions.k8s.io")
    objects = {Ref(CRD.name, "A", "shop", name): deleted("b.c/operator") for name in "yx"}
    answer(scene, {CRD.resource: {CRD: crd}})
    assert commands(scene.everything()) == [f"kubectl describe {CRD.resource}/a.b.c"]
    answer(scene, {CRD.resource: {CRD: crd}, CRD.name: objects})
    [finding] = scene.everything()
    assert [finding] == scene.explain_other(CRD, crd)
    assert brief([finding]) == ["warning StuckFinalizer CustomResourceDefinition/a.b.c A/x"]
    assert finding.evidence[0].endswith("until these are gone: A shop/x, A shop/y.")
    assert "kubectl -n shop patch a.b.c/x" in finding.steps[-1]


def test_a_terminating_namespace_names_its_objects_of_other_kinds():
    scene = Scene()
    message = "Some resources are remaining: configmaps. has 1 resource instances"
    status = {"conditions": [condition("NamespaceContentRemaining", "True", message=message)]}
    spec = {"finalizers": ["kubernetes"]}
    meta = deleted()["metadata"]
    scene.add("Namespace", "shop", meta=meta, spec=spec, status=status)
    answer(scene, {"configmaps": {Ref("configmaps", "ConfigMap", "shop", "x"): deleted("a.io/b")}})
    assert brief(scene.everything()) == ["warning StuckFinalizer Namespace/shop ConfigMap/x"]


@pytest.mark.parametrize(("detail", "count"), [("", 0), ("; transient error: webhook is down", 1)])
def test_a_migration_is_reported_while_it_retries(detail, count):
    scene = Scene()
    ref = Ref("storageversionmigrations.storagemigration.k8s.io", "Migration", "", "all")
    running = condition("Running", "True", message=f"The migration is running{detail}")
    answer(scene, {ref.resource: {ref: {"status": {"conditions": [running]}}}})
    assert brief(scene.everything()) == ["warning MigrationStuck Migration/all"] * count


def test_a_device_taint_rule_is_named_for_a_claim_that_cannot_be_allocated():
    scene = Scene()
    message = "0/1 nodes are available: 1 cannot allocate all claims."
    scene.pending("train", condition("PodScheduled", "False", message=message))
    ref = Ref("devicetaintrules.resource.k8s.io", "DeviceTaintRule", "", "repair")
    spec = {"deviceSelector": {"driver": "gpu"}, "taint": {"key": "bad", "effect": "NoSchedule"}}
    answer(scene, {ref.resource: {ref: {"spec": spec}}})
    assert scene.everything()[0].evidence[-1] == (
        'DeviceTaintRule "repair" withholds the devices of driver gpu from claims that do not'
        " tolerate bad."
    )


def test_a_startup_probe_may_need_more_time():
    scene = Scene()
    probe = {"tcpSocket": {"port": 80}, "periodSeconds": 5, "failureThreshold": 3}
    pod = scene.pod("web", crashing(137, lasted=20), container={"startupProbe": probe})
    scene.event(pod, "Unhealthy", "Startup probe failed: refused")
    assert "more time to start than 10 s, raise failureThreshold" in scene.everything()[0].next


def test_a_snapshot_whose_lookups_are_never_read_does_not_grow():
    scene = Scene()
    for number in range(2 * LOOKUPS_MAX):
        scene.pod(f"db-{number}", crashing(), meta=owned_by("a.io/v1", "Db", str(number)))
    assert all("manages" in each.evidence[-1] for each in scene.everything())
    assert len(scene.snapshot.lookups) == LOOKUPS_MAX


def test_a_paused_deployment_is_resumed_after_the_edit():
    scene = Scene()
    deployment = scene.workload("Deployment", "web", {}, {"paused": True})
    scene.pod("web", CANNOT_RUN, owner=scene.workload("ReplicaSet", "web-1", {}, owner=deployment))
    assert scene.everything()[0].next.endswith("&& kubectl -n shop rollout resume deployment/web")


def test_a_stateful_set_is_recreated_without_its_pods():
    scene = Scene()
    owner = scene.workload("StatefulSet", "db", {})
    scene.event(owner, "FailedCreate", "Create Claim data-db-0 failed")
    [finding] = scene.everything()
    assert "its pods keep running" in finding.next
    assert "--cascade=orphan" in finding.next


def test_an_api_service_is_deleted_only_as_a_last_resort():
    scene = Scene()
    status = {"conditions": [condition("NamespaceDeletionDiscoveryFailure", "True")]}
    scene.add("Namespace", "shop", meta=deleted()["metadata"], status=status)
    assert [each.split()[0] for each in scene.everything()[0].steps] == ["Repair", "If"]
