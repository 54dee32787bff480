"""Which clusters give each node its own network, and what that changes in the plan."""

from dataclasses import replace
from pathlib import Path

import pytest

from pybernetes.cluster import node_networks, plan
from pybernetes.cluster.spec import ClusterSpec

DEFAULT = ClusterSpec(Path("/data"), pod_cidr="10.244.0.0/16")


@pytest.mark.parametrize(
    ("changes", "are_possible"),
    [
        ({}, True),
        ({"privileged": False}, True),
        ({"strict": False}, True),
        ({"privileged": False, "rootless_network": "host"}, False),
        ({"runtime": "docker"}, False),
        ({"api_address": "192.0.2.1"}, False),
    ],
)
def test_only_a_cluster_with_a_pod_network_on_one_machine_can_have_them(changes, are_possible):
    assert node_networks.are_possible(replace(DEFAULT, **changes)) == are_possible


@pytest.mark.parametrize(("has_them", "gateway"), [(True, "10.244.0.1"), (False, "10.244.1.1")])
def test_pods_reach_the_api_server_at_the_gateway(has_them, gateway):
    spec = replace(DEFAULT, has_node_networks=has_them)
    assert spec.api_endpoint == gateway
    assert (f"--gateway-ip={gateway}" in plan.node_flags(spec, 2)) == has_them
