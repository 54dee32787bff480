"""`why` on nodes that have a fault, are missing, or have rebooted."""

from typing import Any

import pytest

from pybernetes.contracts.node_faults import Fault, Kind, NodeFaults
from pybernetes.diagnosis.core import diagnose
from pybernetes.diagnosis.core.findings import Ref
from tests.support.scenes import NOW, Scene, brief, condition, crashing, exited, running

HOSTNAME = "kubernetes.io/hostname"
TAINTED = "0/2 nodes are available: 1 Too many pods, 1 node(s) had untolerated taint(s)."
SILENT = condition("Ready", "Unknown", "NodeStatusUnknown")
PROBE = {"tcpSocket": {"port": 80}, "periodSeconds": 1, "failureThreshold": 3}


def add_fault(scene: Scene, kind: Kind, *nodes: str) -> None:
    scene.snapshot.faults = NodeFaults((Fault(kind, frozenset(nodes)),))


def unschedulable(scene: Scene, **options: Any) -> Any:
    return scene.pending(
        "db-0", condition("PodScheduled", "False", "Unschedulable", TAINTED), **options
    )


def pod_with_volume_on(scene: Scene, node: str) -> Any:
    """Add an unschedulable pod, whose StatefulSet waits for it to apply a newer template."""
    term = {"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [node]}]}
    affinity = {"required": {"nodeSelectorTerms": [term]}}
    scene.add("PersistentVolume", "pv", spec={"nodeAffinity": affinity}, meta={"namespace": ""})
    scene.add("PersistentVolumeClaim", "data", spec={"volumeName": "pv"}, status={"phase": "Bound"})
    owner = scene.workload("StatefulSet", "db", {"replicas": 1, "updateRevision": "new"})
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    return unschedulable(scene, owner=owner, spec={"volumes": volumes})


@pytest.mark.parametrize("kind", Kind)
@pytest.mark.parametrize("node_conditions", [(), (SILENT,)])
def test_a_fault_replaces_the_problems_of_its_node_and_pods(kind, node_conditions):
    scene = Scene()
    scene.node("node-1", *node_conditions)
    pod = scene.pod("web", crashing())
    add_fault(scene, kind, "node-1")
    assert brief(scene.explain(pod)) == ["error NodeFault Pod/web Node/node-1"]
    (finding,) = scene.everything()
    assert finding.steps == ("End the fault: pybernetes node heal node-1",)


def test_a_partition_between_nodes_hides_no_problem_of_a_pod():
    scene = Scene()
    scene.node("node-1")
    pod = scene.pod("web", crashing())
    partition = Fault(Kind.ISOLATE, frozenset({"node-1"}), peers=frozenset({"node-2"}))
    scene.snapshot.faults = NodeFaults((partition,))
    assert [finding.reason for finding in scene.explain(pod)] == ["NodeFault", "CrashLoopBackOff"]


def test_a_fault_of_many_nodes_is_one_finding_before_all_others():
    scene = Scene()
    scene.node("node-1", SILENT)
    pod = scene.pod("web")
    add_fault(scene, Kind.STOP, *(f"zone-{number}" for number in range(1000)))
    explained = diagnose.explain_all(scene.snapshot, {Ref.of(pod): {}}, NOW)
    for fault, other in (scene.everything(), explained):
        assert (fault.reason, fault.count, other.reason) == ("NodeFault", 1000, "NodeNotReady")
        assert fault.next == "End the fault: pybernetes node heal"


def test_a_missing_node_that_holds_a_volume_is_named():
    scene = Scene()
    scene.node("node-1")
    (finding,) = scene.explain(pod_with_volume_on(scene, "node-2"))
    assert finding.summary == 'Node "node-2" holds a volume, but does not exist.'
    add_node, give_up = finding.steps
    assert add_node == "Add that node again: pybernetes up --nodes 2"
    assert give_up.endswith("data: kubectl -n shop delete persistentvolumeclaim/data")


def test_a_dead_node_that_holds_a_volume_is_the_cause():
    scene = Scene()
    scene.node("node-1")
    scene.node("node-2", SILENT, meta={"labels": {HOSTNAME: "node-2"}})
    (finding,) = scene.explain(pod_with_volume_on(scene, "node-2"))
    assert brief([finding]) == [
        "error NodeNotReady Pod/db-0 PersistentVolumeClaim/data Node/node-2"
    ]
    assert [step.rpartition(": ")[2] for step in finding.steps] == ["kubectl describe node/node-2"]


def test_the_taint_of_a_stopped_node_is_not_to_be_tolerated():
    scene = Scene()
    scene.node("node-1")
    scene.node("node-2", SILENT)
    add_fault(scene, Kind.STOP, "node-2")
    (finding,) = scene.explain(unschedulable(scene))
    assert finding.steps == ("End the fault: pybernetes node heal node-2",)


@pytest.mark.parametrize(
    ("reason", "failed_ago_s", "sandbox_age_s", "expected"),
    [
        ("Error", 11, 3600, ["LivenessProbeFailed"]),
        ("Error", 300, 3600, []),
        ("Unknown", 11, 3600, []),
        ("Error", 11, 6, []),
    ],
)
def test_a_probe_is_blamed_only_if_it_failed_last_and_the_node_stayed_up(
    reason, failed_ago_s, sandbox_age_s, expected
):
    scene = Scene()
    last = exited(143, reason, age=10, lasted=600)
    status = {"state": running(5), "ready": True, "lastState": last, "restartCount": 1}
    sandbox = condition("PodReadyToStartContainers", "True", age=sandbox_age_s)
    pod = scene.pod(
        "db",
        status,
        container={"livenessProbe": PROBE},
        pod_status={"conditions": [condition("Ready", "True"), sandbox]},
    )
    scene.event(pod, "Unhealthy", "Liveness probe failed", first=500, last=failed_ago_s)
    assert [finding.reason for finding in scene.explain(pod)] == expected
