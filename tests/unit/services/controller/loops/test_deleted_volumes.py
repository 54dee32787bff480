"""The files of a local PV that is deleted while its node does not exist."""

import pytest

from pybernetes.api.core_v1 import ConfigMap, Node
from pybernetes.api.core_v1 import PersistentVolume as Pv
from pybernetes.api.core_v1 import PersistentVolumeClaim as Pvc
from pybernetes.api.storage_v1 import StorageClass
from pybernetes.contracts.local_volumes import FINALIZER, NODE, PROVISIONER, ROOT, SIMULATED_ROOT
from pybernetes.rules.volumes import PROVISIONED_BY
from pybernetes.services.controller.core.storage import deleted_volumes
from tests.support.simulated_cluster.manifests import claim, ready

DISK = "/node/local-volumes"


@pytest.fixture
def cluster(start):
    return start("persistentvolume-binder")


def add_node(cluster, name="a", root=DISK):
    cluster.put(Node, name, annotations={ROOT: root}, status=ready())
    cluster.wait(2)


def strand(cluster, policy="Delete", root=DISK):
    """Provision a PV and remove its node; return the PV's name."""
    add_node(cluster, root=root)
    cluster.put(StorageClass, "now", provisioner=PROVISIONER, reclaimPolicy=policy)
    cluster.put(Pvc, "data", **claim(storageClassName="now"))
    cluster.wait(2)
    cluster.delete(Node, "a")
    return cluster.get(Pvc, "data").spec.volume_name


def records(cluster):
    return {name: node for each in cluster.all(ConfigMap) for name, node in each.data.items()}


@pytest.mark.sampled
@pytest.mark.parametrize("late_kind", [Node, Pv, ConfigMap])
def test_the_pv_goes_at_once_and_returns_to_be_deleted_with_its_node(cluster, late_kind):
    name = strand(cluster)
    cluster.delay(late_kind, 0.9)
    cluster.delete(Pvc, "data")
    cluster.wait(10)
    add_node(cluster, "another")
    assert (cluster.all(Pv), records(cluster)) == ([], {name: "a"})

    add_node(cluster)
    cluster.wait(10)
    pv = cluster.get(Pv, name)
    assert pv.metadata.deletion_timestamp is not None
    assert (pv.metadata.finalizers, pv.metadata.labels) == ((FINALIZER,), {NODE: "a"})
    assert (pv.spec.local.path, records(cluster)) == (f"{DISK}/{name}", {})


@pytest.mark.sampled
@pytest.mark.parametrize(("policy", "root"), [("Retain", DISK), ("Delete", SIMULATED_ROOT)])
def test_retained_and_simulated_volumes_leave_no_record(cluster, policy, root):
    name = strand(cluster, policy, root)
    cluster.delete(Pv, name)
    cluster.delete(Pvc, "data")
    cluster.wait(2)
    assert (cluster.all(Pv), records(cluster)) == ([], {})


@pytest.mark.sampled
@pytest.mark.parametrize("has_same_name", [False, True])
def test_a_new_pv_for_the_files_saves_them_although_the_cache_lacks_it(cluster, has_same_name):
    name = strand(cluster)
    cluster.delete(Pvc, "data")
    cluster.wait(2)
    cluster.delay(Pv, 5)
    rescue = name if has_same_name else "rescue"
    cluster.put(Pv, rescue, spec={"hostPath": {"path": f"{DISK}/{name}/db"}})
    add_node(cluster)
    cluster.wait(20)
    (pv,) = cluster.all(Pv)
    assert (pv.metadata.name, pv.metadata.deletion_timestamp) == (rescue, None)
    assert records(cluster) == {}


@pytest.mark.sampled
@pytest.mark.parametrize("has_same_name", [False, True])
def test_rescued_files_stay_after_their_retained_pv_is_deleted(cluster, has_same_name):
    name = strand(cluster)
    cluster.delete(Pvc, "data")
    cluster.wait(2)
    rescue = name if has_same_name else "rescue"
    spec = {"local": {"path": f"{DISK}/{name}"}, "persistentVolumeReclaimPolicy": "Retain"}
    cluster.put(Pv, rescue, spec=spec)
    cluster.wait(2)
    cluster.delete(Pv, rescue)
    add_node(cluster)
    assert (cluster.all(Pv), records(cluster)) == ([], {})


@pytest.mark.sampled
def test_a_host_path_that_no_agent_would_remove_leaves_no_record(cluster):
    spec = {"hostPath": {"path": f"{DISK}/old"}, "persistentVolumeReclaimPolicy": "Delete"}
    annotations = {PROVISIONED_BY: PROVISIONER}
    cluster.put(
        Pv, "old", labels={NODE: "a"}, annotations=annotations, finalizers=[FINALIZER], spec=spec
    )
    cluster.delete(Pv, "old")
    cluster.wait(2)
    assert (cluster.all(Pv), records(cluster)) == ([], {})


@pytest.mark.core
def test_a_pv_goes_even_if_there_is_no_room_for_its_record(cluster):
    full = {f"pv-{number}": "gone" for number in range(deleted_volumes.RECORDS_MAX)}
    cluster.put(ConfigMap, deleted_volumes.NAME, namespace=deleted_volumes.NAMESPACE, data=full)
    strand(cluster)
    cluster.delete(Pvc, "data")
    cluster.wait(2)
    assert (cluster.all(Pv), records(cluster)) == ([], full)
