"""Backend selection for each client of a Service, and the permitted Service addresses."""

from ipaddress import IPv4Network
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Service
from pybernetes.services.proxy.core.compiler import Compiler
from pybernetes.services.proxy.core.nodes import NodeInfo
from pybernetes.services.proxy.core.service_routes import Networks
from pybernetes.services.proxy.core.table import Changes, Front, Origin

from .test_table import WEB, endpoint, endpoint_slice, service, update

MACHINE = "192.0.2.1"
OUTSIDER = "203.0.113.9"
HOST = "10.96.0.1"
NODES = {
    "node-1": NodeInfo("10.244.1.1", "10.244.1.0/24", "east", MACHINE, 10_250),
    "node-2": NodeInfo("10.244.2.1", "10.244.2.0/24", "east", MACHINE),
    "node-3": NodeInfo("10.244.3.1", "10.244.3.0/24", "west", MACHINE),
    "remote": NodeInfo("10.244.4.1", "10.244.4.0/24", "west", "192.0.2.2"),
}
POD_1, POD_2, POD_3 = (f"10.244.{number}.9" for number in (1, 2, 3))
A = "10.244.1.5"
B = "10.244.2.5"
FAR = "10.244.4.5"
ENDPOINTS = (endpoint(A), endpoint(B, "node-2"), endpoint(FAR, "remote"))
BALANCER = Front("10.96.240.1", 80)
LOCAL: dict[str, Any] = {
    "type": "LoadBalancer",
    "externalTrafficPolicy": "Local",
    "healthCheckNodePort": 31_000,
    "ports": [{"port": 80, "nodePort": 30_080}],
}


def balanced(*ingress: dict[str, str], **spec: Any) -> Service:
    points = ingress or [{"ip": BALANCER.address}]
    status = msgspec.convert({"status": {"loadBalancer": {"ingress": points}}}, Service).status
    return msgspec.structs.replace(service(**{"type": "LoadBalancer", **spec}), status=status)


def with_metadata(old: Service, **fields: dict[str, str]) -> Service:
    return msgspec.structs.replace(old, metadata=msgspec.structs.replace(old.metadata, **fields))


def compiled(*services: Service, endpoints: tuple[dict[str, Any], ...] = ENDPOINTS) -> Changes:
    compiler = Compiler(
        [Front(MACHINE, 6443)], Networks(load_balancers=IPv4Network("192.0.2.64/28"))
    )
    compiler.update_nodes(NODES, (), ("127.0.0.1", MACHINE))
    return update(compiler, list(services), [endpoint_slice(*endpoints)])


def reached(table: Changes, front: Front, *clients: str) -> list[list[str]]:
    route = table.routes[front]
    backend_lists = (
        route.clients.backends(x, front) if route.clients else route.backends for x in clients
    )
    return [[backend.address for backend in each] for each in backend_lists]


def test_internal_traffic_policy_local_uses_the_clients_node() -> None:
    table = compiled(balanced(internalTrafficPolicy="Local"))
    assert reached(table, WEB, POD_1, POD_2, POD_3, WEB.address) == [[A], [B], [], [A, B]]
    assert reached(table, BALANCER, POD_3) == [[A, B, FAR]]


def test_a_route_tells_whether_only_its_traffic_policy_leaves_it_without_backends() -> None:
    local = service(internalTrafficPolicy="Local")
    cases = [(endpoint(FAR, "remote"),), (), ENDPOINTS]
    routes = [compiled(local, endpoints=endpoints).routes[WEB] for endpoints in cases]
    assert [route.has_only_remote_endpoints for route in routes] == [True, False, False]


def test_external_traffic_policy_local_applies_to_clients_outside_the_cluster() -> None:
    table = compiled(balanced(**LOCAL))
    everybody = [A, B, FAR]
    assert reached(table, BALANCER, OUTSIDER, POD_3, HOST) == [[A, B], everybody, everybody]
    assert reached(table, Front(MACHINE, 30_080), OUTSIDER, MACHINE) == [[A, B], everybody]
    assert reached(table, Front("10.244.1.1", 30_080), POD_2, HOST, POD_1) == [[A], [A], everybody]
    assert reached(table, Front("10.244.3.1", 30_080), POD_2, "10.244.3.1") == [[], everybody]
    assert reached(table, WEB, OUTSIDER) == [everybody]


def test_a_local_terminating_endpoint_serves_but_fails_the_health_check() -> None:
    endpoints = (endpoint(A, ready=False, terminating=True), *ENDPOINTS[1:])
    table = compiled(balanced(internalTrafficPolicy="Local", **LOCAL), endpoints=endpoints)
    assert reached(table, WEB, POD_1) == [[A]]
    assert reached(table, Front("10.244.1.1", 30_080), OUTSIDER, POD_1) == [[A], [B, FAR]]
    counts = {
        x.address: route.local_endpoints for x, route in table.routes.items() if x.port == 31_000
    }
    assert counts == {"10.244.1.1": 0, "10.244.2.1": 1, "10.244.3.1": 0, "127.0.0.1": 1, MACHINE: 1}


def test_hints_prefer_the_node_then_the_zone_unless_an_endpoint_lacks_them() -> None:
    def hinted(plain: dict[str, Any]) -> dict[str, Any]:
        node = plain["nodeName"]
        hints = {"forNodes": [{"name": node}], "forZones": [{"name": NODES[node].zone}]}
        return plain | {"hints": hints}

    endpoints = tuple(map(hinted, ENDPOINTS))
    table = compiled(service(), endpoints=endpoints)
    assert reached(table, WEB, POD_1, POD_2, POD_3) == [[A], [B], [FAR]]
    assert reached(compiled(service(), endpoints=endpoints[:2]), WEB, POD_3) == [[A, B]]
    partly = compiled(service(), endpoints=(*endpoints[:2], ENDPOINTS[2]))
    assert reached(partly, WEB, POD_1) == [[A, B, FAR]]


@pytest.mark.parametrize(
    ("ranges", "admitted"),
    [
        ([" 203.0.113.0/24 "], [OUTSIDER]),
        ([f"{POD_1}/32"], [POD_1]),
        (["192.0.2.0/24"], [BALANCER.address]),
        (["2001:db8::/32"], []),
    ],
)
def test_source_ranges_restrict_only_the_load_balancer_address(
    ranges: list[str], admitted: list[str]
) -> None:
    annotation = {"service.beta.kubernetes.io/load-balancer-source-ranges": ",".join(ranges)}
    clients = (OUTSIDER, POD_1, BALANCER.address)
    for restricted in (
        balanced(loadBalancerSourceRanges=ranges),
        with_metadata(balanced(), annotations=annotation),
    ):
        table = compiled(restricted)
        assert [each for each in clients if any(reached(table, BALANCER, each))] == admitted
        assert all(reached(table, WEB, *clients))


def test_external_load_balancer_ips_are_served_unless_ip_mode_is_proxy() -> None:
    points = ({"ip": "203.0.113.1"}, {"ip": "203.0.113.2", "ipMode": "Proxy"}, {"hostname": "a.b"})
    routes = compiled(balanced(*points)).routes
    assert {front.address: route.origin for front, route in routes.items()} == {
        WEB.address: Origin.CLUSTER,
        "203.0.113.1": Origin.EXTERNAL,
    }


@pytest.mark.parametrize(
    ("address", "port", "reason"),
    [
        ("10.96.0.1", 80, "cannot serve 10.96.0.1: the cluster allocates this range"),
        ("192.0.2.65", 80, "cannot serve 192.0.2.65: the cluster allocates this range"),
        (POD_1, 80, f"cannot serve {POD_1}: it is in the pod network"),
        ("2001:db8::1", 80, "cannot serve 2001:db8::1: it is not a specific IPv4 address"),
        (MACHINE, 6443, f"{MACHINE}:6443 is already in use"),
        ("10.244.1.1", 10_250, "10.244.1.1:10250 is the port of a node agent"),
    ],
)
def test_external_ip_cannot_claim_a_reserved_cluster_address(
    address: str, port: int, reason: str
) -> None:
    table = compiled(service(externalIPs=[address], ports=[{"port": port}]))
    assert list(table.routes) == [Front(WEB.address, port)]
    assert [each.reason for each in table.refusals] == [reason]


@pytest.mark.parametrize("address", ["127.0.0.1", "0.0.0.0", "169.254.0.1", "224.0.0.1"])
def test_load_balancer_status_with_a_special_purpose_ip_is_rejected(address: str) -> None:
    table = compiled(balanced({"ip": address}))
    assert (list(table.routes), len(table.refusals)) == ([WEB], 1)


def test_an_older_external_ip_does_not_displace_a_load_balancer() -> None:
    old = service("old", "2020-01-01T00:00:00Z", clusterIP="10.96.0.21", externalIPs=[OUTSIDER])
    table = compiled(old, balanced({"ip": OUTSIDER}))
    assert table.routes[Front(OUTSIDER, 80)].service == "default/web"


@pytest.mark.parametrize("label", ["service-proxy-name", "headless"])
def test_a_service_with_a_label_for_another_proxy_has_no_routes(label: str) -> None:
    labelled = with_metadata(balanced(**LOCAL), labels={f"service.kubernetes.io/{label}": "x"})
    assert compiled(labelled) == Changes({}, [])


def test_ports_are_published_on_loopback_or_on_an_address_of_this_machine() -> None:
    text = f"8080:80, {MACHINE}:81:80, 192.0.2.2:82:80, 83:443"
    table = compiled(with_metadata(service(), annotations={"pybernetes.io/publish": text}))
    assert list(table.routes) == [WEB, Front("127.0.0.1", 8080), Front(MACHINE, 81)]
    assert [x.reason for x in table.refusals] == [
        "pybernetes.io/publish: the Service has no port 443"
    ]


def test_only_the_ipv4_address_of_a_dual_stack_service_is_routed() -> None:
    ipv6_first = service(clusterIP="fd00::1", clusterIPs=["fd00::1", WEB.address])
    assert compiled(ipv6_first).routes == compiled(service()).routes
    assert compiled(service(clusterIP="fd00::1", clusterIPs=["fd00::1"])).routes == {}
