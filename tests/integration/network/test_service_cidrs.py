"""Extending the Service IP range with a second ServiceCIDR."""

import json

import pytest

from tests.support.local_cluster import LocalCluster

EXTRA_CIDR = "10.77.0.0/30"
EXTRA_IP = "10.77.0.2"


def service_cidr(name: str, cidr: str) -> str:
    return json.dumps(
        {
            "apiVersion": "networking.k8s.io/v1",
            "kind": "ServiceCIDR",
            "metadata": {"name": name},
            "spec": {"cidrs": [cidr]},
        }
    )


def test_extra_service_cidr_allocates_ips_and_is_protected_in_use(
    small_cluster: LocalCluster,
) -> None:
    kubectl = small_cluster.kubectl
    ready = "--for=condition=Ready"
    kubectl("wait", "servicecidr/kubernetes", ready, "--timeout=90s")
    kubectl("create", "-f", "-", stdin=service_cidr("more", EXTRA_CIDR))
    kubectl("wait", "servicecidr/more", ready, "--timeout=90s")
    kubectl("create", "service", "clusterip", "inside", f"--clusterip={EXTRA_IP}", "--tcp=80")
    address = small_cluster.kubectl_json("get", "ipaddress", EXTRA_IP)
    assert address["spec"]["parentRef"]["name"] == "inside"

    kubectl("delete", "servicecidr", "more", "--wait=false")
    kubectl("wait", "servicecidr/more", "--for=condition=Ready=false", "--timeout=90s")
    kubectl("delete", "service", "inside")
    kubectl("wait", "servicecidr/more", "--for=delete", "--timeout=90s")
    with pytest.raises(AssertionError, match="does not match the current range"):
        kubectl("create", "service", "clusterip", "late", f"--clusterip={EXTRA_IP}", "--tcp=80")
