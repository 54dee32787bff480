"""Resolving PVCs and hostPath volumes on the node."""

import os
from pathlib import Path
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import PersistentVolume, PersistentVolumeClaim, Pod
from pybernetes.contracts import local_volumes
from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.rules import volumes as words
from pybernetes.services.nodeagent.core.pods.environment import NotMounted, References
from pybernetes.services.nodeagent.core.volumes.contents import contents
from pybernetes.services.nodeagent.core.volumes.csi import applies_fs_group
from pybernetes.services.nodeagent.core.volumes.kinds import Csi, Host, Local, Remote
from pybernetes.services.nodeagent.core.volumes.mounts import mounts
from pybernetes.services.nodeagent.core.volumes.pvc import GID_ANNOTATION, annotated_groups
from pybernetes.services.nodeagent.volumes import files as volumes
from tests.support import builders

PROVISIONER_ANNOTATIONS = {words.PROVISIONED_BY: local_volumes.PROVISIONER}


def pod(**overrides: Any) -> Pod:
    """Return a pod on node-1 that mounts the PVC `data`."""
    container = {"name": "main", "volumeMounts": [{"name": "v", "mountPath": "/data"}]}
    volume = {"name": "v", "persistentVolumeClaim": {"claimName": "data"} | overrides}
    return builders.pod(node="node-1", containers=[container], volumes=[volume])


def references(
    path: Path | None = None, *, phase: str = "Bound", node: str = "node-1", **spec: Any
) -> References:
    """Return the PVC, bound to a local PV whose directory does not exist yet."""
    meta = {"name": "data", "namespace": "default", "uid": "c1"}
    tree = {"metadata": meta, "spec": {"volumeName": "pv"}, "status": {"phase": phase}}
    pvc = msgspec.convert(tree, PersistentVolumeClaim)
    meta = {
        "name": "pv",
        "labels": {local_volumes.NODE: node},
        "annotations": PROVISIONER_ANNOTATIONS,
    }
    spec = {"local": {"path": str(path)}} | spec
    spec["claimRef"] = {"namespace": "default", "name": "data", "uid": "c1"}
    volume = msgspec.convert({"metadata": meta, "spec": spec}, PersistentVolume)
    return References(claims={"data": pvc}, persistent_volumes={"pv": volume})


def test_a_raw_block_volume_that_cannot_be_set_up_has_an_event_of_its_own(tmp_path: Path) -> None:
    container = {"name": "main", "volumeDevices": [{"name": "v", "devicePath": "/dev/data"}]}
    volume = {"name": "v", "persistentVolumeClaim": {"claimName": "data"}}
    user = builders.pod(node="node-1", containers=[container], volumes=[volume])
    resolved = list(contents(user, references(tmp_path / "none", volumeMode="Block"), "", ""))
    with pytest.raises(NotMounted, match='EvalHostSymlinks failed for volume "pv"') as error:
        volumes.prepare(tmp_path / "pod", resolved, fs_group=None, owners=REAL_OWNERS)
    assert error.value.event == "FailedMapVolume"


def test_local_pv_directory_is_created_once_and_keeps_its_data(tmp_path: Path) -> None:
    path = tmp_path / "kept" / "pv"
    for text in ("first", "second"):
        resolved = list(contents(pod(), references(path), "", ""))
        volume_paths = volumes.prepare(
            tmp_path / "pod", resolved, fs_group=os.getgid(), owners=REAL_OWNERS
        )
        assert volume_paths == {"v": path}
        with (path / "log").open("a") as log:
            log.write(text)
        volumes.remove(tmp_path / "pod")
    assert (path / "log").read_text() == "firstsecond"
    assert path.stat().st_mode & 0o777 == 0o777


def test_read_only_pvc_is_mounted_read_only(tmp_path: Path) -> None:
    subject = pod(readOnly=True)
    resolved = list(contents(subject, references(tmp_path / "pv"), "", ""))
    (mount,) = mounts(subject.spec.containers[0], {}, resolved)
    assert mount.read_only


@pytest.mark.parametrize(
    ("found", "message"),
    [
        (References(claims={"data": None}), 'persistentvolumeclaims "data" not found'),
        (references(phase="Pending"), "error processing PVC default/data: PVC is not bound"),
        (references(node="node-2"), "it is on node-2"),
        (references(volumeMode="Block"), "volumeMode Block, but is specified in volumeMounts"),
        (references(local=None), 'SetUp failed for volume "pv" : no volume plugin matched'),
    ],
)
def test_unmountable_pvc_raises_not_mounted_with_the_reason(
    found: References, message: str
) -> None:
    with pytest.raises(NotMounted) as caught:
        list(contents(pod(), found, "", ""))
    assert message in str(caught.value)


def test_pvc_resolves_to_a_local_nfs_or_csi_volume() -> None:
    def resolve(found: References) -> object:
        [content] = contents(pod(readOnly=True), found, "", "")
        return content

    assert resolve(references(local={"path": "/d"}, volumeMode="Filesystem")) == Local(
        "v", "/d", read_only=True, may_create=True, volume="pv"
    )
    nfs = {"server": "files", "path": "/a"}
    assert resolve(references(local=None, nfs=nfs, mountOptions=["soft"])) == Remote(
        "v", "nfs", "files:/a", ("soft",), read_only=True, volume="pv"
    )
    secret = {"namespace": "kube-system", "name": "key"}
    disk = {"driver": "disk.example.com", "volumeHandle": "1", "nodeStageSecretRef": secret}
    assert resolve(references(local=None, csi=disk, accessModes=["ReadWriteOncePod"])) == Csi(
        name="v",
        driver="disk.example.com",
        handle="1",
        volume="pv",
        is_exclusive=True,
        access_mode="ReadWriteOncePod",
        read_only=True,
        stage_secret=("kube-system", "key"),
    )


def test_host_path_is_created_or_checked_according_to_its_type(tmp_path: Path) -> None:
    (tmp_path / "file").touch()

    def prepare(name: str, type_: str) -> Path:
        host = Host("v", str(tmp_path / name), type_)
        return volumes.prepare(tmp_path / "pod", [host], owners=REAL_OWNERS)["v"]

    assert prepare("any/new", "").is_dir()
    assert prepare("made", "DirectoryOrCreate").is_dir()
    assert prepare("text", "FileOrCreate").is_file()
    for name, type_, description in (
        ("file", "Directory", "directory"),
        ("gone", "File", "file"),
        ("file", "Socket", "socket file"),
        ("file", "BlockDevice", "block device"),
    ):
        text = f"hostPath type check failed: {tmp_path / name} is not a {description}"
        with pytest.raises(NotMounted, match=text):
            prepare(name, type_)
    with pytest.raises(NotMounted, match="No such file or directory"):
        prepare("gone/text", "FileOrCreate")


@pytest.mark.parametrize(
    ("modes", "applies"),
    [
        (["ReadWriteOncePod"], True),
        (["ReadOnlyMany", "ReadWriteOnce"], True),
        (["ReadWriteMany"], False),
    ],
)
def test_fs_group_applies_only_with_a_single_writer_access_mode(
    modes: list[str], applies: bool
) -> None:
    disk = {"driver": "disk.example.com", "volumeHandle": "1", "fsType": "ext4"}
    [content] = contents(pod(), references(local=None, csi=disk, accessModes=modes), "", "")
    assert applies_fs_group(content, None) is applies


def test_pvc_directory_is_accessible_to_containers_but_not_host_users(tmp_path: Path) -> None:
    path = tmp_path / "local-volumes" / "pv"
    volumes.prepare(tmp_path / "pod", contents(pod(), references(path), "", ""), owners=REAL_OWNERS)
    assert [each.stat().st_mode & 0o777 for each in (path.parent, path)] == [0o700, 0o777]


@pytest.mark.parametrize(
    ("text", "groups"), [("1234", [1234]), ("", []), ("staff", []), ("-1", []), ("4294967296", [])]
)
def test_the_gid_annotation_of_a_mounted_pv_is_a_group(text: str, groups: list[int]) -> None:
    tree = {"metadata": {"name": "pv", "annotations": {GID_ANNOTATION: text}}}
    pvs = {"pv": msgspec.convert(tree, PersistentVolume)}
    found = References(claims=references().claims, persistent_volumes=pvs)
    assert annotated_groups(pod(), pod().spec.volumes, found) == groups
    assert annotated_groups(pod(), (), found) == []
