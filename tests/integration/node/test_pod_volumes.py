"""Pod volumes in a full cluster on each runtime, modeled on the Kubernetes conformance tests."""

import json
import os
import select
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from pybernetes.contracts import local_volumes
from tests.support.local_cluster import LocalCluster
from tests.support.scrapes import Scrape

pytestmark = [
    pytest.mark.needs("root"),
]

LIST_FILES = """
import json, os, sys
found = {}
for top in sorted(os.listdir("/v")):
    for folder, _, names in os.walk(f"/v/{top}", followlinks=True):
        for name in names:
            path = f"{folder}/{name}"
            if "/.." in path:
                continue
            try:
                text = open(path, "rb").read().decode("latin-1")
            except PermissionError:
                text = None
            info = os.stat(path)
            found[path[3:]] = [oct(info.st_mode & 0o777), info.st_gid, text]
print(json.dumps(found))
"""
WATCH = """
import os, time
def text(path):
    try:
        return open(f"/v/{path}").read()
    except FileNotFoundError:
        return None
wanted = {"created/key": "new", "updated/key": "value-2", "deleted/key": None}
wanted |= {"both/secret": "new", "about/notes": 'a="2"'}
while {path: text(path) for path in wanted} != wanted:
    time.sleep(0.1)
"""


def pod(name: str, program: str, volumes: dict[str, Any], **spec: Any) -> dict[str, Any]:
    """Return a pod that mounts each volume at /v/<name> and runs `program` once."""
    mounts = [{"name": each, "mountPath": f"/v/{each}"} for each in volumes]
    container = {
        "name": "main",
        "image": "python:3.14-slim",
        "command": ["python3", "-c", program],
        "volumeMounts": mounts,
        "resources": {"limits": {"memory": "64Mi"}, "requests": {"cpu": "100m"}},
    }
    pod_volumes = [{"name": each, **source} for each, source in volumes.items()]
    spec |= {"restartPolicy": "Never", "containers": [container], "volumes": pod_volumes}
    metadata = {"name": name, "annotations": {"a": "1"}, "labels": {"l": "x"}}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def apply(cluster: LocalCluster, *manifests: dict[str, Any]) -> None:
    cluster.kubectl("apply", "-f", "-", stdin=yaml.safe_dump_all(manifests))


def wait_for_state(cluster: LocalCluster, name: str, state: str) -> None:
    """Wait until a pod reaches `state`. On timeout, add `kubectl describe` output to the error."""
    try:
        cluster.kubectl("wait", f"pod/{name}", f"--for={state}", "--timeout=40s")
    except AssertionError as error:
        description = cluster.kubectl("describe", "pod", name)
        raise AssertionError(f"{error}\n{description}") from error


def wait_for_logs(cluster: LocalCluster, name: str) -> str:
    """Wait until a pod has succeeded and return its logs."""
    wait_for_state(cluster, name, "jsonpath={.status.phase}=Succeeded")
    return cluster.kubectl("logs", name)


def wait_unmounted(cluster: LocalCluster, text: str) -> None:
    """Wait until no line of mountinfo contains `text`. A pod's phase is reported before that."""
    mountinfo = Path("/proc/self/mountinfo")
    with mountinfo.open() as changes:
        while left := [line for line in mountinfo.read_text().splitlines() if text in line]:
            if not any(select.select([], [], [changes], 60)):
                warnings = cluster.kubectl("events", "--types=Warning")
                pytest.fail("\n".join(["Still mounted:", *left, warnings]))


def config(kind: str, name: str, **texts: str) -> dict[str, Any]:
    data = "data" if kind == "ConfigMap" else "stringData"
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, data: texts}


MAPPED = [{"key": "a", "path": "path/to/a", "mode": 0o400}]
NAME = {"path": "name", "fieldRef": {"fieldPath": "metadata.name"}}
LIMIT = {
    "path": "memory",
    "resourceFieldRef": {"containerName": "main", "resource": "limits.memory"},
}
REQUEST = {
    "path": "cpu",
    "resourceFieldRef": {
        "containerName": "main",
        "resource": "requests.cpu",
        "divisor": "1m",
    },
}
VOLUMES: dict[str, Any] = {
    "config": {"configMap": {"name": "volumes"}},
    "fixed": {"configMap": {"name": "volumes", "defaultMode": 0o400}},
    "mapped": {"configMap": {"name": "volumes", "items": MAPPED}},
    "secret": {"secret": {"secretName": "volumes", "defaultMode": 0o440}},
    "down": {"downwardAPI": {"items": [NAME | {"mode": 0o400}, LIMIT, REQUEST]}},
    "all": {
        "projected": {
            "sources": [
                {"secret": {"name": "volumes"}},
                {"configMap": {"name": "volumes", "items": MAPPED}},
                {"downwardAPI": {"items": [NAME, LIMIT]}},
            ]
        }
    },
}


def test_volume_files_have_the_specified_content_mode_and_group(
    cluster: LocalCluster,
) -> None:
    maps = config("ConfigMap", "volumes", a="1") | {"binaryData": {"b": "3q0="}}
    security_context = {"runAsUser": 1000, "fsGroup": 1001}
    apply(cluster, maps, config("Secret", "volumes", key="s"))
    apply(
        cluster,
        pod("as-root", LIST_FILES, VOLUMES),
        pod("as-user", LIST_FILES, VOLUMES, securityContext=security_context),
    )
    memory = str(64 << 20)
    texts = {
        "config/a": ("0o644", "1"),
        "config/b": ("0o644", "\xde\xad"),
        "fixed/a": ("0o400", "1"),
        "fixed/b": ("0o400", "\xde\xad"),
        "mapped/path/to/a": ("0o400", "1"),
        "secret/key": ("0o440", "s"),
        "down/name": ("0o400", "as-root"),
        "down/memory": ("0o644", memory),
        "down/cpu": ("0o644", "100"),
        "all/key": ("0o644", "s"),
        "all/path/to/a": ("0o400", "1"),
        "all/name": ("0o644", "as-root"),
        "all/memory": ("0o644", memory),
    }
    expected = {path: [mode, 0, text] for path, (mode, text) in texts.items()}
    assert json.loads(wait_for_logs(cluster, "as-root")) == expected
    # fsGroup makes every file readable by the group, and so by the user
    for path, attributes in expected.items():
        attributes[:2] = oct(int(attributes[0], 8) | 0o440), 1001
        attributes[2] = "as-user" if path.endswith("name") else attributes[2]
    assert json.loads(wait_for_logs(cluster, "as-user")) == expected


def test_volumes_are_updated_when_their_sources_change(cluster: LocalCluster) -> None:
    apply(cluster, config("ConfigMap", "updated", key="value-1"))
    apply(cluster, config("Secret", "deleted", key="value-1"))
    notes = {"path": "notes", "fieldRef": {"fieldPath": "metadata.annotations"}}
    late = {"name": "late", "optional": True, "items": [{"key": "key", "path": "secret"}]}
    volumes = {
        "created": {"configMap": {"name": "created", "optional": True}},
        "updated": {"configMap": {"name": "updated"}},
        "deleted": {"secret": {"secretName": "deleted", "optional": True}},
        "both": {"projected": {"sources": [{"secret": late}]}},
        "about": {"downwardAPI": {"items": [notes]}},
    }
    apply(cluster, pod("follows", WATCH, volumes))
    wait_for_state(cluster, "follows", "condition=Ready")
    apply(cluster, config("ConfigMap", "created", key="new"), config("Secret", "late", key="new"))
    apply(cluster, config("ConfigMap", "updated", key="value-2"))
    cluster.kubectl("delete", "secret", "deleted")
    applied = "kubectl.kubernetes.io/last-applied-configuration-"
    cluster.kubectl("annotate", "--overwrite", "pod", "follows", "a=2", applied)
    wait_for_logs(cluster, "follows")


@pytest.mark.quick
def test_containers_share_empty_dirs_and_mount_sub_paths(cluster: LocalCluster) -> None:
    manifest = pod(
        "shares", "", {"work": {"emptyDir": {}}, "memory": {"emptyDir": {"medium": "Memory"}}}
    )
    [reader] = manifest["spec"]["containers"]
    reader["command"] = [
        "sh",
        "-c",
        "cat /part/greeting /v/work/shares/greeting; stat -f -c %T /v/memory",
    ]
    reader["env"] = [{"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}]
    reader["volumeMounts"] += [{"name": "work", "mountPath": "/part", "subPathExpr": "$(POD)"}]
    writes = ["sh", "-c", "umask 0; echo hello > /v/work/greeting; stat -c %a /v/work/greeting"]
    inner = [{"name": "work", "mountPath": "/v/work", "subPath": "shares"}]
    writer = reader | {"name": "writer", "command": writes, "volumeMounts": inner}
    writer["securityContext"] = {"runAsUser": 1001}
    manifest["spec"]["initContainers"] = [writer]
    apply(cluster, manifest)
    assert wait_for_logs(cluster, "shares").split() == ["hello", "hello", "tmpfs"]
    assert cluster.kubectl("logs", "shares", "-c", "writer").split() == ["666"]


DRIVER = "folders.example.com"


@pytest.fixture
def disks(cluster: LocalCluster, tmp_path: Path) -> Iterator[Path]:
    """Run a CSI driver on node-1 and yield the directory that holds its volumes."""
    node = cluster.kubectl_json("get", "node", "node-1")
    data_dir = Path(node["metadata"]["annotations"][local_volumes.ROOT]).parent
    socket = data_dir / "plugins_registry" / "d.sock"  # Unix socket paths have a length limit
    args = ["-m", "pybernetes.testing.csi_driver", DRIVER, str(socket), str(tmp_path)]
    driver_spec = {"attachRequired": False, "volumeLifecycleModes": ["Persistent", "Ephemeral"]}
    apply(cluster, _storage("CSIDriver", DRIVER, driver_spec))
    with subprocess.Popen([sys.executable, *args]) as driver:
        try:
            condition = "--for=jsonpath={.spec.drivers[*].nodeID}=here"
            cluster.kubectl("wait", "csinode/node-1", "--for=create", "--timeout=20s")
            cluster.kubectl("wait", "csinode/node-1", condition, "--timeout=20s")
            yield tmp_path
        finally:
            driver.terminate()


def _storage(kind: str, name: str, spec: dict[str, Any]) -> dict[str, Any]:
    version = "storage.k8s.io/v1" if kind == "CSIDriver" else "v1"
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def test_csi_volumes_are_mounted_expanded_and_unmounted(cluster: LocalCluster, disks: Path) -> None:
    (disks / "disk").mkdir()
    common = {"accessModes": ["ReadWriteOncePod"], "storageClassName": ""}
    pv_spec = {"capacity": {"storage": "1Gi"}, "csi": {"driver": DRIVER, "volumeHandle": "disk"}}
    pvc_spec = {"resources": {"requests": {"storage": "1Gi"}}, "volumeName": "folder"}
    volume = _storage("PersistentVolume", "folder", common | pv_spec)
    apply(cluster, volume, _storage("PersistentVolumeClaim", "folder", common | pvc_spec))
    volumes = {
        "claimed": {"persistentVolumeClaim": {"claimName": "folder"}},
        "inline": {"csi": {"driver": DRIVER}},
    }
    write = "open('/v/claimed/file', 'w').write('kept'); open('/v/inline/file', 'w').write('1')"
    manifest = pod("mounts", write, volumes, nodeName="node-1", terminationGracePeriodSeconds=1)
    [writer] = manifest["spec"]["containers"]
    manifest["spec"]["initContainers"] = [writer | {"name": "writer"}]
    writer["command"] = ["python3", "-c", "import signal; signal.pause()"]
    apply(cluster, manifest)
    wait_for_state(cluster, "mounts", "condition=Ready")
    capacity_patch = '{"spec":{"capacity":{"storage":"2Gi"}}}'
    resize_pending = (
        '{"status":{"conditions":[{"type":"FileSystemResizePending","status":"True"}]}}'
    )
    cluster.kubectl("patch", "pv/folder", f"-p={capacity_patch}")
    cluster.kubectl("patch", "pvc/folder", "--subresource=status", f"-p={resize_pending}")
    cluster.kubectl("annotate", "pod/mounts", "look=again")
    size = "--for=jsonpath={.status.capacity.storage}=2Gi"
    cluster.kubectl("wait", "pvc/folder", size, "--timeout=30s")
    cluster.kubectl("delete", "pod/mounts", "pvc/folder", "pv/folder", "--timeout=30s")
    assert (disks / "disk" / "file").read_text() == "kept"
    assert str(disks) not in Path("/proc/self/mountinfo").read_text()
    apply(cluster, pod("ends", "", {"inline": volumes["inline"]}, nodeName="node-1"))
    wait_for_logs(cluster, "ends")
    wait_unmounted(cluster, str(disks))  # another pod may need the volume before this is deleted


@pytest.fixture
def empty_disk(tmp_path: Path) -> Iterator[str]:
    """A loop device without a file system."""
    with (tmp_path / "disk").open("wb") as file:
        file.truncate(16 << 20)
    command = ["losetup", "--find", "--show", str(tmp_path / "disk")]
    losetup = subprocess.run(command, capture_output=True, text=True, check=False)
    if losetup.returncode:
        pytest.skip(f"no loop device: {losetup.stderr}")
    yield losetup.stdout.strip()
    subprocess.run(["losetup", "--detach", losetup.stdout.strip()], check=True)


def create_local_pvc(
    cluster: LocalCluster, name: str, local: dict[str, str], size: str, mode: str = "Filesystem"
) -> None:
    """Create a local PV that every node can use, and a PVC of the same name for it."""
    linux = {"key": "kubernetes.io/os", "operator": "Exists"}
    common = {"accessModes": ["ReadWriteOnce"], "storageClassName": "", "volumeMode": mode}
    volume = {
        "capacity": {"storage": size},
        "local": local,
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [linux]}]}},
    }
    claim = {"volumeName": name, "resources": {"requests": {"storage": size}}}
    apply(cluster, _storage("PersistentVolume", name, common | volume))
    apply(cluster, _storage("PersistentVolumeClaim", name, common | claim))


def pvc_bytes(cluster: LocalCluster, name: str, figure: str) -> float:
    """Return `kubelet_volume_stats_FIGURE_bytes` of a PVC. Its pod must have the same name."""
    node = cluster.kubectl("get", "pod", name, "-o=jsonpath={.spec.nodeName}")
    scrape = Scrape(cluster.kubectl("get", "--raw", f"/api/v1/nodes/{node}/proxy/metrics"))
    metric = f"kubelet_volume_stats_{figure}_bytes"
    assert name in scrape.values(metric, "persistentvolumeclaim")
    return scrape.sum(metric, persistentvolumeclaim=name)


def test_metrics_cover_a_pvc_that_only_a_sidecar_mounts_at_a_relative_path(
    cluster: LocalCluster,
) -> None:
    create_local_pvc(cluster, "side", {"path": "/mnt"}, "1Mi")
    volumes = {"disk": {"persistentVolumeClaim": {"claimName": "side"}}}
    manifest = pod("side", "import time; time.sleep(600)", volumes, terminationGracePeriodSeconds=0)
    main = manifest["spec"]["containers"][0]
    main["volumeMounts"] = []
    mounts = [{"name": "disk", "mountPath": "disk"}]
    sidecar = main | {"name": "sidecar", "restartPolicy": "Always", "volumeMounts": mounts}
    manifest["spec"]["initContainers"] = [sidecar]
    apply(cluster, manifest)
    wait_for_state(cluster, "side", "condition=Ready")

    capacity = pvc_bytes(cluster, "side", "capacity")
    cluster.kubectl("delete", "pod", "side")
    assert capacity == shutil.disk_usage(cluster.data_dir).total


def test_metrics_of_a_block_pvc_have_only_the_size_of_its_device(
    cluster: LocalCluster, empty_disk: str
) -> None:
    # The PV understates the device's 16 MiB, to show where the metric comes from.
    create_local_pvc(cluster, "raw", {"path": empty_disk}, "1Mi", mode="Block")
    volumes = {"disk": {"persistentVolumeClaim": {"claimName": "raw"}}}
    program = "import time; time.sleep(600)"
    manifest = pod("raw", program, volumes, terminationGracePeriodSeconds=0)
    devices = [{"name": "disk", "devicePath": "/dev/disk"}]
    manifest["spec"]["containers"][0] |= {"volumeMounts": [], "volumeDevices": devices}
    apply(cluster, manifest)
    wait_for_state(cluster, "raw", "condition=Ready")

    sizes = [pvc_bytes(cluster, "raw", figure) for figure in ("capacity", "available")]
    cluster.kubectl("delete", "pod", "raw")
    assert sizes == [16 << 20, 0]


@pytest.mark.needs("mkfs.ext4")
def test_local_pv_on_a_block_device_is_formatted_once_and_mounted(
    cluster: LocalCluster, empty_disk: str
) -> None:
    create_local_pvc(cluster, "block", {"path": empty_disk}, "16Mi")
    program = "print(1, file=open('/v/disk/log', 'a')); print(open('/v/disk/log').read())"
    volumes = {"disk": {"persistentVolumeClaim": {"claimName": "block"}}}
    for name, lines in (("formats", ["1"]), ("mounts", ["1", "1"])):
        apply(cluster, pod(name, program, volumes, securityContext={"runAsUser": 7, "fsGroup": 8}))
        assert wait_for_logs(cluster, name).split() == lines
    wait_unmounted(cluster, f"{empty_disk} ")


@pytest.mark.parametrize(
    "fs_type",
    [
        pytest.param("xfs", marks=pytest.mark.needs("mkfs.xfs")),
        pytest.param("ext2", marks=pytest.mark.needs("mkfs.ext4")),
    ],
)
def test_file_system_of_a_local_pv_grows_or_the_pvc_says_why_not(
    cluster: LocalCluster, empty_disk: str, tmp_path: Path, fs_type: str
) -> None:
    def resize_disk(size_mib: int) -> None:
        os.truncate(tmp_path / "disk", size_mib << 20)
        subprocess.run(["losetup", "--set-capacity", empty_disk], check=True)

    def patch(kind: str, tree: dict[str, Any], *options: str) -> None:
        cluster.kubectl("patch", kind, fs_type, "-p", json.dumps(tree), *options)

    resize_disk(320)  # xfs needs 300 MiB
    create_local_pvc(cluster, fs_type, {"path": empty_disk, "fsType": fs_type}, "320Mi")
    volumes = {"disk": {"persistentVolumeClaim": {"claimName": fs_type}}}
    program = "import time; time.sleep(600)"
    apply(cluster, pod(fs_type, program, volumes, terminationGracePeriodSeconds=0))
    wait_for_state(cluster, fs_type, "condition=Ready")
    resize_disk(640)
    size = {"storage": "640Mi"}
    patch("pv", {"spec": {"capacity": size}})
    pending = {"storage": "NodeResizePending"}
    status = {"allocatedResources": size, "allocatedResourceStatuses": pending}
    patch("pvc", {"status": status}, "--subresource=status")
    cluster.kubectl("annotate", "pod", fs_type, "sync=now")
    grows = fs_type == "xfs"
    state = "jsonpath={.status.capacity.storage}=640Mi" if grows else "condition=NodeResizeError"
    cluster.kubectl("wait", f"pvc/{fs_type}", f"--for={state}", "--timeout=90s")
    measure = "import shutil; print(shutil.disk_usage('/v/disk').total >> 20)"
    size_mib = int(cluster.kubectl("exec", fs_type, "--", "python3", "-c", measure))
    assert (size_mib > 320) == grows
    cluster.kubectl("delete", "pod", fs_type)
    wait_unmounted(cluster, f"{empty_disk} ")
