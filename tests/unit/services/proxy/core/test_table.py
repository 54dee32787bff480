"""Compiling Services, EndpointSlices and host ports into routing table changes."""

from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.client.kinds import key_of
from pybernetes.rules.host_ports import Claim
from pybernetes.services.proxy.core.compiler import Compiler, by_service
from pybernetes.services.proxy.core.host_ports import NodeClaims
from pybernetes.services.proxy.core.nodes import NodeInfo
from pybernetes.services.proxy.core.service_routes import AFFINITY_DEFAULT_S
from pybernetes.services.proxy.core.table import (
    Backend,
    Changes,
    Front,
    Inconsistent,
    Refusal,
    Route,
)

WEB = Front("10.96.0.20", 80)
NODES = {"node-1": NodeInfo("10.244.1.1")}


def service(name: str = "web", created: str = "2026-01-01T00:00:00Z", **spec: Any) -> Service:
    spec = {"type": "ClusterIP", "clusterIP": WEB.address, "ports": [{"port": 80}]} | spec
    metadata = {"name": name, "namespace": "default", "creationTimestamp": created}
    return msgspec.convert({"metadata": metadata, "spec": spec}, Service)


def endpoint(address: str, node: str = "node-1", **conditions: bool) -> dict[str, Any]:
    return {"addresses": [address], "nodeName": node, "conditions": conditions}


def endpoint_slice(
    *endpoints: dict[str, Any], of: str = "web", name: str = "a", **more: Any
) -> EndpointSlice:
    tree = {
        "metadata": {
            "name": f"{of}-{name}",
            "namespace": "default",
            "labels": {"kubernetes.io/service-name": of},
        },
        "addressType": "IPv4",
        "endpoints": list(endpoints),
        "ports": [{"name": "", "port": 8080, "protocol": "TCP"}],
    }
    return msgspec.convert(tree | more, EndpointSlice)


def update(compiler: Compiler, services: list[Service], slices: list[EndpointSlice]) -> Changes:
    for each in services:
        compiler.update(key_of(each), each, by_service(slices).get(key_of(each), ()))
    return compiler.table.commit()


def table(services: list[Service], slices: list[EndpointSlice], **nodes: str) -> Changes:
    compiler = Compiler()
    compiler.update_nodes({name: NodeInfo(address) for name, address in nodes.items()})
    return update(compiler, services, slices)


def backends(*slices: EndpointSlice, front: Front = WEB, **spec: Any) -> list[str]:
    changes = table([service(**spec)], list(slices), **{"node-1": "10.244.1.1"})
    return [backend.address for backend in changes.routes[front].backends]


def test_a_service_routes_to_its_ready_endpoints() -> None:
    ready = endpoint_slice(endpoint("10.244.1.5", ready=True), endpoint("10.244.1.6", ready=False))
    assert table([service()], [ready]).routes == {
        WEB: Route("default/web", "", WEB, (Backend("10.244.1.5", 8080),))
    }


def test_an_endpoint_without_conditions_counts_as_ready() -> None:
    assert backends(endpoint_slice(endpoint("10.244.1.5"))) == ["10.244.1.5"]


def test_terminating_endpoints_serve_only_when_none_is_ready() -> None:
    terminating = endpoint("10.244.1.5", ready=False, serving=True, terminating=True)
    assert backends(endpoint_slice(terminating)) == ["10.244.1.5"]
    assert backends(endpoint_slice(terminating, endpoint("10.244.1.6", ready=True))) == [
        "10.244.1.6"
    ]
    dead = endpoint("10.244.1.7", ready=False, serving=False, terminating=True)
    assert backends(endpoint_slice(dead)) == []


def test_endpoint_slices_are_merged() -> None:
    one = endpoint_slice(endpoint("10.244.1.6"))
    other = endpoint_slice(endpoint("10.244.1.5"), name="b")
    assert backends(one, other) == ["10.244.1.5", "10.244.1.6"]


def test_ports_are_matched_by_name_and_protocol() -> None:
    ports = [{"name": "dns", "port": 53, "protocol": "UDP"}, {"name": "http", "port": 8081}]
    offered = endpoint_slice(endpoint("10.244.1.5"), ports=ports)
    service_ports = [{"name": "http", "port": 80}, {"name": "dns", "port": 53, "protocol": "UDP"}]
    routes = table([service(ports=service_ports)], [offered]).routes
    assert {front: route.backends for front, route in routes.items()} == {
        WEB: (Backend("10.244.1.5", 8081),),
        Front(WEB.address, 53, "UDP"): (Backend("10.244.1.5", 53),),
    }


@pytest.mark.parametrize(
    "spec",
    [{"clusterIP": "None"}, {"clusterIP": ""}, {"type": "ExternalName", "externalName": "a.b"}],
)
def test_headless_and_external_name_services_have_no_routes(spec: dict[str, Any]) -> None:
    assert table([service(**spec)], [endpoint_slice(endpoint("10.244.1.5"))]).routes == {}


def test_node_port_is_served_on_loopback_and_every_node() -> None:
    exposed = service(type="NodePort", ports=[{"port": 80, "nodePort": 30080}])
    changes = table(
        [exposed], [endpoint_slice(endpoint("10.244.1.5"))], n1="10.244.1.1", n2="10.244.2.1"
    )
    addresses = ["127.0.0.1", "10.244.1.1", "10.244.2.1"]
    assert set(changes.routes) == {WEB, *(Front(address, 30080) for address in addresses)}


def test_client_ip_affinity_timeout_defaults_as_in_kubernetes() -> None:
    sticky = service(sessionAffinity="ClientIP")
    assert table([sticky], []).routes[WEB].affinity_s == AFFINITY_DEFAULT_S
    config = {"clientIP": {"timeoutSeconds": 60}}
    short = service(sessionAffinity="ClientIP", sessionAffinityConfig=config)
    assert table([short], []).routes[WEB].affinity_s == 60


def test_older_service_wins_an_address_conflict() -> None:
    old = service("zz-old", created="2025-01-01T00:00:00Z")
    newer = service("aa-young")
    for order in ([old, newer], [newer, old]):
        changes = table(order, [])
        assert changes.routes[WEB].service == "default/zz-old"
        assert changes.refusals == [Refusal("default/aa-young", "10.96.0.20:80 is already in use")]


def test_invalid_service_does_not_affect_the_others() -> None:
    broken = service("broken", clusterIP="10.96.0.999")
    changes = table([broken, service()], [])
    assert set(changes.routes) == {WEB}
    assert [refusal.service for refusal in changes.refusals] == ["default/broken"]


def test_service_cannot_use_a_reserved_address() -> None:
    changes = update(Compiler(reserved=[WEB]), [service()], [])
    assert changes.routes == {}
    assert changes.refusals == [Refusal("default/web", "10.96.0.20:80 is already in use")]


def test_a_commit_reports_only_the_routes_that_changed() -> None:
    compiler = Compiler()
    web = service()
    other = service("other", clusterIP="10.96.0.21")
    update(compiler, [web, other], [])
    changes = update(compiler, [web, other], [endpoint_slice(endpoint("10.244.1.9"), of="other")])
    assert {front.address: route.backends for front, route in changes.routes.items()} == {
        "10.96.0.21": (Backend("10.244.1.9", 8080),)
    }
    compiler.update(key_of(web), None, ())
    assert compiler.table.commit() == Changes({WEB: None}, [])


def test_conflict_is_reported_once_and_resolved_when_the_winner_is_deleted() -> None:
    compiler = Compiler()
    old = service("old", "2025-01-01T00:00:00Z")
    newer = service("young")
    assert len(update(compiler, [old, newer], []).refusals) == 1
    assert update(compiler, [old, newer], []) == Changes({}, [])
    compiler.update(key_of(old), None, ())
    assert compiler.table.commit() == Changes({WEB: Route("default/young", "", WEB, ())}, [])


def test_node_ports_follow_the_nodes() -> None:
    compiler = Compiler()
    update(compiler, [service(type="NodePort", ports=[{"port": 80, "nodePort": 30080}])], [])
    compiler.update_nodes(NODES)
    assert list(compiler.table.commit().routes) == [Front("10.244.1.1", 30080)]
    compiler.update_nodes({})
    assert compiler.table.commit().routes == {Front("10.244.1.1", 30080): None}


def test_self_referencing_route_is_rejected() -> None:
    with pytest.raises(Inconsistent, match="its own backend"):
        Route("default/web", "", WEB, (Backend(WEB.address, WEB.port),))


def claim(pod: str, to: str = "10.244.1.5:80", port: int = 80, **more: Any) -> Claim:
    return Claim(pod=f"default/{pod}", uid=f"uid-{pod}", port=port, to=to, **more)


def compile_host_ports(*nodes: NodeClaims, services: list[Service] | None = None) -> Changes:
    compiler = Compiler()
    compiler.update_nodes(NODES, nodes)
    return update(compiler, services or [], [])


def owners(changes: Changes) -> dict[str, str]:
    return {
        str(front): route.service.removeprefix("default/")
        for front, route in changes.routes.items()
    }


def test_host_port_is_served_on_the_node_ip_and_localhost() -> None:
    changes = compile_host_ports(NodeClaims("10.244.1.1", (claim("web"),)))
    assert owners(changes) == {"10.244.1.1:80": "web", "127.0.0.1:80": "web"}
    front = Front("10.244.1.1", 80)
    assert changes.routes[front].backends == (Backend("10.244.1.5", 80),)


def test_host_ports_differ_by_address_and_protocol() -> None:
    port_claims = (
        claim("local", address="127.0.0.1"),
        claim("node", address="10.244.1.1"),
        claim("dns", protocol="UDP"),
    )
    assert owners(compile_host_ports(NodeClaims("10.244.1.1", port_claims))) == {
        "127.0.0.1:80": "local",
        "10.244.1.1:80": "node",
        "10.244.1.1:80/UDP": "dns",
        "127.0.0.1:80/UDP": "dns",
    }


def test_localhost_host_port_goes_to_an_explicit_claim_then_the_oldest_node() -> None:
    first = NodeClaims("10.244.1.1", (claim("a"), claim("b", port=81)))
    second = NodeClaims("10.244.2.1", (claim("c"), claim("d", port=81, address="127.0.0.1")))
    assert owners(compile_host_ports(first, second)) == {
        "10.244.1.1:80": "a",
        "10.244.1.1:81": "b",
        "10.244.2.1:80": "c",
        "127.0.0.1:81": "d",
        "127.0.0.1:80": "a",
    }


def test_conflicting_or_invalid_host_port_is_rejected() -> None:
    exposed = service(type="NodePort", ports=[{"port": 80, "nodePort": 30080}])
    port_claims = (claim("late", port=30080), claim("six", address="::1"))
    changes = compile_host_ports(NodeClaims("10.244.1.1", port_claims), services=[exposed])
    assert changes.refusals[0] == Refusal(
        "default/late", "10.244.1.1:30080 is already in use", "uid-late"
    )
    assert changes.refusals[-1].pod_uid == "uid-six"
    assert set(owners(changes).values()) == {"web"}
