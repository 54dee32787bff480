"""`up --nodes`, `remove` and `leave` remove a node that has volumes."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.local_cluster import LocalCluster
from tests.support.machines.clusters import form_cluster, join
from tests.support.machines.lab import Machine
from tests.support.waiting import until

pytestmark = [pytest.mark.needs("kubectl"), pytest.mark.timeout(300), pytest.mark.invariant]


def provision(cluster: LocalCluster | Machine, claim: str, node: str) -> Path:
    """Create a PVC with a file on a node; return the PV's directory."""
    metadata = {"name": claim, "annotations": {"volume.kubernetes.io/selected-node": node}}
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    pvc = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec}
    cluster.kubectl("create", "-f", "-", stdin=json.dumps(pvc))
    cluster.kubectl("wait", f"pvc/{claim}", "--for=jsonpath={.status.phase}=Bound")
    volume = cluster.kubectl("get", "pvc", claim, "-o=jsonpath={.spec.volumeName}")
    directory = Path(cluster.kubectl("get", "pv", volume, "-o=jsonpath={.spec.local.path}"))
    directory.mkdir(parents=True)
    (directory / "rows").write_text(claim)
    return directory


@pytest.mark.parametrize("is_down", [False, True])
def test_stranded_volumes_are_named_and_only_deleted_ones_are_freed(tmp_path, is_down):
    cluster = LocalCluster(tmp_path / "data", nodes=2, runtime="fake")
    try:
        cluster.up()
        staying = provision(cluster, "staying", "node-1")
        deleted, kept, retained = (provision(cluster, name, "node-2") for name in "abc")
        without_pv = kept.with_name("pvc-unknown")  # as after restoring an older backup
        without_pv.mkdir()
        retain = json.dumps({"spec": {"persistentVolumeReclaimPolicy": "Retain"}})
        cluster.kubectl("patch", "pv", retained.name, "-p", retain)
        if is_down:
            cluster.down()

        output = replace(cluster, nodes=1).up()
        assert "Removed node-2.\n" in output
        assert f"  {deleted.name} (PVC default/a)\n" in output
        assert staying.name not in output
        assert cluster.kubectl("get", "nodes", "-o=name").split() == ["node/node-1"]

        cluster.kubectl("delete", "pvc/a", "pvc/c")
        cluster.kubectl("delete", "pv", retained.name)
        remaining = {f"persistentvolume/{directory.name}" for directory in (staying, kept)}
        until(lambda: set(cluster.kubectl("get", "pv", "-o=name").split()), remaining)
        cluster.down()
        cluster.up()
        until(lambda: set(kept.parent.iterdir()), {kept, retained, without_pv})
        until(lambda: set(cluster.kubectl("get", "pv", "-o=name").split()), remaining)
        assert (retained / "rows").read_text() == "c"
    finally:
        cluster.down(purge=True)


@pytest.mark.needs("root")
def test_a_machine_that_joins_again_frees_the_files_of_its_deleted_pv(lab):
    server = lab.add("server")
    worker = lab.add("worker")
    form_cluster([server], [worker])
    deleted = provision(server, "deleted", "worker")
    kept = provision(server, "kept", "worker")
    assert f"  {deleted.name}\n" in worker.pybernetes("leave")
    server.kubectl("delete", "pvc/deleted")
    until(lambda: server.kubectl("get", "pv", "-o=name").split(), [f"persistentvolume/{kept.name}"])

    join(worker, server)
    until(lambda: list(kept.parent.iterdir()), [kept])
    worker.power_off()
    assert f"  {kept.name} (PVC default/kept)\n" in server.pybernetes("remove", "worker")
