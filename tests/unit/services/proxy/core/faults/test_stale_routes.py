"""A node that is cut from the control plane keeps its routing table."""

import random
from ipaddress import IPv4Network
from itertools import product

import pytest

from pybernetes.contracts.node_faults import CONTROL_PLANE, Fault, Kind, NodeFaults
from pybernetes.services.proxy.core.balancer import Balancer
from pybernetes.services.proxy.core.faults.stale_routes import StaleRoutes
from pybernetes.services.proxy.core.nodes import NodeInfo, Nodes
from pybernetes.services.proxy.core.table import Backend, Front, Route

NODES = Nodes(
    {f"node-{n}": NodeInfo(f"10.244.{n}.1", f"10.244.{n}.0/24") for n in (1, 2, 3)},
    ("127.0.0.1",),
    IPv4Network("10.96.0.0/16"),
)
CLUSTER_IP = Front("10.96.0.5", 80)
A, B, C = (Backend(f"10.244.{n}.7", 80) for n in (1, 2, 3))
VERSIONS = (None, (), (A,), (A, B), (B, C))
"""The backends that a Service can have; None if it does not exist."""


def route(backends, front=CLUSTER_IP):
    return None if backends is None else Route("default/web", "", front, backends)


def table(backends, front=CLUSTER_IP):
    api = Front("10.96.0.1", 443)
    routes = {api: route((), api), front: route(backends, front)}
    return {key: value for key, value in routes.items() if value is not None}


def faults(kind, *nodes, peers=()):
    networks = {node: (NODES.by_name[node].pod_cidr,) for node in nodes}
    return NodeFaults((Fault(kind, frozenset(nodes), frozenset(peers)),), networks)


def backends_of(served, client_ip):
    if served is None or served.clients is None:
        return served.backends if served else ()
    return served.clients.backends(client_ip, served.front)


def test_each_node_sees_the_table_from_when_it_was_cut_off():
    for first, second, current in product(VERSIONS, repeat=3):
        stale = StaleRoutes()
        stale.update(faults(Kind.ISOLATE, "node-1"), table(first))
        stale.update(faults(Kind.ISOLATE, "node-1", "node-2"), table(second))
        served = stale.route_of(CLUSTER_IP, route(current), NODES)
        clients = ("10.244.1.9", "10.244.2.9", "10.244.3.9", "192.0.2.1")
        expected = [backends or () for backends in (first, second, current, current)]
        assert [backends_of(served, client) for client in clients] == expected
        assert bool(served and served.has_endpoints) == bool(current)


@pytest.mark.parametrize("kind", Kind)
def test_a_node_port_follows_the_table_of_its_node(kind):
    for address, expected in (("10.244.2.1", (A, B)), ("10.244.3.1", (A,))):
        front = Front(address, 30080)
        stale = StaleRoutes()
        stale.update(faults(kind, "node-2"), table((A, B), front))
        assert stale.route_of(front, route((A,), front), NODES) == route(expected, front)


@pytest.mark.parametrize(
    ("fault", "is_stale"),
    [
        (faults(Kind.ISOLATE, "node-2", peers=[CONTROL_PLANE]), True),
        (faults(Kind.ISOLATE, "node-2", peers=["node-3"]), False),
        (faults(Kind.STOP, "node-2"), False),
    ],
)
def test_only_running_pods_without_a_control_plane_get_stale_backends(fault, is_stale):
    stale = StaleRoutes()
    stale.update(fault, table((B,)))
    assert (stale.route_of(CLUSTER_IP, None, NODES) is not None) == is_stale


def test_healing_updates_the_frontends_of_both_tables():
    other = Front("10.96.0.6", 80)
    stale = StaleRoutes()
    stale.update(faults(Kind.ISOLATE, "node-2"), table((B,)))
    assert stale.update(faults(Kind.ISOLATE, "node-2"), table((A,), other)) == set()
    assert stale.update(NodeFaults(), table((A,), other)) >= {CLUSTER_IP, other}
    assert stale.route_of(CLUSTER_IP, None, NODES) is None


def test_a_proxy_without_a_table_waits_for_its_first_one():
    stale = StaleRoutes()
    for routes in ({}, table((B,))):
        stale.update(faults(Kind.ISOLATE, "node-2"), routes)
    assert backends_of(stale.route_of(CLUSTER_IP, None, NODES), "10.244.2.9") == (B,)


def test_only_the_udp_flows_of_a_stale_node_stay_with_a_stale_backend():
    stale = StaleRoutes()
    stale.update(faults(Kind.ISOLATE, "node-2"), table((A, B)))
    served = stale.route_of(CLUSTER_IP, route((A,)), NODES)
    balancer = Balancer(served, random.Random(1))
    assert balancer.keeps_flow("10.244.2.9", B)
    assert not balancer.keeps_flow("10.244.3.9", B)
