"""What clients see of a frontend that has no backend, or has lost its last one."""

import random
from ipaddress import IPv4Network

import pytest

from pybernetes.services.proxy.core.table import Front, Origin, Route
from pybernetes.services.proxy.network.port_rules import PortRules
from pybernetes.services.proxy.relay.listeners import Listeners
from tests.support.relay_lab import SERVICE, Relay, assert_carries_data, in_thread, outcome
from tests.support.waiting import eventually

pytestmark = [pytest.mark.needs("root", "ip", "nft")]


async def test_a_client_whose_endpoints_are_all_remote_is_dropped(relay: Relay) -> None:
    front = Front(*SERVICE)
    rng = random.Random(1)
    listeners = Listeners(relay.engine, rng, print)
    listeners.apply({front: Route("default/web", "", front, (), has_only_remote_endpoints=True)})
    assert await in_thread(outcome, SERVICE, 0.5) == "waits"
    listeners.apply({front: Route("default/web", "", front, ())})
    assert await in_thread(outcome) == "ECONNREFUSED"


async def test_an_external_ip_is_intercepted_until_its_last_connection_ends(relay: Relay) -> None:
    front = Front("203.0.113.7", 80)
    address = (front.address, front.port)
    rules = PortRules(IPv4Network("127.96.0.0/16"))
    listeners = Listeners(relay.engine, random.Random(1), print, rules)
    server, backend = relay.server()
    listeners.apply({front: Route("default/web", "", front, (backend,), origin=Origin.EXTERNAL)})
    client = await in_thread(relay.connect, address)
    accepted, _ = await in_thread(server.accept)
    with accepted:
        listeners.apply({front: Route("default/web", "", front, (), origin=Origin.EXTERNAL)})
        await in_thread(assert_carries_data, client, accepted)
        assert await in_thread(outcome, address) == "ECONNREFUSED"
        listeners.apply({front: None})
        await in_thread(assert_carries_data, client, accepted)
    client.close()
    await eventually(lambda: front in rules, False)
