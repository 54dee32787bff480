"""The CIDRs of a new cluster on a host with a VPN, in a private network namespace."""

import subprocess
from pathlib import Path

import pytest

from pybernetes.cluster import networks
from pybernetes.cluster.spec import ClusterSpec
from tests.support.own_network import own_network

pytestmark = pytest.mark.needs("root", "ip")

HALVES = ["route add 0.0.0.0/1", "route add 128.0.0.0/1"]
PRIVATE = [f"route add {each}" for each in ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16")]
ALL = [*PRIVATE, "route add 198.18.0.0/15"]


@pytest.mark.parametrize(
    ("commands", "settings", "expected", "conflicts"),
    [
        (HALVES, {}, "10.244 10.96", []),
        (HALVES, {"privileged": False, "rootless_network": "host"}, "127.244 127.96", []),
        (["route add default table 51820"], {}, "10.244 10.96", []),
        (PRIVATE[:1], {}, "172.29 172.28", []),
        (["route add 10.0.0.0/8 table 52"], {}, "172.29 172.28", []),
        (PRIVATE, {}, "198.19 198.18", []),
        ([*ALL, "route add 10.244.7.0/24"], {}, "10.243 10.97", []),
        ([*ALL, "address add 10.96.3.4/32"], {}, "10.243 10.97", []),
        (PRIVATE[:1], {"pod_cidr": "10.5.0.0/16"}, "10.5 172.28", []),
        (["route add 10.5.7.0/24"], {"pod_cidr": "10.5.0.0/16"}, "10.5 10.96", ["10.5.7.0/24"]),
        (["address add 10.5.7.1/8"], {"pod_cidr": "10.5.0.0/16"}, "10.5 172.28", ["10.5.7.1/32"]),
    ],
)
def test_cidrs_avoid_the_routes_of_the_host(commands, settings, expected, conflicts, monkeypatch):
    monkeypatch.setattr(networks, "RESOLV_CONFS", ())
    script = ["link add vpn up type bridge", *(f"{each} dev vpn" for each in commands)]
    with own_network():
        subprocess.run(["ip", "-batch", "-"], input="\n".join(script), text=True, check=True)
        spec, reservations = networks.choose(ClusterSpec(Path(), **settings), settings, ())
        for each in reservations:
            each.close()
        assert f"{spec.pod_cidr} {spec.service_cidr}".replace(".0.0/16", "") == expected
        assert [str(network) for _, network, _ in networks.conflicts(spec)] == conflicts
