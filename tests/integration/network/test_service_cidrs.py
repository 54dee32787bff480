"""Extending the Service IP range with a second ServiceCIDR."""

import json

import pytest

from tests.support.local_cluster import LocalCluster

MORE = "10.77.0.0/30"
INSIDE = "10.77.0.2"


def service_cidr(name: str, cidr: str) -> str:
    return json.dumps(
        {
            "apiVersion": "networking.k8s.io/v1",
            "kind": "ServiceCIDR",
            "metadata": {"name": name},
            "spec": {"cidrs": [cidr]},
        }
    )


def test_a_second_range_gives_addresses_and_stays_while_one_is_in_use(
    small_cluster: LocalCluster,
) -> None:
    kubectl = small_cluster.kubectl
    ready = "--for=condition=Ready"
    kubectl("wait", "servicecidr/kubernetes", ready, "--timeout=20s")
    kubectl("create", "-f", "-", stdin=service_cidr("more", MORE))
    kubectl("wait", "servicecidr/more", ready, "--timeout=20s")
    kubectl("create", "service", "clusterip", "inside", f"--clusterip={INSIDE}", "--tcp=80")
    address = small_cluster.kubectl_json("get", "ipaddress", INSIDE)
    assert address["spec"]["parentRef"]["name"] == "inside"

    kubectl("delete", "servicecidr", "more", "--wait=false")
    kubectl("wait", "servicecidr/more", "--for=condition=Ready=false", "--timeout=20s")
    kubectl("delete", "service", "inside")
    kubectl("wait", "servicecidr/more", "--for=delete", "--timeout=40s")
    with pytest.raises(AssertionError, match="not in the valid range"):
        kubectl("create", "service", "clusterip", "late", f"--clusterip={INSIDE}", "--tcp=80")
