"""Interrupting a pod's lifecycle at every possible point leaks no resources on the host."""

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from ipaddress import IPv4Network
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.component.clock import SystemClock
from pybernetes.services import nodeagent
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.pods.plan import StartContainer, StopContainer
from pybernetes.services.nodeagent.node.runtimes import cleanup, create_runtime
from pybernetes.services.nodeagent.pods.actions import PodActions
from pybernetes.testing.ports import free_network
from tests.support import one_node
from tests.support.interruptions import cancelled_at, changes_of, killed_at
from tests.support.requirements import require_runtime

pytestmark = [pytest.mark.invariant, pytest.mark.needs("root")]

NETWORK = free_network()
CONCURRENCY = 8
PACKAGE_DIR = Path(nodeagent.__file__).parent
RUNTIME = ("runtime.py", "files.py", "network.py")
TRACED_FILES = {
    "process": (
        "pods/actions.py",
        "pods/container_config.py",
        "volumes/files.py",
        "volumes/atomic.py",
        "volumes/memory.py",
        *(f"runtime/process/{name}" for name in RUNTIME),
    ),
    "docker": (
        "runtime/docker/runtime.py",
        "runtime/docker/sandboxes.py",
        "runtime/docker/containers.py",
        "runtime/process/network.py",
    ),
    "cri": ("runtime/cri/runtime.py", "runtime/cri/sandboxes.py", "runtime/cri/network.py"),
}


DOCKER = pytest.param("docker", marks=[pytest.mark.docker, pytest.mark.long])
CRI = pytest.param("cri", marks=pytest.mark.long)


@pytest.fixture(params=["process", DOCKER, CRI])
def node(request: Any, tmp_path: Path) -> Config:
    require_runtime(request.param)
    config = one_node.config(tmp_path, NETWORK, request.param)
    if request.param == "cri":
        return replace(config, cri_socket=request.getfixturevalue("containerd"))
    return config


@asynccontextmanager
async def agent(node: Config) -> AsyncIterator[PodActions]:
    runtime = await create_runtime(node, SystemClock())
    await runtime.start(lambda _uid: None)
    try:
        yield one_node.actions(node, runtime)
    finally:
        await runtime.close()


async def run_lifecycle(actions: PodActions, pod: Pod) -> None:
    """Run a pod through its whole lifecycle, from sandbox creation to removal."""
    await actions.create_sandbox(pod)
    ip = actions.addresses.take(pod.metadata.uid)
    await actions.start_container(pod, StartContainer("main", 0), ip)
    await actions.refresh_volumes(pod, ip)
    await actions.stop_containers(pod, [StopContainer("main", 0, "")], ip)
    await actions.remove(pod)


async def test_cancelling_a_pod_at_any_await_leaks_nothing(node: Config) -> None:
    slots = asyncio.Semaphore(CONCURRENCY)

    async def cancel_at(number: int) -> bool:
        async with slots:
            pod = one_node.pod()
            was_cancelled: bool = await cancelled_at(number, run_lifecycle(actions, pod))
            await actions.remove(pod)
            return was_cancelled

    try:
        async with agent(node) as actions:
            for first in count(0, CONCURRENCY):
                async with asyncio.TaskGroup() as tasks:
                    cancellations = [
                        tasks.create_task(cancel_at(first + offset))
                        for offset in range(CONCURRENCY)
                    ]
                if not all(task.result() for task in cancellations):
                    break
            assert one_node.leaked_resources(node) == []
    finally:
        await cleanup(node, SystemClock())


async def test_cancelling_an_exec_during_startup_leaks_no_file_descriptors(tmp_path: Path) -> None:
    node = one_node.config(tmp_path, NETWORK, "process")
    try:
        async with agent(node) as actions:
            pod = one_node.pod()
            uid = pod.metadata.uid
            await actions.create_sandbox(pod)
            await actions.start_container(pod, StartContainer("main", 0), "")

            async def start_exec() -> None:
                command = ["python3", "-c", "input()"]
                session = await actions.runtime.exec(uid, "main", command, tty=False, stdin=True)
                await session.close()

            before = open_files()
            number = 0
            while await cancelled_at(number, start_exec()):
                number += 1
            for _ in range(5):  # the event loop needs a few iterations to close the last files
                await asyncio.sleep(0)
            assert open_files() == before
            assert number > 0  # it waits once, for the connection to the shim
            await actions.remove(pod)
    finally:
        await cleanup(node, SystemClock())


def open_files() -> list[str]:
    """Return this process's open files, except the /proc/self/fd listing itself."""
    paths = [f"/proc/self/fd/{number}" for number in os.listdir("/proc/self/fd")]
    return sorted(os.readlink(path) for path in paths if os.path.islink(path))


@pytest.mark.timeout(300)
def test_next_agent_cleans_up_after_a_kill_at_any_line(node: Config) -> None:
    def agent_of(number: int) -> Config:
        """Return a separate node config per kill point.

        The next agent starts after this one has died.
        """
        return replace(node, node_name=f"n{number}", data_dir=node.data_dir / str(number))

    async def run_one_pod(number: int) -> None:
        async with agent(agent_of(number)) as actions:
            before = IPv4Network(node.cluster_cidr)[256 + number]
            actions.addresses.restore("before", str(before))
            await run_lifecycle(actions, one_node.pod())

    try:
        files = [PACKAGE_DIR / name for name in TRACED_FILES[node.runtime]]
        first = agent_of(0)
        kill_points = changes_of(
            lambda: asyncio.run(run_one_pod(0)), files, lambda: one_node.leaked_resources(first)
        )
        assert len(kill_points) > 5
        run_limited(
            partial(killed_at, kill_point, lambda number=number: asyncio.run(run_one_pod(number)))
            for number, kill_point in enumerate(kill_points)
        )
        for number in range(len(kill_points)):
            asyncio.run(clean_up(agent_of(number)))
        leaks_by_kill_point = {
            each: one_node.leaked_resources(agent_of(number))
            for number, each in enumerate(kill_points)
        }
        assert {each: leaks for each, leaks in leaks_by_kill_point.items() if leaks} == {}
    finally:
        for path in node.data_dir.iterdir():
            asyncio.run(cleanup(agent_of(int(path.name)), SystemClock()))


def run_limited(starts: Iterable[Callable[[], int]]) -> None:
    """Start the processes, at most `CONCURRENCY` at a time, and wait for all of them."""
    running: set[int] = set()
    for start in starts:
        if len(running) == CONCURRENCY:
            running.remove(os.wait()[0])
        running.add(start())
    for pid in running:
        os.waitpid(pid, 0)


async def clean_up(node: Config) -> None:
    """Remove all pods, as a restarted agent does when none is assigned to it."""
    async with agent(node) as actions:
        for uid in await actions.pods():
            await actions.remove(Pod(metadata=ObjectMeta(uid=uid)))
