"""Which loopback endpoints the API server of a rootless cluster accepts."""

from tests.support.apiserver_process import ApiServerProcess

SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"


def test_a_rootless_cluster_accepts_pods_but_not_the_host(tmp_path):
    server = ApiServerProcess(tmp_path, "pybernetes", flags=("--rootless=true",))

    def create(address):
        tree = {
            "metadata": {"generateName": "web-"},
            "addressType": "IPv4",
            "endpoints": [{"addresses": [address]}],
        }
        return server.request("POST", SLICES, tree)[0]

    with server.running():
        assert (create("127.0.0.1"), create("127.244.1.5")) == (422, 201)
