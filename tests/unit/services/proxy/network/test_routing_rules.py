"""The rules for the pod network among a host's own, in a private network namespace."""

import json
import random
from ipaddress import IPv4Network

import pytest

from pybernetes.services.proxy.network.routing_rules import set_pod_rules
from tests.support.local_cluster import run
from tests.support.own_network import own_network

pytestmark = pytest.mark.needs("root", "ip")

PODS = IPv4Network("10.244.0.0/16")
HOST = (
    "link set lo up",
    "link add pyb0 up type bridge",
    "address add 10.244.0.1/16 dev pyb0",
    "link add vpn up type bridge",
    "route add default dev vpn table 52",
)
MIRRORED_WSL = (
    "rule add priority 2 lookup local",
    "rule delete priority 0",
    "rule add priority 1 ipproto tcp lookup 127",
    "rule add priority 1 ipproto udp lookup 127",
)


def ip(*commands):
    for command in commands:
        run("ip", *command.split())


def devices():
    """Return the devices for the host's address on the bridge, and for a pod."""
    addresses = ("10.244.0.1", "10.244.0.2")
    return [json.loads(run("ip", "-json", "route", "get", each))[0]["dev"] for each in addresses]


@pytest.mark.parametrize("seed", range(8))
def test_the_pod_network_works_wherever_the_local_rule_and_a_vpns_rule_are(seed):
    rng = random.Random(seed)
    local_priority = rng.choice([1, 2, 100, 101, 32_765])
    vpn_priority = rng.choice([2, 50, 100, 5_270])
    with own_network():
        ip(*HOST, f"rule add priority {local_priority} lookup local", "rule delete priority 0")
        ip(f"rule add priority {vpn_priority} lookup 52")
        before = run("ip", "rule")
        set_pod_rules(PODS)
        assert devices() == ["lo", "pyb0"]
        set_pod_rules(PODS, are_wanted=False)
        assert run("ip", "rule") == before


def test_an_earlier_releases_rule_ahead_of_the_local_table_is_repaired():
    with own_network():
        ip(*HOST, *MIRRORED_WSL, f"rule add priority 1 to {PODS} lookup main protocol 112")
        assert devices() == ["pyb0", "pyb0"]
        set_pod_rules(PODS)
        assert devices() == ["lo", "pyb0"]
