"""/metrics/state over real sockets: which controller serves it, and resource limits for slow
clients.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import aiohttp
import pytest

from pybernetes.api.coordination_v1 import Lease
from pybernetes.api.core_v1 import Node
from pybernetes.services.controller import state_metrics
from pybernetes.services.controller.app import LEASE
from pybernetes.testing.ports import free_port
from tests.support.objects import FakeObjects

from .test_app import running

WAIT_S = 45
NODE = 'kube_node_spec_unschedulable{node="n"} 0\n'
NO_LEADER = "this controller is not the leader, and knows of no other\n"


@asynccontextmanager
async def controller(fake: FakeObjects, **flags: Any) -> AsyncIterator[aiohttp.ClientSession]:
    """Run a controller without any control loop, and yield a client of its status port."""
    listen = f"127.0.0.1:{free_port()}"
    async with (
        running(fake, listen=listen, controllers=(), **flags),
        aiohttp.ClientSession(f"http://{listen}") as session,
    ):
        yield session


@pytest.fixture
async def fake() -> AsyncIterator[FakeObjects]:
    async with FakeObjects() as server:
        server.put(Node, {"metadata": {"name": "n", "uid": "n"}})
        yield server


async def scrape(session: aiohttp.ClientSession, method: str = "GET") -> tuple[int, str]:
    async with session.request(method, "/metrics/state") as response:
        return response.status, await response.text()


async def scrape_until(session: aiohttp.ClientSession, expected: str) -> int:
    """Scrape until the response contains a text, and return its status."""
    async with asyncio.timeout(WAIT_S):
        while expected not in (response := await scrape(session))[1]:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
    return response[0]


@pytest.mark.core
async def test_only_the_leader_exports_state_metrics_even_after_failover(fake: FakeObjects) -> None:
    async with controller(fake) as first:
        assert await scrape_until(first, NODE) == 200
        async with controller(fake, identity="second") as second:
            assert await scrape_until(second, "standby") == 200
            assert await scrape(second) == (200, state_metrics.STANDBY.decode())

            spec = {"holderIdentity": "second", "leaseDurationSeconds": 3600}
            fake.put(Lease, {"metadata": {"name": LEASE}, "spec": spec}, "kube-system")

            assert await scrape_until(second, NODE) == 200
            assert await scrape_until(first, "standby") == 200
            assert await scrape(first) == (200, state_metrics.STANDBY.decode())


async def test_scrape_fails_while_the_leader_is_unknown(fake: FakeObjects) -> None:
    await fake.stop()
    async with controller(fake) as session:
        assert await scrape(session) == (503, NO_LEADER)


async def test_unsynced_caches_fail_the_scrape(fake: FakeObjects) -> None:
    await fake.stop()
    async with controller(fake, leader_elect=False) as session:
        assert await scrape(session) == (503, "the cache of namespaces has not synced yet\n")
        await fake.start()
        assert await scrape_until(session, NODE) == 200


async def test_kind_with_a_disabled_controller_is_noted_in_a_comment(fake: FakeObjects) -> None:
    async with controller(fake, leader_elect=False) as session:
        await scrape_until(session, NODE)
        _, text = await scrape(session)
        assert "# No jobs: --controllers disables their controller.\n" in text
        assert "kube_job_" not in text
        assert await scrape(session, "HEAD") == (200, "")
        assert (await scrape(session, "POST"))[0] == 405


def add_large_nodes(fake: FakeObjects) -> None:
    """Make the response 48 MB, far more than the sockets' buffers hold."""
    taints = [{"key": f"k{number}", "effect": "NoSchedule"} for number in range(1_000)]
    for number in range(160):
        metadata = {"name": f"{number:0253}", "uid": str(number)}
        fake.put(Node, {"metadata": metadata, "spec": {"taints": taints}})


@pytest.mark.core
async def test_stalled_clients_are_limited_and_do_not_block_health_checks(
    fake: FakeObjects,
) -> None:
    add_large_nodes(fake)
    async with controller(fake, leader_elect=False) as session:
        await scrape_until(session, NODE)
        stalled = [await session.get("/metrics/state") for _ in range(state_metrics.SCRAPES_MAX)]
        assert [each.status for each in stalled] == [200] * state_metrics.SCRAPES_MAX
        assert await scrape(session) == (429, "4 scrapes of /metrics/state are in progress\n")
        async with session.get("/healthz") as health:
            assert health.status == 200

        fake.remove(Node, "n")
        assert NODE in await stalled[0].text()  # a scrape is a snapshot of the state at its start
        for each in stalled:
            each.close()
        assert await scrape_until(session, "kube_node_info") == 200


async def test_scrape_past_its_deadline_is_aborted(
    fake: FakeObjects, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with controller(fake, leader_elect=False) as session:
        await scrape_until(session, NODE)
        monkeypatch.setattr(state_metrics, "SCRAPE_S", 0)
        with pytest.raises(aiohttp.ClientError):
            await scrape(session)
