"""Pod features on the daemon-based runtimes: Docker and containerd."""

import asyncio
import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from pybernetes.engine.core.logins import Login
from pybernetes.engine.core.references import parse
from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.linux import mounting
from pybernetes.services.nodeagent.core.images.garbage import Policy, removable_images
from pybernetes.services.nodeagent.core.pods.observed import Limits
from pybernetes.services.nodeagent.core.pods.security import Security
from pybernetes.services.nodeagent.runtime.docker import loaded
from pybernetes.services.nodeagent.runtime.docker.engine import connect
from pybernetes.services.nodeagent.runtime.docker.images import DockerImages
from pybernetes.services.nodeagent.runtime.protocol import (
    BoundMount,
    ContainerConfig,
    StartError,
)
from pybernetes.services.nodeagent.volumes import layers
from tests.support.image_layers import Entry, busybox, image, layer
from tests.support.image_registry import ImageRegistry
from tests.support.local_containerd import PAUSE, local_containerd
from tests.support.requirements import require_runtime
from tests.support.runtime_bench import IMAGE, WITHIN_S, Bench, running


@pytest.fixture
def strict() -> bool:
    return True


@pytest.fixture(params=[pytest.param("docker", marks=pytest.mark.docker), "cri"])
async def bench(
    request: pytest.FixtureRequest, tmp_path: Path, strict: bool
) -> AsyncIterator[Bench]:
    require_runtime(request.param)
    socket = request.getfixturevalue("containerd") if request.param == "cri" else ""
    async with running(request.param, tmp_path, socket, strict=strict) as test_bench:
        yield test_bench


async def remove_image(bench: Bench, name: str) -> None:
    """Remove an image that a test has pulled."""
    for each in await bench.runtime.images():
        if name in each.names:
            await bench.runtime.remove_image(each.id)


async def test_pod_may_mount_etc_hosts_and_set_limits_above_node_capacity(
    bench: Bench, tmp_path: Path
) -> None:
    (tmp_path / "hosts").write_text("10.0.0.1 mine\n")
    await bench.sandbox(hosts="10.0.0.2 kubelet's\n", resolv_conf="search here\n")
    mount = BoundMount(str(tmp_path / "hosts"), "/etc/hosts")
    limits = Limits(cpu_milli=64_000)
    output = await bench.run("cat /etc/hosts /etc/resolv.conf", mounts=[mount], limits=limits)
    assert output == ["10.0.0.1 mine", "search here"]


async def test_shared_pid_namespace_reaps_zombies(bench: Bench) -> None:
    await bench.sandbox(share_processes=True)
    orphan = "sh -c 'sh -c \"exit 0\" & exec true' & wait; sleep 0.2; cat /proc/[0-9]*/stat"
    output = await bench.run(orphan)
    assert output[0].startswith("1 (pause)")
    assert [line for line in output if " Z " in line] == []


@pytest.mark.parametrize("strict", [False], ids=["no-strict"])
async def test_loaded_image_is_not_pulled(bench: Bench) -> None:
    if bench.kind == "docker":
        async with connect() as docker:
            details = await docker.images.inspect(IMAGE)
        if details["RepoDigests"]:  # as in the containerd image store, where it takes `load`
            loaded.record(bench.node.data_dir / "images", parse(IMAGE), details["Id"])
    await bench.sandbox()
    assert await bench.run("echo hello", pull_policy="Always") == ["hello"]


async def test_closing_an_exec_session_kills_its_process_tree(
    bench: Bench,
) -> None:
    await bench.sandbox()
    await bench.start_program("for-ever")
    command = ["sh", "-c", "sleep 777 & echo on; wait"]
    session = await bench.runtime.exec(bench.uid, "main", command, tty=False, stdin=False)
    async for _, data in session.output():
        assert data == b"on\n"
        break
    await session.close()
    list_processes = "for each in /proc/[0-9]*/cmdline; do tr '\\0' ' ' <$each; echo; done"
    # killed processes take a moment to exit on a busy machine
    async with asyncio.timeout(WITHIN_S):
        while "sleep 777 " in await bench.command(list_processes):
            pass


async def test_tty_input_reaches_the_process_unbuffered(bench: Bench) -> None:
    await bench.sandbox()
    await bench.start_program("for-ever")
    read = ["python3", "-c", "import os,tty; tty.setraw(0); print('on'); print(os.read(0, 1))"]
    session = await bench.runtime.exec(bench.uid, "main", read, tty=True, stdin=True)
    output = b""
    try:
        async with asyncio.timeout(WITHIN_S):
            async for _, data in session.output():
                output += data
                if output == b"on\n":
                    await session.write(b"\x10")  # Ctrl-P
    finally:
        await session.close()
    assert b"b'\\x10'" in output


async def test_image_user_and_stop_signal_are_honored(
    bench: Bench, registry: ImageRegistry
) -> None:
    name = registry.add("team/web:1", image(busybox(), StopSignal="SIGINT", User="web"))
    await bench.sandbox()
    script = "trap 'exit 5' INT; trap '' TERM; echo on; while :; do :; done"
    config = ContainerConfig(
        name="main", attempt=0, image=name, command=["sh", "-c", script], user=5
    )
    try:
        await bench.runtime.start_container(bench.uid, config)
        async for line in bench.runtime.logs(bench.uid, "main", 0, follow=True):
            assert line.text == b"on\n"
            break
        await bench.runtime.stop_container(bench.uid, "main", WITHIN_S)
        run = (await bench.runtime.inspect(bench.uid)).newest("main")
        assert run is not None
        assert run.exit_code == 5
        with pytest.raises(StartError, match=r"image has non-numeric user \(web\), cannot verify"):
            await bench.run("id", image=name, security=Security(must_not_be_root=True))
    finally:
        await bench.runtime.remove_sandbox(bench.uid)
        await remove_image(bench, name)


async def test_image_pull_tries_credentials_until_one_works(
    bench: Bench, registry: ImageRegistry
) -> None:
    name = registry.add("team/app:1", image(busybox(), Cmd=["/bin/busybox", "sleep", "99"]))
    registry.logins = {"ann:right"}
    events: list[tuple[str, str]] = []
    await bench.sandbox()

    async def start(*logins: Login) -> None:
        config = ContainerConfig(
            name="main", attempt=0, image=name, logins={registry.host: logins} if logins else {}
        )
        await bench.runtime.start_container(bench.uid, config, lambda *event: events.append(event))

    try:
        with pytest.raises(StartError, match=r"(?i)unauthorized|authoriz|no basic auth") as raised:
            await start()
        assert raised.value.reason == "ErrImagePull"
        assert [reason for reason, _ in events] == ["Pulling", "Failed"]
        events.clear()
        await start(Login("ann", "wrong"), Login("ann", "right"))
        assert [reason for reason, _ in events] == ["Pulling", "Pulled"]
        assert events[1][1].startswith(f'Successfully pulled image "{name}" in ')
        run = (await bench.runtime.inspect(bench.uid)).newest("main")
        assert run is not None
        assert f"{registry.host}/team/app@sha256:" in run.image_id
    finally:
        await bench.runtime.remove_sandbox(bench.uid)
        await remove_image(bench, name)


async def test_devices_and_propagated_mounts_are_visible(bench: Bench, tmp_path: Path) -> None:
    shared = tmp_path / "shared"
    shared.mkdir()
    await bench.sandbox()
    with shared_mount(shared):
        config = {
            "devices": {"/dev/mine": "/dev/zero"},
            "mounts": [BoundMount(str(shared), "/shared", propagation="HostToContainer")],
        }
        script = (
            "head -c 3 /dev/mine | od -c; while [ ! -e /shared/later/file ]; do sleep 0.1; done"
        )
        async with asyncio.timeout(WITHIN_S), asyncio.TaskGroup() as tasks:
            task = tasks.create_task(bench.run(f"{script}; echo seen", **config))
            while not (await bench.runtime.inspect(bench.uid)).running():
                pass
            (shared / "later").mkdir()
            mount("-t", "tmpfs", "none", str(shared / "later"))
            (shared / "later/file").touch()
        assert task.result()[-1] == "seen"
        assert r"\0  \0  \0" in task.result()[0]
        await bench.runtime.remove_sandbox(bench.uid)


@contextmanager
def shared_mount(path: Path) -> Iterator[None]:
    """Make `path` a shared mount, and unmount it recursively on exit."""
    mount("--bind", str(path), str(path))
    mount("--make-shared", str(path))
    try:
        yield
    finally:
        subprocess.run(["umount", "--recursive", path], check=True)


def mount(*args: str) -> None:
    subprocess.run(["mount", *args], check=True)


async def test_run_as_group_works_without_run_as_user(bench: Bench) -> None:
    await bench.sandbox()
    assert await bench.run("id -u; id -g", group=7) == ["0", "7"]


async def test_exec_of_a_missing_command_reports_not_found(bench: Bench) -> None:
    await bench.sandbox()
    await bench.start_program("for-ever")
    session = await bench.runtime.exec(bench.uid, "main", ["nothing"], tty=False, stdin=False)
    try:
        output = b"".join([data async for _, data in session.output()])
        assert b'exec: "nothing": executable file not found' in output
        assert await session.wait() != 0
    finally:
        await session.close()


async def test_cri_runtime_pins_the_sandbox_image_and_reports_its_imagefs(
    tmp_path: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    require_runtime("cri")
    # The shared containerd may hold images that other tests have loaded, which are pinned too.
    with local_containerd(tmp_path_factory.mktemp("cri")) as socket:
        async with running("cri", tmp_path, socket) as bench:
            images = await bench.runtime.images()
    now = datetime.now(UTC)
    first_seen = {each.id: now - timedelta(days=1) for each in images}
    collected = removable_images(images, (), first_seen, Policy(), now)
    loaded = "docker.io/library/python:3.14-slim"
    assert {each.names[0] for each in images if each not in collected} == {PAUSE, loaded}
    assert bench.runtime.folder.name == "io.containerd.snapshotter.v1.overlayfs"


async def test_image_volume_is_unpacked_if_docker_exposes_no_layers(
    bench: Bench, registry: ImageRegistry, tmp_path: Path
) -> None:
    if bench.kind != "docker":
        pytest.skip("only Docker exports images")
    built_image = image(
        layer(Entry("kept", b"1"), Entry("gone")), layer(Entry(".wh.gone"), Entry("new"))
    )
    name = registry.add("team/files:1", built_image)
    async with connect() as docker:
        images = DockerImages(docker, tmp_path)
        pulled = await images.pull_image(ContainerConfig(name="files", attempt=0, image=name))
        unpacked = await images.unpack(pulled.id, tmp_path / "copies")
        await images.remove(pulled.id)
        assert await images.unpack(pulled.id, tmp_path / "copies") == unpacked
    volume = layers.mount(unpacked, tmp_path / "volume", REAL_OWNERS)
    try:
        assert sorted(each.name for each in volume.iterdir()) == ["kept", "new"]
    finally:
        mounting.unmount(volume)
