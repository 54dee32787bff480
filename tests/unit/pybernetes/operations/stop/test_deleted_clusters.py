"""What `up` does with a directory that has no cluster.json, or whose purge was interrupted."""

import os

import pytest

from pybernetes.cluster import run_dir
from pybernetes.cluster.errors import ClusterError
from pybernetes.cluster.leftover_files import PURGED
from pybernetes.operations.stop.purge import clear_deleted_cluster

pytestmark = pytest.mark.invariant

VOLUME = "nodes/node-1/local-volumes/pvc-1/rows"
NEIGHBOUR = "clusters/dev/cluster.json"


def create(directory, paths):
    for name in paths:
        path = directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("content")


def files_in(directory):
    return {str(path.relative_to(directory)) for path in directory.rglob("*") if path.is_file()}


@pytest.mark.parametrize(
    "paths",
    [
        {VOLUME},
        {VOLUME, "settings/scheduler_config", "last-backup.json.partial", "writable.partial"},
        {"proxy/table.json"},
        {PURGED, "cluster.json", "pki/ca.key", "store-1/member.json", "notes.txt"},
    ],
)
def test_the_rest_of_a_deleted_cluster_is_deleted_but_not_its_named_neighbours(tmp_path, paths):
    create(tmp_path, {*paths, NEIGHBOUR})
    clear_deleted_cluster(tmp_path)
    assert files_in(tmp_path) == {NEIGHBOUR}


@pytest.mark.parametrize("log", ["", "level=info program=pybernetes-nodeagent event=starting"])
def test_the_files_that_services_have_written_during_the_deletion_are_deleted(tmp_path, log):
    create(tmp_path, {"logs/node-1.log", "proxy/table.json.partial"})
    (tmp_path / "run").mkdir()
    run_dir.write_pid(tmp_path / "run", "proxy", os.getpid())
    (tmp_path / "logs/node-1.log").write_text(log)
    clear_deleted_cluster(tmp_path)
    assert files_in(tmp_path) == set()


def test_former_mount_points_are_deleted(tmp_path):
    (tmp_path / "run/node-networks").mkdir(parents=True)
    (tmp_path / "run/node-networks/node-1").touch()
    clear_deleted_cluster(tmp_path)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    "paths",
    [
        {"logs/app.log", "images/cat.png", "nodes/list.yaml"},
        {"logs/node-1.log", "images/cat.png"},
        {VOLUME, "machine-learning/model.py"},
        {VOLUME, "thesis.doc"},
        {"pki/ca.key"},
        {"run/nginx.pid"},
        {"proxy/policies.json.d/rules"},
        {"proxy/policies.json", "images/cat.png"},
        {"kubeconfig", "pki/ca.crt", "pki/admin.crt", "pki/admin.key"},
        {VOLUME, "cluster.json"},
        {VOLUME, "restore.partial"},
    ],
)
def test_files_that_may_be_the_users_stay(tmp_path, paths):
    create(tmp_path, paths)
    clear_deleted_cluster(tmp_path)
    assert files_in(tmp_path) == paths


@pytest.mark.parametrize("kept", ["pki/ca.key", "store-1/member.json", "pki/ca.crt"])
def test_a_cluster_that_can_be_repaired_is_refused_and_stays(tmp_path, kept):
    create(tmp_path, {VOLUME, kept})
    with pytest.raises(ClusterError, match=r"cluster\.json is missing\. Put it back"):
        clear_deleted_cluster(tmp_path)
    assert files_in(tmp_path) == {VOLUME, kept}
