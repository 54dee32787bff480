"""StatefulSets with stock kubectl, and the at-most-one-pod-per-ordinal guarantee."""

from collections.abc import Iterator
from typing import Any

import pytest

from pybernetes.api.apps_v1 import ControllerRevision, StatefulSet
from pybernetes.api.core_v1 import PersistentVolumeClaim, Pod
from pybernetes.pytest import Cluster, Clusters, Pyb
from tests.support.local_cluster import LocalCluster


def db(image: str = "v1", **spec: Any) -> dict[str, Any]:
    container = {"name": "db", "image": image}
    return {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": {"name": "db"},
        "spec": {
            "replicas": 2,
            "serviceName": "db",
            "selector": {"matchLabels": {"app": "db"}},
            "template": {
                "metadata": {"labels": {"app": "db"}},
                "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]},
            },
            **spec,
        },
    }


@pytest.fixture(scope="module")
def cluster_of_idle_pods(pyb_factory: Clusters, kubectl: None) -> Iterator[Cluster]:
    """A cluster on the fake runtime, whose pods run no programs."""
    with pyb_factory(runtime="fake") as cluster:
        yield cluster


@pytest.fixture
def fake_pyb(cluster_of_idle_pods: Cluster) -> Iterator[Pyb]:
    with cluster_of_idle_pods.namespace() as pyb:
        yield pyb


def images(pyb: Pyb) -> dict[str, str]:
    return {pod.metadata.name: pod.spec.containers[0].image for pod in pyb.list(Pod)}


def test_kubectl_rollout_undo_orphan_adoption_and_scale(fake_pyb: Pyb) -> None:
    fake_pyb.apply(db())
    fake_pyb.kubectl("rollout", "status", "sts/db", "--timeout=90s")
    assert images(fake_pyb) == {"db-0": "v1", "db-1": "v1"}
    first = fake_pyb.get(StatefulSet, "db").status.current_revision

    fake_pyb.kubectl("set", "image", "sts/db", "db=v2")
    fake_pyb.kubectl("rollout", "status", "sts/db", "--timeout=90s")
    assert images(fake_pyb) == {"db-0": "v2", "db-1": "v2"}
    assert "v1" in fake_pyb.kubectl("rollout", "history", "sts/db", "--revision=1")

    fake_pyb.kubectl("rollout", "undo", "sts/db")
    fake_pyb.kubectl("rollout", "status", "sts/db", "--timeout=90s")
    assert images(fake_pyb) == {"db-0": "v1", "db-1": "v1"}
    assert fake_pyb.get(StatefulSet, "db").status.current_revision == first
    history = fake_pyb.kubectl("rollout", "history", "sts/db").split()
    assert history[-4:] == ["2", "<none>", "3", "<none>"]

    fake_pyb.kubectl("delete", "sts", "db", "--cascade=orphan")
    fake_pyb.settle()
    before = {pod.metadata.uid for pod in fake_pyb.list(Pod) if not pod.metadata.owner_references}
    assert len(before) == 2
    fake_pyb.apply(db(replicas=3))
    fake_pyb.kubectl("rollout", "status", "sts/db", "--timeout=90s")
    after = {pod.metadata.uid for pod in fake_pyb.list(Pod) if pod.metadata.owner_references}
    assert before < after
    assert len(fake_pyb.list(ControllerRevision)) == 2

    fake_pyb.kubectl("scale", "sts/db", "--replicas=0")
    fake_pyb.settle()
    assert images(fake_pyb) == {}
    assert fake_pyb.get(StatefulSet, "db").status.replicas == 0


def test_pod_rejected_by_its_node_is_recreated_until_it_runs(fake_pyb: Pyb) -> None:
    """As in the conformance suite: two pods need the same hostPort on the node in their
    nodeName.
    """
    port = {"hostPort": 21017, "containerPort": 21017}
    manifest = db(replicas=1)
    template = manifest["spec"]["template"]["spec"]
    template["nodeName"] = "node-1"
    template["containers"][0]["ports"] = [port]
    fake_pyb.apply(
        {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "first"}, "spec": template}
    )
    fake_pyb.wait(Pod, "first", "Ready")
    fake_pyb.apply(manifest)
    rejected = fake_pyb.wait(Pod, "db-0", lambda pod: pod.status.phase == "Failed")
    assert rejected.status.reason == "NodePorts"
    fake_pyb.wait(Pod, "db-0", lambda pod: pod.metadata.uid != rejected.metadata.uid)
    fake_pyb.delete(Pod, "first")
    fake_pyb.wait(Pod, "db-0", "Ready")


def test_pvc_retention_policy_deletes_pvcs_on_scale_down_and_delete(pyb_factory: Clusters) -> None:
    pvc_template = {
        "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
    }
    spec = {
        "podManagementPolicy": "Parallel",
        "volumeClaimTemplates": [pvc_template],
        "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete", "whenDeleted": "Delete"},
    }

    def claims() -> list[str]:
        pyb.settle()
        return sorted(each.metadata.name for each in pyb.list(PersistentVolumeClaim))

    with pyb_factory(nodes=0) as cluster, cluster.namespace() as pyb:
        pyb.apply(db(**spec, replicas=3))
        assert claims() == ["data-db-0", "data-db-1", "data-db-2"]
        pyb.apply(db(**spec, replicas=1))
        assert claims() == ["data-db-0"]
        pyb.delete("persistentvolumeclaim", "data-db-0")
        assert claims() == ["data-db-0"]
        pyb.delete(StatefulSet, "db")
        assert claims() == []


EXCLUSIVE = """
mkdir "/place/$POD_NAME" || echo "$POD_NAME" >> /place/twice
trap 'sleep 0.2; rmdir "/place/$POD_NAME"; exit 0' TERM
while :; do sleep 0.1; done
"""
"""A script that records whether another pod with its name is still running, and exits slowly."""


@pytest.mark.invariant
def test_statefulset_ordinals_stay_unique_across_controller_kills(
    pyb: Pyb, pyb_cluster: Cluster
) -> None:
    assert pyb_cluster.spec is not None
    processes = LocalCluster.of(pyb_cluster.spec)
    name = {"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}
    container = {
        "name": "db",
        "image": "shell:1",
        "command": ["sh", "-c", EXCLUSIVE],
        "volumeMounts": [{"name": "place", "mountPath": "/place"}],
    }
    for version in ("1", "2", "3"):
        env = [name, {"name": "VERSION", "value": version}]
        manifest = db(podManagementPolicy="Parallel")
        manifest["spec"]["template"]["spec"] |= {
            "containers": [container | {"env": env}],
            "volumes": [{"name": "place", "hostPath": {"path": f"/{pyb.namespace}"}}],
        }
        pyb.apply(manifest)
        processes.kill("controller")
        pyb.wait(StatefulSet, "db", is_updated)
    place = processes.data_dir / "nodes/node-1/host-paths" / pyb.namespace
    assert sorted(each.name for each in place.iterdir()) == ["db-0", "db-1"]


def is_updated(owner: StatefulSet) -> bool:
    status = owner.status
    return (
        status.observed_generation == owner.metadata.generation
        and status.current_revision == status.update_revision
        and status.updated_replicas == status.ready_replicas == owner.spec.replicas
    )
