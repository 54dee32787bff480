"""A CSI driver runs in a pod whose manifest names /var/lib/kubelet."""

import sys
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest

from pybernetes.linux import mounting
from pybernetes.testing import csi_driver
from tests.support.image_layers import archive, host_libraries, host_programs, layer
from tests.support.local_cluster import LocalCluster, running
from tests.support.python_image import ENV, IMAGE, python_layer
from tests.support.waiting import until

from .test_pod_volumes import _storage, apply, pod, wait_for_logs, wait_for_state

pytestmark = pytest.mark.needs("root", "kubectl")

DRIVER = """
import asyncio, os, sys
from pybernetes.testing import csi_driver as csi
name, top = sys.argv[1], "/var/lib/kubelet"
socket = f"{top}/plugins/{name}/csi.sock"

class Driver(csi.FolderDriver):
    async def GetInfo(self, request, context):
        info = await super().GetInfo(request, context)
        info.endpoint = socket
        return info

async def main():
    os.makedirs(f"{top}/plugins/{name}/disk", exist_ok=True)
    disks = csi.Path(socket).parent
    (disks / "disk/file").write_text(name)
    driver = Driver(name, disks, [csi.Feature.STAGE_UNSTAGE_VOLUME])
    registration = f"{top}/plugins_registry/{name}.sock"
    async with csi.running(driver, socket), csi.running(driver, registration):
        await asyncio.Event().wait()

asyncio.run(main())
"""
PYTHON = {sys.prefix, sys.base_prefix, str(Path(csi_driver.__file__).parents[2])}


def driver_image() -> bytes:
    """Return the Python image, with what the driver runs and what the mounted grpcio links."""
    libraries = host_libraries(list(Path(grpc.__file__).parent.rglob("*.so")))
    layers = (python_layer(), layer(*libraries), layer(*host_programs("mount", "umount", "cat")))
    return archive(IMAGE, *layers, Env=list(ENV))


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """A cluster whose data directory is on a shared mount, whatever the host's are."""
    top = tmp_path_factory.mktemp("shared")
    mounting.mount(str(top), top, flags=mounting.MS.BIND)
    try:
        for flags in (mounting.MS.PRIVATE, mounting.MS.SHARED):
            mounting.mount("none", top, flags=flags)
        with running(LocalCluster(top / "c"), f"--mount={','.join(PYTHON)}") as cluster:
            cluster.load(driver_image())
            yield cluster
    finally:
        mounting.unmount_below(top)


@pytest.mark.parametrize(
    ("name", "entries"), [("parts", ["/plugins", "/plugins_registry", "/pods"]), ("whole", [""])]
)
def test_a_driver_with_the_kubelets_paths_mounts_and_unmounts_a_volume(
    node: LocalCluster, name: str, entries: list[str]
) -> None:
    paths = [f"/var/lib/kubelet{each}" for each in entries] + sorted(PYTHON)
    volumes = {f"v{n}": {"hostPath": {"path": x, "type": "Directory"}} for n, x in enumerate(paths)}
    driver = pod(f"driver-{name}", "", volumes)
    driver["spec"]["restartPolicy"] = "Always"
    [container] = driver["spec"]["containers"]
    container["command"] = [sys.executable, "-c", DRIVER, name]
    container |= {"securityContext": {"privileged": True}, "resources": {}}
    for mount, path in zip(container["volumeMounts"], paths, strict=True):
        mount["mountPath"] = path
        mount["mountPropagation"] = "None" if path in PYTHON else "Bidirectional"
    common = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
    volume = {"capacity": {"storage": "1Gi"}, "csi": {"driver": name, "volumeHandle": "disk"}}
    claim = {"resources": {"requests": {"storage": "1Gi"}}, "volumeName": name}
    apply(node, _storage("CSIDriver", name, {"attachRequired": False}), driver)
    apply(node, _storage("PersistentVolume", name, common | volume))
    apply(node, _storage("PersistentVolumeClaim", name, common | claim))
    wait_for_state(node, f"driver-{name}", "condition=Ready")
    claimed = {"disk": {"persistentVolumeClaim": {"claimName": name}}}
    apply(node, pod(name, "print(open('/v/disk/file').read())", claimed))
    assert wait_for_logs(node, name) == f"{name}\n"
    if name == "whole":
        assert_mounted_again_after_a_reboot(node, claimed)
    node.kubectl("delete", "pod", name)
    until(lambda: [x for x in mounting.below(node.data_dir) if "globalmount" in str(x.path)], [])


def assert_mounted_again_after_a_reboot(node: LocalCluster, claimed: dict) -> None:
    reader = pod("reader", "import time; open('/v/disk/file'); time.sleep(99)", claimed)
    reader["spec"]["restartPolicy"] = "Always"
    apply(node, reader)
    wait_for_state(node, "reader", "condition=Ready")
    node.down()
    assert mounting.below(node.data_dir) == []
    node.up()
    wait_for_state(node, "reader", "jsonpath={.status.containerStatuses[0].restartCount}=1")
    assert node.kubectl("exec", "reader", "--", "cat", "/v/disk/file") == "whole"
    node.kubectl("delete", "pod", "reader", "--now")
