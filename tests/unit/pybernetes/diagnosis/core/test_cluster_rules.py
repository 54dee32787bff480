"""PVCs, nodes, deletion, objects of other kinds, and how findings are ordered and shown."""

import json
import shlex
from dataclasses import replace

import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.contracts.local_volumes import PROVISIONER
from pybernetes.diagnosis.core import findings
from pybernetes.diagnosis.core.findings import Ref
from tests.support.scenes import Scene, ago, brief, condition, crashing, exited, running

UNSCHEDULABLE = condition("PodScheduled", "False", "Unschedulable", "0/1 nodes are available: x.")
DOWN = condition("Ready", "Unknown", "NodeStatusUnknown", "Kubelet stopped posting node status.")
MOUNTS = {"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]}
WIDGET = Ref("widgets.example.com", "Widget", "shop", "w")


def deleted(age, *finalizers):
    return {"deletionTimestamp": ago(age), "finalizers": finalizers}


@pytest.mark.parametrize(
    ("spec", "phase", "reason", "root"),
    [
        ({"storageClassName": "ssd"}, "Pending", "StorageClassNotFound", " StorageClass/ssd"),
        ({"volumeName": "pv"}, "Pending", "PersistentVolumeNotFound", " PersistentVolume/pv"),
        ({"storageClassName": "csi"}, "Pending", "UnboundPersistentVolumeClaim", ""),
        ({}, "Pending", "UnboundPersistentVolumeClaim", ""),
        ({"volumeName": "pv"}, "Lost", "ClaimLost", ""),
    ],
)
def test_an_unbound_pvc_and_its_pod_are_one_finding(spec, phase, reason, root):
    scene = Scene()
    scene.add("StorageClass", "csi", provisioner="csi.example.com")
    scene.add("PersistentVolumeClaim", "data", spec=spec, status={"phase": phase})
    assert brief(scene.everything()) == [f"error {reason} PersistentVolumeClaim/data{root}"]
    scene.pending("db", UNSCHEDULABLE, spec=MOUNTS)
    assert brief(scene.everything()) == [f"error {reason} Pod/db PersistentVolumeClaim/data{root}"]


@pytest.mark.parametrize(
    ("unreadable", "reason"),
    [((), "PersistentVolumeClaimNotFound"), (("PersistentVolumeClaim",), "Unschedulable")],
)
def test_a_pvc_is_reported_missing_only_if_pvcs_are_readable(unreadable, reason):
    scene = Scene(*unreadable)
    scene.pending("db", UNSCHEDULABLE, spec=MOUNTS)
    assert [each.reason for each in scene.everything()] == [reason]


def test_a_pvc_that_waits_for_its_first_consumer_is_healthy():
    scene = Scene()
    scene.add("StorageClass", "local", volumeBindingMode="WaitForFirstConsumer")
    pvc = scene.add("PersistentVolumeClaim", "data", spec={"storageClassName": "local"})
    assert scene.everything() == scene.explain(pvc) == []
    scene.pending("db", UNSCHEDULABLE, spec=MOUNTS)
    assert brief(scene.everything()) == ["error Unschedulable Pod/db"]


def test_a_failed_clone_is_reported_without_a_pod():
    scene = Scene()
    mode = "WaitForFirstConsumer"
    scene.add("StorageClass", "local", volumeBindingMode=mode, provisioner=PROVISIONER)
    source = {"kind": "PersistentVolumeClaim", "name": "old"}
    spec = {"storageClassName": "local", "dataSourceRef": source}
    scene.event(scene.add("PersistentVolumeClaim", "data", spec=spec), "ProvisioningFailed", "No.")
    assert brief(scene.everything()) == [
        "error UnboundPersistentVolumeClaim PersistentVolumeClaim/data"
    ]


def test_a_missing_storage_class_comes_with_the_command_that_creates_it():
    scene = Scene()
    scene.add("PersistentVolumeClaim", "data", spec={"storageClassName": "local-path"})
    [finding] = scene.everything()
    manifest, *rest = shlex.split(finding.next.partition(": echo ")[2])
    created = json.loads(manifest)
    assert (created["metadata"], created["provisioner"]) == ({"name": "local-path"}, PROVISIONER)
    assert rest == ["|", "kubectl", "create", "-f", "-"]


def test_a_missing_storage_class_is_found_from_events_if_unreadable():
    scene = Scene("StorageClass")
    pvc = scene.add("PersistentVolumeClaim", "data", spec={"storageClassName": "ssd"})
    assert scene.everything() == []
    scene.event(pvc, "ProvisioningFailed", 'storageclass.storage.k8s.io "ssd" not found')
    assert [each.reason for each in scene.everything()] == ["StorageClassNotFound"]


def test_a_label_that_no_node_has_comes_with_the_command_that_adds_it():
    scene = Scene()
    role = "node-role.kubernetes.io/control-plane"
    scene.node("node-1", meta={"labels": {"os": "linux"}})
    text = "0/1 nodes are available: 1 node(s) didn't match Pod's node affinity/selector."
    scheduled = condition("PodScheduled", "False", "Unschedulable", text)
    term = {"matchExpressions": [{"key": "disk", "operator": "In", "values": ["ssd"]}]}
    required = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}
    spec = {"nodeSelector": {role: "", "os": "linux"}, "affinity": {"nodeAffinity": required}}
    scene.pending("db", scheduled, spec=spec)
    [finding] = scene.everything()
    assert finding.next.endswith(f": kubectl label node/node-1 disk=ssd {role}=")


def test_the_pods_of_a_failed_node_are_merged_into_one_finding():
    scene = Scene()
    scene.node("node-1", DOWN)
    deployment, owner = scene.deployment("web", 3)
    scene.pod("web-a", {"state": running()}, owner=owner)
    scene.pod("web-b", owner=owner, meta=deleted(600))
    scene.pending("web-c", UNSCHEDULABLE, owner=owner)
    [finding] = scene.everything()
    assert brief([finding]) == ["error NodeNotReady Node/node-1"]
    assert finding.evidence[1:] == ("It has 2 pods.", "It also affects Deployment shop/web.")
    expected = ["error NodeNotReady Deployment/web ReplicaSet/web-1 Pod/web-a Node/node-1"]
    assert brief(scene.explain(deployment)) == brief(scene.everything("shop")) == expected
    assert scene.everything("other") == []


def test_pressure_is_a_warning_and_cordoned_or_joining_nodes_are_healthy():
    scene = Scene()
    scene.node("cordoned", spec={"unschedulable": True})
    scene.node("joining", DOWN, age=2)
    scene.node("full", condition("Ready", "True"), condition("DiskPressure", "True"))
    assert brief(scene.everything()) == ["warning DiskPressure Node/full"]


def test_stuck_finalizer_finding_suggests_removing_only_that_finalizer():
    scene = Scene()
    scene.add("Service", "web", meta=deleted(1, "foregroundDeletion", "a.io/b"))
    assert scene.everything() == []
    [finding] = scene.everything(later=10)
    *command, patch = shlex.split(finding.steps[-1].rpartition(": ")[2])
    assert command == ["kubectl", "-n", "shop", "patch", "service/web", "--type=json", "-p"]
    assert json.loads(patch) == [
        {"op": "test", "path": "/metadata/finalizers/1", "value": "a.io/b"},
        {"op": "remove", "path": "/metadata/finalizers/1"},
    ]


def test_terminating_pod_is_attributed_to_its_node_before_its_finalizer():
    scene = Scene()
    pod = scene.pod("web", meta=deleted(-20, "a.io/b") | {"deletionGracePeriodSeconds": 30})
    assert scene.everything() == []
    assert (
        brief(scene.explain(pod))
        == brief(scene.everything(later=80))
        == ["warning Terminating Pod/web"]
    )
    scene.pod(
        "web", {"state": exited(143)}, pod_status={"phase": "Failed"}, meta=deleted(20, "a.io/b")
    )
    assert brief(scene.everything()) == ["warning StuckFinalizer Pod/web"]


def test_a_deleted_pvc_names_the_pods_that_still_use_it():
    scene = Scene()
    scene.add("PersistentVolumeClaim", "data", meta=deleted(20, "kubernetes.io/pvc-protection"))
    scene.pod("db", spec=MOUNTS)
    assert [(item.reason, item.evidence) for item in scene.everything()] == [
        ("PersistentVolumeClaimInUse", ("It is used by db.",))
    ]
    scene.pod("db", spec=MOUNTS, meta=deleted(-10))
    assert scene.everything() == []


def test_a_terminating_namespace_points_to_the_blocking_object():
    def terminating(*conditions):
        fields = {"spec": {"finalizers": ["kubernetes"]}, "status": {"conditions": conditions}}
        return scene.add("Namespace", "shop", meta=deleted(20), **fields)

    scene = Scene()
    scene.service("orphan")
    terminating(condition("NamespaceContentRemaining", "True"))
    assert scene.everything() == []
    namespace = terminating(
        condition("NamespaceFinalizersRemaining", "True", message="a.io/b in 1")
    )
    assert brief(scene.everything("shop")) == ["warning NamespaceStuck Namespace/shop"]
    scene.add("Job", "sync", meta=deleted(20, "a.io/b"))
    expected = ["warning StuckFinalizer Namespace/shop Job/sync"]
    assert brief(scene.everything()) == brief(scene.explain(namespace)) == expected


@pytest.mark.parametrize(
    ("obj", "expected"),
    [
        ({}, []),
        ({"status": "anything"}, []),
        ({"status": {"conditions": [7, {"type": []}, condition("Ready", "True")]}}, []),
        (
            {"status": {"conditions": [condition("Ready", "False", "NoLicense")]}},
            ["error NoLicense"],
        ),
        ({"status": {"conditions": [condition("Failed", "True", "NoSpace")]}}, ["error NoSpace"]),
        ({"status": {"conditions": [condition("Failed", "False", "NoSpace")]}}, []),
        ({"metadata": deleted(60, "a.io/b")}, ["warning StuckFinalizer"]),
    ],
)
def test_an_unknown_kind_is_diagnosed_from_metadata_and_conditions(obj, expected):
    findings = Scene().explain_other(WIDGET, obj)
    assert brief(findings) == [f"{each} Widget/w" for each in expected]
    assert all("widgets.example.com/w" in each.next for each in findings)


@pytest.mark.parametrize(("age", "expected"), [(10, ["warning Broken Widget/w"]), (900, [])])
def test_only_recent_warning_events_count_for_an_unknown_kind(age, expected):
    scene = Scene()
    involved_object = {"kind": "Widget", "namespace": "shop", "name": "w"}
    scene.add(
        "Event", "e", involvedObject=involved_object, type="Warning", reason="Broken", age=age
    )
    assert brief(scene.explain_other(WIDGET, {})) == expected


def test_an_unknown_kind_points_to_the_faults_of_its_dependents():
    scene = Scene()
    owner = {"apiVersion": "example.com/v1", "kind": "Widget", "name": "w", "uid": "w-1"}
    scene.pod("owned", crashing(), meta={"ownerReferences": [owner]})
    scene.pod("unrelated", crashing())
    findings = scene.explain_other(WIDGET, {"metadata": {"uid": "w-1"}})
    assert [[item.name for item in each.chain] for each in findings] == [["w", "owned"]]


def test_findings_are_sorted_by_severity():
    scene = Scene()
    scene.add("Job", "a", meta=deleted(60, "a.io/b"))
    scene.pod("b", crashing())
    scene.pod("c", crashing())
    scene.service("c")
    scene.node("z", DOWN)
    assert [each.chain[0].name for each in scene.everything()] == ["z", "c", "b", "a"]


def test_objects_with_an_owner_cycle_are_diagnosed():
    scene = Scene()
    first = scene.add("ReplicaSet", "a", owner=scene.add("ReplicaSet", "b"))
    scene.add("ReplicaSet", "b", owner=first)
    scene.pod("web", crashing(), owner=first)
    assert scene.everything()[0].reason == scene.explain(first)[0].reason == "CrashLoopBackOff"


def test_the_indexes_follow_replacements_and_removals():
    scene = Scene()
    scene.pod("web", crashing())
    pod = scene.pod("web", meta={"labels": {"app": "other"}}, spec={"nodeName": "node-2"})
    snapshot = scene.snapshot
    assert [*snapshot.suspect_pods(), *snapshot.pods_on("node-1")] == []
    assert [*snapshot.selected_by("shop", {"app": "web"})] == []
    assert (
        [*snapshot.selected_by("shop", {"app": "other"})] == [*snapshot.pods_on("node-2")] == [pod]
    )
    snapshot.remove(pod)
    assert [*snapshot.list(Pod), *snapshot.list(Pod, "shop"), *snapshot.pods_on("node-2")] == []


def test_a_finding_is_formatted_as_json_and_as_terminal_safe_text():
    scene = Scene()
    scene.pod("web", crashing())
    finding = replace(scene.everything()[0], log=("\x1b[2Jgone\nERROR forged",))
    step = "Look for the error in the container's log: kubectl -n shop logs pod/web -c main"
    assert findings.to_json(finding) == {
        "severity": "error",
        "reason": "CrashLoopBackOff",
        "summary": 'Container "main" keeps exiting with code 1.',
        "chain": [{"resource": "pods", "kind": "Pod", "namespace": "shop", "name": "web"}],
        "count": 1,
        "evidence": ["It has restarted 3 times."],
        "log": ["\x1b[2Jgone\nERROR forged"],
        "next": step,
        "alternatives": [],
    }
    assert findings.format(finding).splitlines() == [
        'ERROR CrashLoopBackOff: Container "main" keeps exiting with code 1.',
        "  Pod shop/web",
        "  - It has restarted 3 times.",
        "  Last log lines:",
        r"    | \x1b[2Jgone\nERROR forged",
        f"  Next: {step}",
    ]
