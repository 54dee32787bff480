"""Load balancer addresses, health checks and published ports in a rootless cluster."""

import json
import socket
from collections.abc import Iterator
from http.client import HTTPConnection
from typing import Any

import pytest

from pybernetes.api.core_v1 import Service
from pybernetes.api.networking_v1 import IPAddress
from pybernetes.contracts.ingress_ports import LOCALHOST_PORTS
from pybernetes.contracts.published_ports import ANNOTATION
from pybernetes.machinery.errors import Forbidden, Invalid
from pybernetes.pytest import Cluster, Clusters, Pyb
from pybernetes.testing.ports import free_port

PORT = 8080
BACKEND_IP = "127.0.1.1"  # endpoints in 127.0.0.0/24 are invalid


@pytest.fixture(scope="module")
def two_nodes(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(runtime="fake", nodes=2) as cluster:
        yield cluster


@pytest.fixture
def ns(two_nodes: Cluster) -> Iterator[Pyb]:
    """A namespace whose Service `web`, once created, has one endpoint on node-1."""
    with two_nodes.namespace() as pyb, socket.create_server((BACKEND_IP, 0)) as backend:
        endpoints = {
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {"name": "web", "labels": {"kubernetes.io/service-name": "web"}},
            "addressType": "IPv4",
            "endpoints": [{"addresses": [BACKEND_IP], "nodeName": "node-1"}],
            "ports": [{"name": "", "port": backend.getsockname()[1]}],
        }
        pyb.apply(endpoints)
        yield pyb


def create(pyb: Pyb, name: str = "web", **spec: Any) -> Service:
    spec = {"type": "LoadBalancer", "ports": [{"port": PORT}], **spec}
    pyb.apply({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec})
    pyb.settle()
    return pyb.get(Service, name)


def patch(
    pyb: Pyb, body: dict[str, Any], subresource: str = "", user: str | None = None
) -> Service:
    async def send() -> None:
        client = (await pyb.cluster.access()).client.with_options(user=user)
        await client.patch(Service, "web", body, pyb.namespace, subresource=subresource)

    pyb.cluster.run(send())
    pyb.settle()
    return pyb.get(Service, "web")


def addresses(service: Service) -> list[str]:
    return [each.ip for each in service.status.load_balancer.ingress]


def listens(address: str, port: int = PORT) -> bool:
    with socket.socket() as client:
        return client.connect_ex((address, port)) == 0


def warnings(pyb: Pyb) -> list[str]:
    return [each["message"] for each in pyb.list("events") if each["type"] == "Warning"]


@pytest.mark.quick
def test_load_balancer_ip_is_served_and_reserved_until_type_changes(ns: Pyb) -> None:
    service = create(ns, allocateLoadBalancerNodePorts=False)
    (address,) = addresses(service)
    assert listens(address)
    with pytest.raises(Invalid, match="provided IP is already allocated"):
        create(ns, "other", type="ClusterIP", clusterIP=address)
    for proxy_name in ("another", None):
        labels = {"service.kubernetes.io/service-proxy-name": proxy_name}
        assert addresses(patch(ns, {"metadata": {"labels": labels}})) == [address]
        assert listens(address) == (proxy_name is None)
    service = patch(ns, {"spec": {"type": "ClusterIP"}})
    assert (addresses(service), service.metadata.finalizers, listens(address)) == ([], (), False)
    assert address not in [each.metadata.name for each in ns.list(IPAddress)]


def test_service_waits_until_its_load_balancer_ip_is_free(ns: Pyb) -> None:
    (address,) = addresses(create(ns, "first"))
    assert addresses(create(ns, loadBalancerIP=address)) == []
    assert warnings(ns) == [f"loadBalancerIP {address} is already in use"]
    ns.delete(Service, "first")
    ns.settle()
    assert [addresses(each) for each in ns.list(Service)] == [[address]]


def test_status_written_by_another_controller_is_not_overwritten(ns: Pyb) -> None:
    create(ns)
    cleared = {"status": {"loadBalancer": {"ingress": None}}}
    assert [len(addresses(patch(ns, cleared, "status"))) for _ in range(3)] == [1, 1, 0]
    node = ns.get("node", "node-1")["status"]["addresses"][0]["address"]
    ingress = [{"ip": node}, {"ip": "203.0.113.1"}]
    service = patch(ns, {"status": {"loadBalancer": {"ingress": ingress}}}, "status")
    assert addresses(service) == [node, "203.0.113.1"]
    assert listens(node)
    assert sorted(warnings(ns)) == [
        "another controller keeps removing the address; leaving the Service to it",
        "cannot listen on 203.0.113.1:8080: without root, the address must be this machine's",
    ]


def test_the_health_check_port_reports_the_endpoints_of_each_node(ns: Pyb) -> None:
    port = create(ns, externalTrafficPolicy="Local").spec.health_check_node_port
    nodes = [each["status"]["addresses"][0]["address"] for each in ns.list("nodes")]
    for node, status, count in zip(nodes, (200, 503), (1, 0), strict=True):
        with socket.create_connection((node, port)) as flooder:
            flooder.sendall(b"x" * (8 << 10))
            assert flooder.recv(1) == b""
        client = HTTPConnection(node, port)
        client.request("GET", "/healthz")
        with client.getresponse() as response:
            weight = response.headers["X-Load-Balancing-Endpoint-Weight"]
            assert (response.status, weight) == (status, str(count))
            assert json.load(response) == {
                "service": {"namespace": ns.namespace, "name": "web"},
                "localEndpoints": count,
                "serviceProxyHealthy": True,
            }
    patch(ns, {"spec": {"externalTrafficPolicy": "Cluster"}})
    assert not listens(nodes[0], port)


def published(text: str | None) -> dict[str, Any]:
    return {"metadata": {"annotations": {ANNOTATION: text}}}


def test_publishing_a_port_requires_the_publish_verb(ns: Pyb) -> None:
    def grant(*verbs: str) -> None:
        group = "rbac.authorization.k8s.io"
        rule = {"apiGroups": [""], "resources": ["services", "services/status"], "verbs": verbs}
        common = {"apiVersion": f"{group}/v1", "metadata": {"name": "jo"}}
        binding = {
            "roleRef": {"apiGroup": group, "kind": "Role", "name": "jo"},
            "subjects": [{"apiGroup": group, "kind": "User", "name": "jo"}],
        }
        ns.apply({**common, "kind": "Role", "rules": [rule]})
        ns.apply({**common, "kind": "RoleBinding", **binding})
        ns.settle()

    create(ns, type="ClusterIP")
    port = free_port()
    grant("patch")
    for subresource in ("", "status"):
        with pytest.raises(Forbidden, match='needs the verb "publish" on services'):
            patch(ns, published(f"{port}:{PORT}"), subresource, "jo")
    on_localhost = {"metadata": {"annotations": {LOCALHOST_PORTS: "80=8080"}}}
    with pytest.raises(Forbidden, match=f'{LOCALHOST_PORTS} needs the verb "publish"'):
        patch(ns, on_localhost, user="jo")
    grant("patch", "publish")
    patch(ns, on_localhost, user="jo")
    patch(ns, published(f"{port}:{PORT}"), user="jo")
    assert listens("127.0.0.1", port)
    grant("patch")
    patch(ns, {"spec": {"sessionAffinity": "ClientIP"}}, user="jo")
    patch(ns, published(None), user="jo")
    assert not listens("127.0.0.1", port)


def test_invalid_or_unbindable_published_port_is_reported(ns: Pyb) -> None:
    create(ns, type="ClusterIP")
    for text, message in {
        "http": r"must be a comma-separated list of \[ADDRESS:\]HOST_PORT:PORT",
        "0.0.0.0:80:8080": "must name one address of the host",
        "1.2.3:80:8080": "Expected 4 octets",
        "70000:8080": "ports must be between 1 and 65535",
        "80:81": "the Service has no port 81",
    }.items():
        with pytest.raises(Invalid, match=message):
            patch(ns, published(text))
    api_port = ns.cluster.spec.api_port
    patch(ns, published(f"{api_port}:{PORT},203.0.113.1:80:{PORT}"))
    assert sorted(warnings(ns)) == [
        f"127.0.0.1:{api_port} is already in use",
        "cannot listen on 203.0.113.1:80: this machine does not have the address",
    ]
