"""StatefulSets with stock kubectl, and the at-most-one-pod-per-ordinal guarantee."""

from collections.abc import Iterator
from pathlib import Path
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
def quick(cluster_of_idle_pods: Cluster) -> Iterator[Pyb]:
    with cluster_of_idle_pods.namespace() as pyb:
        yield pyb


def images(pyb: Pyb) -> dict[str, str]:
    return {pod.metadata.name: pod.spec.containers[0].image for pod in pyb.list(Pod)}


def test_kubectl_updates_undoes_scales_and_hands_over(quick: Pyb) -> None:
    quick.apply(db())
    quick.kubectl("rollout", "status", "sts/db", "--timeout=20s")
    assert images(quick) == {"db-0": "v1", "db-1": "v1"}
    first = quick.get(StatefulSet, "db").status.current_revision

    quick.kubectl("set", "image", "sts/db", "db=v2")
    quick.kubectl("rollout", "status", "sts/db", "--timeout=20s")
    assert images(quick) == {"db-0": "v2", "db-1": "v2"}
    assert "v1" in quick.kubectl("rollout", "history", "sts/db", "--revision=1")

    quick.kubectl("rollout", "undo", "sts/db")
    quick.kubectl("rollout", "status", "sts/db", "--timeout=20s")
    assert images(quick) == {"db-0": "v1", "db-1": "v1"}
    assert quick.get(StatefulSet, "db").status.current_revision == first
    history = quick.kubectl("rollout", "history", "sts/db").split()
    assert history[-4:] == ["2", "<none>", "3", "<none>"]

    quick.kubectl("delete", "sts", "db", "--cascade=orphan")
    quick.settle()
    before = {pod.metadata.uid for pod in quick.list(Pod) if not pod.metadata.owner_references}
    assert len(before) == 2
    quick.apply(db(replicas=3))
    quick.kubectl("rollout", "status", "sts/db", "--timeout=20s")
    after = {pod.metadata.uid for pod in quick.list(Pod) if pod.metadata.owner_references}
    assert before < after
    assert len(quick.list(ControllerRevision)) == 2

    quick.kubectl("scale", "sts/db", "--replicas=0")
    quick.settle()
    assert images(quick) == {}
    assert quick.get(StatefulSet, "db").status.replicas == 0


def test_a_pod_that_its_node_refuses_is_made_again_until_it_runs(quick: Pyb) -> None:
    """As in the conformance suite: two pods need the same hostPort on the node in their
    nodeName.
    """
    port = {"hostPort": 21017, "containerPort": 21017}
    tree = db(replicas=1)
    template = tree["spec"]["template"]["spec"]
    template["nodeName"] = "node-1"
    template["containers"][0]["ports"] = [port]
    quick.apply(
        {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "first"}, "spec": template}
    )
    quick.wait(Pod, "first", "Ready")
    quick.apply(tree)
    refused = quick.wait(Pod, "db-0", lambda pod: pod.status.phase == "Failed")
    assert refused.status.reason == "NodePorts"
    quick.wait(Pod, "db-0", lambda pod: pod.metadata.uid != refused.metadata.uid)
    quick.delete(Pod, "first")
    quick.wait(Pod, "db-0", "Ready")


def test_claims_go_with_the_pods_and_the_set_that_had_them(pyb_factory: Clusters) -> None:
    claim = {
        "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
    }
    spec = {
        "podManagementPolicy": "Parallel",
        "volumeClaimTemplates": [claim],
        "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete", "whenDeleted": "Delete"},
    }

    def claims() -> list[str]:
        pyb.settle()
        return sorted(found.metadata.name for found in pyb.list(PersistentVolumeClaim))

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


def test_no_ordinal_runs_twice_while_the_controller_is_killed(
    pyb: Pyb, pyb_cluster: Cluster, tmp_path: Path
) -> None:
    assert pyb_cluster.spec is not None
    processes = LocalCluster.of(pyb_cluster.spec)
    name = {"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}
    container = {
        "name": "db",
        "image": "sh",
        "command": ["sh", "-c", EXCLUSIVE],
        "volumeMounts": [{"name": "place", "mountPath": "/place"}],
    }
    for version in ("1", "2", "3"):
        env = [name, {"name": "VERSION", "value": version}]
        tree = db(podManagementPolicy="Parallel")
        tree["spec"]["template"]["spec"] |= {
            "containers": [container | {"env": env}],
            "volumes": [{"name": "place", "hostPath": {"path": str(tmp_path)}}],
        }
        pyb.apply(tree)
        processes.kill("controller")
        pyb.wait(StatefulSet, "db", is_updated)
    assert sorted(each.name for each in tmp_path.iterdir()) == ["db-0", "db-1"]


def is_updated(owner: StatefulSet) -> bool:
    status = owner.status
    return (
        status.observed_generation == owner.metadata.generation
        and status.current_revision == status.update_revision
        and status.updated_replicas == status.ready_replicas == owner.spec.replicas
    )
