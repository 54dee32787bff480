"""The scheduler service end to end: startup, scheduling and shutdown."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from pybernetes.api.coordination_v1 import Lease
from pybernetes.api.core_v1 import Node, Pod
from pybernetes.component.run import serve
from pybernetes.services.scheduler import app
from pybernetes.services.scheduler.config import Config
from tests.support.builders import node_tree, pod_tree
from tests.support.objects import FakeObjects


@pytest.mark.parametrize("leader_elect", [True, False])
async def test_service_schedules_a_pod_and_releases_its_lease_on_stop(leader_elect: bool) -> None:
    async with FakeObjects() as fake:
        config = Config(
            listen="127.0.0.1:0",
            apiserver=fake.target,
            leader_elect=leader_elect,
            identity="one",
        )
        fake.put(Node, node_tree("node-0"))
        fake.put(Pod, pod_tree("web"))
        bound = asyncio.Event()
        stop = asyncio.Event()

        def check_bound() -> None:
            if fake.get(Pod, "web", "default").spec.node_name:
                bound.set()

        fake.store.on_commit.append(check_bound)
        async with asyncio.timeout(15), asyncio.TaskGroup() as tasks:
            service = tasks.create_task(serve(app.start, config, stop))
            await bound.wait()
            stop.set()
            await service
        if leader_elect:
            lease = fake.get(Lease, "kube-scheduler", "kube-system")
            assert lease.spec.holder_identity == ""


async def test_the_listener_is_bound_when_start_returns() -> None:
    async with FakeObjects() as fake:
        conflicting = Config(listen=fake.target, apiserver=fake.target)
        with pytest.raises(ExceptionGroup) as caught:
            async with AsyncExitStack() as resources, asyncio.TaskGroup() as tasks:
                await app.start(conflicting, tasks, resources)
        assert caught.group_contains(OSError, match="cannot listen on")


def test_binds_max_below_one_is_rejected() -> None:
    with pytest.raises(ValueError, match="binds-max"):
        Config(binds_max=0)
