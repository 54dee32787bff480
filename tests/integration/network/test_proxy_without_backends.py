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


@pytest.mark.parametrize(("is_strict", "expected"), [(False, "ECONNREFUSED"), (True, "waits")])
async def test_only_a_strict_relay_drops_a_client_whose_endpoints_are_all_remote(
    relay: Relay, is_strict: bool, expected: str
) -> None:
    front = Front(*SERVICE)
    rng = random.Random(1)
    listeners = Listeners(relay.engine, relay.load, relay.outliers, rng, print, is_strict=is_strict)
    listeners.apply({front: Route("default/web", "", front, (), has_only_remote_endpoints=True)})
    assert await in_thread(outcome, SERVICE, 0.5) == expected
    listeners.apply({front: Route("default/web", "", front, ())})
    assert await in_thread(outcome) == "ECONNREFUSED"


@pytest.mark.parametrize("is_strict", [False, True])
async def test_an_external_ip_is_intercepted_until_its_last_connection_ends(
    relay: Relay, is_strict: bool
) -> None:
    front = Front("203.0.113.7", 80)
    address = (front.address, front.port)
    rules = PortRules(IPv4Network("127.96.0.0/16"))
    listeners = Listeners(
        relay.engine,
        relay.load,
        relay.outliers,
        random.Random(1),
        print,
        rules,
        is_strict=is_strict,
    )
    server, backend = relay.server()
    listeners.apply({front: Route("default/web", "", front, (backend,), origin=Origin.EXTERNAL)})
    client = await in_thread(relay.connect, address)
    accepted, _ = await in_thread(server.accept)
    with accepted:
        listeners.apply({front: Route("default/web", "", front, (), origin=Origin.EXTERNAL)})
        await in_thread(assert_carries_data, client, accepted)
        if is_strict:
            assert await in_thread(outcome, address) == "ECONNREFUSED"
        listeners.apply({front: None})
        await in_thread(assert_carries_data, client, accepted)
    client.close()
    await eventually(lambda: front in rules, False)
