"""A control plane stall does not count as missed node heartbeats."""

import asyncio
import random
from datetime import timedelta
from types import SimpleNamespace

from pybernetes.api.coordination_v1 import Lease
from pybernetes.client.informer import Informer
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import FakeClock
from pybernetes.component.rpc.channel import dial
from pybernetes.services.controller.config import Config
from pybernetes.services.controller.loops.nodes.reachability import Reachability
from tests.support.objects import FakeObjects


async def test_process_pause_counts_as_an_outage_before_the_next_probe_returns() -> None:
    clock = FakeClock()

    async def until_reachable() -> None:
        async with asyncio.timeout(20):
            while reachability.since() == clock.now():
                await asyncio.sleep(0.01)
                clock.advance(0.001)

    async with FakeObjects() as api, dial(api.target, None) as channel:
        client = ObjectsClient(channel, field_manager="test")
        caches = SimpleNamespace(leases=Informer(client, Lease, rng=random.Random(0)))
        parts = SimpleNamespace(client=client, clock=clock, caches=caches)
        reachability = Reachability(parts, Config(node_monitor_period_s=0.01))
        probing = asyncio.create_task(reachability.run())
        await until_reachable()
        before = reachability.since()
        clock.advance(0.5)
        assert reachability.since() == before
        clock.advance(20)
        assert reachability.since() == clock.now()
        await until_reachable()
        assert reachability.since() >= before + timedelta(seconds=20)
        probing.cancel()
