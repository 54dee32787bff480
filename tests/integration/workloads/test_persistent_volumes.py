"""PVCs, PVs and StorageClasses in a full cluster."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim, Pod
from pybernetes.machinery.errors import Forbidden, NotFound
from pybernetes.machinery.resource import Json
from pybernetes.pytest import Cluster, Clusters, Pyb
from tests.support.local_cluster import LocalCluster

pytestmark = pytest.mark.invariant


@pytest.fixture(scope="module")
def pyb_cluster(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(nodes=2, runtime="fake") as started:
        yield started


def claim(name: str, size: str = "1Gi", **spec: Any) -> Json:
    defaults = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": name},
        "spec": defaults | spec,
    }


def volume(name: str, size: str = "1Gi", **spec: Any) -> Json:
    defaults = {
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": size},
        "hostPath": {"path": f"/tmp/{name}"},
    }
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": name},
        "spec": defaults | spec,
    }


def is_bound(obj: PersistentVolumeClaim | PersistentVolume) -> bool:
    return obj.status.phase == "Bound"


def test_released_pv_is_not_rebound_until_its_claim_ref_is_cleared(pyb: Pyb) -> None:
    name = f"old-{pyb.namespace}"
    pyb.apply(volume(name, "2Gi"), claim("first", storageClassName="", volumeName=name))
    first = pyb.wait(PersistentVolumeClaim, "first", is_bound)
    assert first.status.capacity == {"storage": "2Gi"}
    with pytest.raises(Forbidden, match="the storageclass that provisions the pvc must support"):
        pyb.apply(claim("first", "3Gi", storageClassName="", volumeName=name))
    pyb.delete("pvc", "first")
    pyb.wait(PersistentVolume, name, lambda found: found.status.phase == "Released")
    pyb.apply(claim("second", storageClassName="", volumeName=name))
    pyb.settle()
    assert pyb.get(PersistentVolumeClaim, "second").status.phase == "Pending"
    pyb.kubectl("patch", "pv", name, "--type=merge", '-p={"spec":{"claimRef":null}}')
    pyb.wait(PersistentVolumeClaim, "second", is_bound)
    pyb.kubectl("delete", "pvc/second", f"pv/{name}")


@pytest.mark.core
def test_pvc_gets_the_default_class_and_waits_for_first_consumer(pyb: Pyb) -> None:
    pyb.apply(claim("data"))
    pvc = pyb.get(PersistentVolumeClaim, "data")
    assert pvc.spec.storage_class_name == "standard"
    assert pvc.metadata.finalizers == ("kubernetes.io/pvc-protection",)
    pyb.settle()
    assert "WaitForFirstConsumer" in pyb.kubectl("events", "--for=pvc/data")


def pod(name: str, claim_name: str) -> Json:
    container = {"name": "main", "image": "shell:1", "command": ["sleep", "600"]}
    container["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
    scratch = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    volumes = [
        {"name": "data", "persistentVolumeClaim": {"claimName": claim_name}},
        {"name": "scratch", "ephemeral": {"volumeClaimTemplate": {"spec": scratch}}},
    ]
    spec = {
        "terminationGracePeriodSeconds": 0,
        "containers": [container],
        "volumes": volumes,
    }
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def test_local_path_pv_is_provisioned_and_deleted_with_its_pvc(pyb: Pyb) -> None:
    pyb.apply(claim("data"), pod("web", "data"))
    web = pyb.wait(Pod, "web", "Ready")
    data = pyb.get(PersistentVolumeClaim, "data")
    pv = pyb.get(PersistentVolume, data.spec.volume_name)
    assert data.metadata.annotations["volume.kubernetes.io/selected-node"] == web.spec.node_name
    assert pv.spec.local is not None
    path = Path(pv.spec.local.path)
    assert path.is_dir()
    scratch = pyb.get(PersistentVolumeClaim, "web-scratch")
    assert is_bound(scratch)

    pyb.apply(claim("data", "2Gi"))
    pyb.wait(
        PersistentVolumeClaim, "data", lambda current: current.status.capacity == {"storage": "2Gi"}
    )

    pyb.delete("pvc", "data")
    pyb.settle()
    assert pyb.get(PersistentVolumeClaim, "data").metadata.deletion_timestamp is not None
    assert path.is_dir()  # the pod still uses the volume
    pyb.delete("pod", "web")
    pyb.settle()
    for kind, name in (("pvc", "data"), ("pvc", "web-scratch"), ("pv", pv.metadata.name)):
        with pytest.raises(NotFound):
            pyb.get(kind, name)
    assert not path.exists()


@pytest.mark.parametrize("policy", ["Retain", "Delete"])
def test_pv_deleted_before_its_pvc_honors_the_reclaim_policy(pyb: Pyb, policy: str) -> None:
    name = f"{policy.lower()}-{pyb.namespace}"
    storage_class = {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": name},
        "provisioner": "pybernetes.io/local-path",
        "reclaimPolicy": policy,
    }
    pyb.apply(storage_class, claim("data", storageClassName=name))
    pv_name = pyb.wait(
        PersistentVolumeClaim, "data", is_bound
    ).spec.volume_name  # the PVC binds without a pod
    pyb.apply(pod("web", "data"))
    pyb.wait(Pod, "web", "Ready")
    local = pyb.get(PersistentVolume, pv_name).spec.local
    assert local is not None
    pyb.delete("pv", pv_name)
    pyb.settle()
    assert is_bound(pyb.get(PersistentVolume, pv_name))
    pyb.delete("pod", "web")
    pyb.delete("pvc", "data")
    pyb.settle()
    with pytest.raises(NotFound):
        pyb.get("pv", pv_name)
    assert Path(local.path).exists() == (policy == "Retain")


def test_pod_is_unschedulable_until_its_pvc_exists(pyb: Pyb) -> None:
    pyb.apply(pod("early", "late"))
    message = '0/2 nodes are available: persistentvolumeclaim "late" not found. not found'
    pyb.wait(
        Pod,
        "early",
        lambda current: any(each.message == message for each in current.status.conditions),
    )
    pyb.apply(claim("late"))
    pyb.wait(Pod, "early", "Ready")


def test_pod_is_scheduled_by_the_node_affinity_of_its_pv(pyb: Pyb) -> None:
    name = f"local-{pyb.namespace}"
    on_node_2 = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["node-2"]}
    local = volume(name, storageClassName=name, local={"path": "/mnt"})
    local["spec"]["nodeAffinity"] = {
        "required": {"nodeSelectorTerms": [{"matchExpressions": [on_node_2]}]}
    }
    del local["spec"]["hostPath"]
    manual = {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": name},
        "provisioner": "kubernetes.io/no-provisioner",
        "volumeBindingMode": "WaitForFirstConsumer",
    }
    pyb.apply(manual, local, claim("data", storageClassName=name), pod("web", "data"))
    assert pyb.wait(Pod, "web", "Ready").spec.node_name == "node-2"
    assert pyb.get(PersistentVolumeClaim, "data").spec.volume_name == name


def test_pvc_waits_for_an_external_provisioner(pyb: Pyb, tmp_path: Path) -> None:
    name = f"disk-{pyb.namespace}"
    storage_class = {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": name},
        "provisioner": "disk.example.com",
        "volumeBindingMode": "WaitForFirstConsumer",
    }
    pyb.apply(storage_class, claim("data", storageClassName=name), pod("web", "data"))
    pyb.settle()
    data = pyb.get(PersistentVolumeClaim, "data")
    annotations = data.metadata.annotations
    assert annotations["volume.kubernetes.io/storage-provisioner"] == "disk.example.com"
    node = annotations["volume.kubernetes.io/selected-node"]
    ref = {"kind": "PersistentVolumeClaim", "namespace": pyb.namespace, "name": "data"}
    ref["uid"] = data.metadata.uid
    # act as the external provisioner
    pyb.apply(volume(name, storageClassName=name, claimRef=ref, hostPath={"path": str(tmp_path)}))
    assert pyb.wait(Pod, "web", "Ready").spec.node_name == node


def test_pod_waits_for_a_missing_configmap_volume(pyb: Pyb) -> None:
    early = pod("early", "data")
    early["spec"]["volumes"] = [{"name": "data", "configMap": {"name": "late"}}]
    pyb.apply(early)

    def is_waiting(current: Pod) -> bool:
        states = [each.state.waiting for each in current.status.container_statuses]
        return any(each is not None and "not found" in each.message for each in states)

    (status,) = pyb.wait(Pod, "early", is_waiting).status.container_statuses
    assert status.state.waiting is not None
    assert status.state.waiting.reason == "ContainerCreating"
    pyb.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "late"}})
    pyb.wait(Pod, "early", "Ready")


@pytest.mark.needs("root")
def test_pv_data_survives_pod_deletion_and_a_cluster_restart(tmp_path: Path, kubectl: None) -> None:
    local = LocalCluster(tmp_path / "c", nodes=2)
    local.up()
    try:
        manifest = pod("web-0", "data-web-0")
        program = ["sh", "-c", "echo $NAME >> /data/log; cat /data/log"]
        first = manifest["spec"]["containers"][0] | {"name": "first", "command": program}
        manifest["spec"]["initContainers"] = [first]

        def run_pod(name: str) -> tuple[str, list[str]]:
            """Run the pod and return its node and the lines in the volume's log file."""
            first["env"] = [{"name": "NAME", "value": name}]
            local.kubectl("apply", "-f", "-", stdin=json.dumps(manifest))
            local.kubectl("wait", "pod/web-0", "--for=condition=Ready", "--timeout=90s")
            web_pod = local.kubectl_json("get", "pod", "web-0")
            return web_pod["spec"]["nodeName"], local.kubectl(
                "logs", "web-0", "-c", "first"
            ).split()

        local.kubectl("apply", "-f", "-", stdin=json.dumps(claim("data-web-0")))
        node, log = run_pod("one")
        assert log == ["one"]
        local.kubectl("delete", "pod", "web-0")
        assert run_pod("two") == (node, ["one", "two"])
        local.kubectl("delete", "pod", "web-0")
        local.down()
        local.up()
        assert run_pod("three") == (node, ["one", "two", "three"])
    finally:
        local.down(purge=True)
    assert not local.data_dir.exists()
