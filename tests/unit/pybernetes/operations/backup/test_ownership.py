"""A cluster replaces or deletes only an archive of its own kind and cluster."""

import io
import json
from dataclasses import replace

import pytest

from pybernetes.cluster.spec import ClusterError
from pybernetes.operations.backup import archive, ownership, retention
from pybernetes.operations.backup.destinations import Directory
from pybernetes.rpc.etcd.kv_pb2 import KeyValue

TIME = "2026-01-02T03:04:05Z"
NAME = "pybernetes-0123-20260102T030405Z.tar.gz"


def archive_of(format=archive.FORMAT, backup_id="", ca_key="a2V5", padding=0, **spec):
    manifest = archive.Manifest(
        format=format, version="1.0", time=TIME, machine="", revision=7, backup_id=backup_id
    )
    files = {"settings/policy": "AAAA" * padding, "pki/ca.key": ca_key}
    file = io.BytesIO()
    writer = archive.Writer(file, manifest, json.dumps({"spec": spec, "files": files}).encode())
    writer.add_page([KeyValue(key=b"a")])
    writer.add_leases({})
    writer.finish()
    return file.getvalue()


OWN = ownership.parse_origin(archive_of(backup_id="0123"), "own")
ROTATED = "bmV3"
OWN_ARCHIVES = {
    "earlier release": archive_of(),
    "before a rotation": archive_of(backup_id="0123", ca_key=ROTATED),
    "before a restore": archive_of(backup_id="4567"),
    "large settings": archive_of(padding=1 << 18),
}
OTHER_FILES = {
    "text": (b"text", "not an archive"),
    "damaged gzip": (b"\x1f\x8bxx", "not an archive"),
    "newer format": (archive_of(format=3), "not an archive"),
    "saved cluster": (archive_of(archive.FORMAT_WITH_PARTS, "0123"), "is a saved cluster"),
    "other keys": (archive_of(backup_id="4567", ca_key=ROTATED), "another cluster"),
    "copy": (archive_of(backup_id="4567", cluster_id="copy"), "another cluster"),
    "other name": (archive_of(backup_id="4567", name="review"), "cluster, named 'review'"),
}


class Unreadable(Directory):
    def head(self, name, size_bytes):
        return None


class WriteOnlyBucket(Unreadable):
    def url(self, name):
        return f"s3://bucket/{name}"


@pytest.mark.parametrize("case", OWN_ARCHIVES)
def test_an_archive_of_this_cluster_is_replaced_and_pruned(tmp_path, case):
    (tmp_path / NAME).write_bytes(OWN_ARCHIVES[case])
    assert ownership.require_replaceable(Directory(tmp_path), NAME, OWN).time == TIME
    retention.delete_own(Directory(tmp_path), [NAME], OWN)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("case", OTHER_FILES)
def test_any_other_file_is_kept_and_does_not_stop_pruning(tmp_path, case):
    content, cause = OTHER_FILES[case]
    (tmp_path / NAME).write_bytes(content)
    (tmp_path / "own").write_bytes(archive_of())
    with pytest.raises(ClusterError, match=cause):
        ownership.require_replaceable(Directory(tmp_path), NAME, OWN)
    with pytest.raises(ClusterError, match=cause):
        retention.delete_own(Directory(tmp_path), [NAME, "own"], OWN)
    assert {path.name: path.read_bytes() for path in tmp_path.iterdir()} == {NAME: content}


def test_a_missing_or_empty_file_is_no_obstacle(tmp_path):
    (tmp_path / "empty").touch()
    for name in ("missing", "empty"):
        assert ownership.require_replaceable(Directory(tmp_path), name, OWN) is None


def test_the_machines_of_a_cluster_replace_each_others_backups():
    one = replace(OWN, cluster_id="shared")
    assert one.is_same_cluster(replace(one, backup_id="4567", name="other", ca_key=b"rotated"))


def test_an_earlier_releases_backup_is_pruned_after_a_rotation(tmp_path):
    (tmp_path / NAME).write_bytes(archive_of(ca_key=ROTATED))
    retention.delete_own(Directory(tmp_path), [NAME], OWN)
    assert list(tmp_path.iterdir()) == []


def test_an_unreadable_file_is_kept_but_write_only_credentials_can_add_a_backup(tmp_path):
    for target, name in ((Unreadable(tmp_path), NAME), (WriteOnlyBucket(tmp_path), "b.tar.gz")):
        with pytest.raises(ClusterError, match="cannot be read"):
            ownership.require_replaceable(target, name, OWN)
        with pytest.raises(ClusterError, match="cannot be read"):
            retention.delete_own(target, [name], OWN)
    assert ownership.require_replaceable(WriteOnlyBucket(tmp_path), NAME, OWN) is None
