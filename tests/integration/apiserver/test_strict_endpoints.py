"""Which loopback endpoints the API server of a rootless cluster accepts."""

import pytest

from tests.support.apiserver_process import ApiServerProcess

SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"


@pytest.mark.parametrize(("strict", "host_status"), [("false", 201), ("true", 422)])
def test_a_strict_rootless_cluster_accepts_pods_but_not_the_host(tmp_path, strict, host_status):
    flags = ("--rootless=true", f"--strict={strict}")
    server = ApiServerProcess(tmp_path, "pybernetes", flags=flags)

    def create(address):
        tree = {
            "metadata": {"generateName": "web-"},
            "addressType": "IPv4",
            "endpoints": [{"addresses": [address]}],
        }
        return server.request("POST", SLICES, tree)[0]

    with server.running():
        assert (create("127.0.0.1"), create("127.244.1.5")) == (host_status, 201)
