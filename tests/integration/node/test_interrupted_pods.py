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
from pybernetes.services.nodeagent.pods.actions import PodActions
from pybernetes.services.nodeagent.runtime.choose import choose, cleanup
from pybernetes.testing.ports import free_network
from tests.support import one_node
from tests.support.interruptions import cancelled_at, changes_of, killed_at
from tests.support.requirements import require_runtime

pytestmark = pytest.mark.needs("root")

NETWORK = free_network()
AT_ONCE = 8
FOLDER = Path(nodeagent.__file__).parent
RUNTIME = ("runtime.py", "files.py", "network.py")
OWN = {
    "process": (
        "pods/actions.py",
        "volumes/files.py",
        "volumes/atomic.py",
        "volumes/memory.py",
        *(f"runtime/process/{name}" for name in RUNTIME),
    ),
    "docker": (
        *("runtime/docker/runtime.py", "runtime/docker/sandboxes.py"),
        *("runtime/docker/containers.py", "runtime/process/network.py"),
    ),
    "cri": ("runtime/cri/runtime.py", "runtime/cri/sandboxes.py", "runtime/cri/network.py"),
}


DOCKER = pytest.param("docker", marks=[pytest.mark.docker, pytest.mark.long])
CRI = pytest.param("cri", marks=pytest.mark.long)


@pytest.fixture(params=["process", DOCKER, CRI])
def node(request: Any, tmp_path: Path) -> Config:
    require_runtime(request.param)
    made = one_node.config(tmp_path, NETWORK, request.param)
    if request.param == "cri":
        return replace(made, cri_socket=request.getfixturevalue("containerd"))
    return made


@asynccontextmanager
async def agent(node: Config) -> AsyncIterator[PodActions]:
    runtime = await choose(node, SystemClock())
    await runtime.start(lambda _uid: None)
    try:
        yield one_node.actions(node, runtime)
    finally:
        await runtime.close()


async def live(actions: PodActions, pod: Pod) -> None:
    """Run a pod through its whole lifecycle, from sandbox creation to removal."""
    await actions.create_sandbox(pod)
    ip = actions.addresses.take(pod.metadata.uid)
    await actions.start_container(pod, StartContainer("main", 0), ip)
    await actions.refresh_volumes(pod, ip)
    await actions.stop_containers(pod, [StopContainer("main", 0, "")], ip)
    await actions.remove(pod)


async def test_a_pod_that_is_cancelled_at_any_await_leaves_nothing(node: Config) -> None:
    free = asyncio.Semaphore(AT_ONCE)

    async def end_at(number: int) -> bool:
        async with free:
            pod = one_node.pod()
            was_there: bool = await cancelled_at(number, live(actions, pod))
            await actions.remove(pod)
            return was_there

    try:
        async with agent(node) as actions:
            for first in count(0, AT_ONCE):
                async with asyncio.TaskGroup() as tasks:
                    ended = [tasks.create_task(end_at(first + more)) for more in range(AT_ONCE)]
                if not all(task.result() for task in ended):
                    break
            assert one_node.leaked_resources(node) == []
    finally:
        await cleanup(node, SystemClock())


async def test_a_command_that_is_cancelled_as_it_starts_leaves_nothing_open(tmp_path: Path) -> None:
    node = one_node.config(tmp_path, NETWORK, "process")
    try:
        async with agent(node) as actions:
            pod = one_node.pod()
            uid = pod.metadata.uid
            await actions.create_sandbox(pod)
            await actions.start_container(pod, StartContainer("main", 0), "")

            async def begin() -> None:
                command = ["python3", "-c", "input()"]
                session = await actions.runtime.exec(uid, "main", command, tty=False, stdin=True)
                await session.close()

            before, number = open_files(), 0
            while await cancelled_at(number, begin()):
                number += 1
            for _ in range(5):  # the event loop needs a few iterations to close the last files
                await asyncio.sleep(0)
            assert open_files() == before
            assert number > 1
            await actions.remove(pod)
    finally:
        await cleanup(node, SystemClock())


def open_files() -> list[str]:
    """Return this process's open files, except the /proc/self/fd listing itself."""
    paths = [f"/proc/self/fd/{number}" for number in os.listdir("/proc/self/fd")]
    return sorted(os.readlink(path) for path in paths if os.path.islink(path))


@pytest.mark.timeout(300)
def test_an_agent_that_is_killed_at_any_line_leaves_what_the_next_one_finds(node: Config) -> None:
    def agent_of(number: int) -> Config:
        """Return a separate node config per kill point.

        The next agent starts after this one has died.
        """
        return replace(node, node_name=f"n{number}", data_dir=node.data_dir / str(number))

    async def one_life(number: int) -> None:
        async with agent(agent_of(number)) as actions:
            before = IPv4Network(node.cluster_cidr)[256 + number]
            actions.addresses.restore("before", str(before))
            await live(actions, one_node.pod())

    try:
        files = [FOLDER / name for name in OWN[node.runtime]]
        first = agent_of(0)
        moments = changes_of(
            lambda: asyncio.run(one_life(0)), files, lambda: one_node.leaked_resources(first)
        )
        assert len(moments) > 5
        in_turn(
            partial(killed_at, moment, lambda number=number: asyncio.run(one_life(number)))
            for number, moment in enumerate(moments)
        )
        for number in range(len(moments)):
            asyncio.run(clean_up(agent_of(number)))
        found = {
            each: one_node.leaked_resources(agent_of(number)) for number, each in enumerate(moments)
        }
        assert {each: what for each, what in found.items() if what} == {}
    finally:
        for path in node.data_dir.iterdir():
            asyncio.run(cleanup(agent_of(int(path.name)), SystemClock()))


def in_turn(starts: Iterable[Callable[[], int]]) -> None:
    """Start the processes, at most `CONCURRENCY` at a time, and wait for all of them."""
    running: set[int] = set()
    for start in starts:
        if len(running) == AT_ONCE:
            running.remove(os.wait()[0])
        running.add(start())
    for pid in running:
        os.waitpid(pid, 0)


async def clean_up(node: Config) -> None:
    """Remove all pods, as a restarted agent does when none is assigned to it."""
    async with agent(node) as actions:
        for uid in await actions.pods():
            await actions.remove(Pod(metadata=ObjectMeta(uid=uid)))
