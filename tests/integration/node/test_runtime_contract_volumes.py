"""The volume mount contract of every runtime that can mount volumes."""

import asyncio
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.linux import mounting
from pybernetes.services.nodeagent.core.pods.environment import References
from pybernetes.services.nodeagent.core.pods.security import Security
from pybernetes.services.nodeagent.core.volumes.contents import contents
from pybernetes.services.nodeagent.core.volumes.kinds import Local
from pybernetes.services.nodeagent.core.volumes.mounts import devices, mounts
from pybernetes.services.nodeagent.runtime.protocol import BoundMount, ContainerConfig, StartError
from pybernetes.services.nodeagent.volumes import files, layers
from tests.support import builders
from tests.support.runtime_bench import IMAGE, Bench
from tests.support.waiting import eventually


@pytest.fixture
def root(bench: Bench, tmp_path: Path) -> Path:
    """The pod's volume directory. The runtime's fixture removes it."""
    if bench.runtime.name == "fake" or bench.address.startswith("127."):
        pytest.skip("this runtime mounts nothing")
    return tmp_path / "volumes" / "u"


def bind(root: Path, volumes: dict[str, Any], *mounted: dict[str, Any]) -> list[BoundMount]:
    """Prepare `volumes` and return the bind mounts for the given volumeMounts."""
    container = {"name": "main", "volumeMounts": list(mounted)}
    pod_volumes = [{"name": name, **source} for name, source in volumes.items()]
    pod = builders.pod(containers=[container], volumes=pod_volumes)
    sources = list(contents(pod, References(), "", ""))
    volume_mounts = mounts(pod.spec.containers[0], {}, sources)
    return files.bind(
        root,
        "main",
        volume_mounts,
        files.prepare(root, sources, owners=REAL_OWNERS),
        owners=REAL_OWNERS,
    )


EMPTY: dict[str, Any] = {"emptyDir": {}}
MEMORY: dict[str, Any] = {"emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}}


async def test_empty_dir_honors_medium_size_limit_sub_path_and_read_only(
    bench: Bench, root: Path
) -> None:
    await bench.sandbox()
    try:
        bound = bind(
            root,
            {"disk": EMPTY, "memory": MEMORY},
            {"name": "disk", "mountPath": "/disk"},
            {"name": "disk", "mountPath": "/disk/inner", "subPath": "a/b"},
            {"name": "memory", "mountPath": "/memory"},
            {"name": "memory", "mountPath": "/fixed", "readOnly": True},
        )
        lines = await bench.run(
            "stat -c %a /disk /memory; stat -f -c %T /memory; echo 1 > /disk/inner/file;"
            " cat /disk/a/b/file; head -c 2000000 /dev/zero > /memory/big || echo full;"
            " touch /fixed/file || echo fixed",
            mounts=bound,
        )
        tmpfs = "tmpfs"
        full = "full"
        fixed = "fixed"
        results = [line for line in lines if ":" not in line]
        assert results == ["777", "1777", tmpfs, "1", full, fixed]
    finally:
        await bench.runtime.remove_sandbox(bench.uid)
        files.remove(root)


async def test_volume_mount_overrides_the_generated_etc_files(bench: Bench, root: Path) -> None:
    root.mkdir(parents=True)
    (root / "text").write_text("mine\n")
    await bench.sandbox(hosts="127.0.0.1 localhost\n", resolv_conf="nameserver 10.0.0.1\n")
    paths = ("/etc/hosts", "/etc/resolv.conf", "/etc/hostname")
    bound = [BoundMount(str(root / "text"), path) for path in paths]
    assert await bench.run(f"cat {' '.join(paths)}", mounts=bound) == ["mine"] * 3
    lines = await bench.run(f"cat {' '.join(paths)}")
    assert lines == ["127.0.0.1 localhost", "nameserver 10.0.0.1", "web"]


async def test_containers_share_resolv_conf_and_hosts(bench: Bench, root: Path) -> None:
    await bench.sandbox(hosts="127.0.0.1 localhost\n", resolv_conf="nameserver 10.0.0.1\n")
    await bench.run("echo search vpn > /etc/resolv.conf; echo ::1 db > /etc/hosts", name="init")
    assert await bench.run("cat /etc/resolv.conf /etc/hosts") == ["search vpn", "::1 db"]


async def test_host_to_container_propagation_exposes_later_host_mounts(
    bench: Bench, root: Path
) -> None:
    await bench.sandbox()
    try:
        mount = {"name": "disk", "mountPath": "/disk"}
        [propagated] = bind(root, {"disk": EMPTY}, mount | {"mountPropagation": "HostToContainer"})
        [private] = bind(root, {"disk": EMPTY}, mount)
        wait = "while [ ! -e /disk/go ]; do sleep 0.05; done; ls /disk/below"
        (root / "disk" / "below").mkdir()

        async def visible_files(bound: BoundMount, name: str) -> list[str]:
            (root / "disk" / "go").unlink(missing_ok=True)
            container_run = bench.run(f"echo up > /disk/up; {wait}", mounts=[bound], name=name)
            return await mount_while_running(root / "disk", container_run)

        assert await visible_files(propagated, "to") == ["file"]
        assert await visible_files(private, "apart") == []
    finally:
        await bench.runtime.remove_sandbox(bench.uid)
        files.remove(root)


async def mount_while_running(directory: Path, container_run: Any) -> list[str]:
    """Mount a tmpfs inside `directory` once the container is up, and return its output."""
    task = asyncio.create_task(container_run)
    await eventually((directory / "up").exists)
    (directory / "up").unlink()
    mounting.mount("tmpfs", directory / "below", "tmpfs")
    (directory / "below" / "file").touch()
    (directory / "go").touch()
    lines: list[str] = await task
    mounting.unmount(directory / "below")
    return lines


async def test_image_volume_is_mounted_or_reported_as_unsupported(bench: Bench, root: Path) -> None:
    await bench.sandbox()
    config = ContainerConfig(name="files", attempt=0, image=IMAGE)
    if bench.runtime.name != "docker":
        with pytest.raises(StartError, match="volume files: this"):
            await bench.runtime.image_layers(bench.uid, config)
        return
    for _ in range(2):
        image_layers = await bench.runtime.image_layers(bench.uid, config)
    try:
        source = layers.mount(image_layers, root / "files", REAL_OWNERS)
        bound = BoundMount(str(source), "/files", read_only=True)
        [program] = await bench.run("ls /files/bin/sh", mounts=[bound])
        assert program == "/files/bin/sh"
        assert list((await bench.runtime.inspect(bench.uid)).runs) == ["main"]
    finally:
        await bench.runtime.remove_sandbox(bench.uid)
        files.remove(root)
    assert bench.uid not in await bench.runtime.pods()


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[str]:
    """A loop device backed by a file."""
    (tmp_path / "disk").write_bytes(b"first\n".ljust(1 << 20, b"\0"))
    losetup = subprocess.run(
        ["losetup", "--find", "--show", str(tmp_path / "disk")], capture_output=True, check=False
    )
    if losetup.returncode:
        pytest.skip(f"no loop device: {losetup.stderr.decode()}")
    device = losetup.stdout.decode().strip()
    yield device
    subprocess.run(["losetup", "--detach", device], check=True)


async def test_block_volume_appears_as_a_device(bench: Bench, root: Path, disk: str) -> None:
    await bench.sandbox()
    sources = [Local("disk", disk, is_device=True)]
    container = builders.pod(
        containers=[{"name": "main", "volumeDevices": [{"name": "disk", "devicePath": "/dev/xda"}]}]
    ).spec.containers[0]
    block_devices = devices(container, files.prepare(root, sources, owners=REAL_OWNERS))
    write = "head -n 1 /dev/xda; printf second | dd of=/dev/xda conv=notrunc,fsync 2>/dev/null"
    assert await bench.run(write, devices=block_devices) == ["first"]
    with open(disk, "rb") as device:
        assert device.read(6) == b"second"


MOUNT = """
import ctypes, pathlib
assert ctypes.CDLL(None).mount(b"tmpfs", b"/disk/below", b"tmpfs", 0, None) == 0
pathlib.Path("/disk/below/file").touch()
pathlib.Path("/disk/up").touch()
while not pathlib.Path("/disk/go").exists():
    pass
"""


async def test_bidirectional_propagation_exposes_container_mounts_to_the_host(
    bench: Bench, root: Path
) -> None:
    await bench.sandbox()
    try:
        mounted = {"name": "disk", "mountPath": "/disk", "mountPropagation": "Bidirectional"}
        bound = bind(root, {"disk": EMPTY}, mounted)
        (root / "disk" / "below").mkdir()
        container_run = asyncio.create_task(
            bench.run(
                f"exec python3 -c '{MOUNT}'", mounts=bound, security=Security(add=("SYS_ADMIN",))
            )
        )
        await eventually((root / "disk" / "up").exists)
        assert (root / "disk" / "below" / "file").exists()
        (root / "disk" / "go").touch()
        assert await container_run == []
    finally:
        await bench.runtime.remove_sandbox(bench.uid)
        files.remove(root)
    assert mounting.below(root) == []
