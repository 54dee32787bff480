"""Planning the routes to pods on other machines."""

from ipaddress import IPv4Address, IPv4Network
from itertools import product

import msgspec
import pytest

from pybernetes.api.core_v1 import Node
from pybernetes.contracts import node_agents
from pybernetes.services.proxy.core import machines
from pybernetes.services.proxy.core.machines import Peer, Plan, Site, TunnelEnd

PODS = IPv4Network("10.244.0.0/16")
ONE, TWO, THREE = (IPv4Network(f"10.244.{i}.0/24") for i in (1, 2, 3))
HERE, NEAR, FAR = map(IPv4Address, ("192.0.2.1", "192.0.2.200", "198.51.100.1"))
LAN = "192.0.2.0/24"
OWN = Site("2026", "own", str(ONE), str(HERE), LAN)
NEIGHBOR = Site("2026", "near", str(TWO), str(NEAR), LAN)
REMOTE = Site("2026", "far", str(THREE), str(FAR), "198.51.100.0/24")
ALL = Plan({TWO: Peer(NEAR, False), THREE: Peer(FAR, True)}, TunnelEnd(HERE, ONE[1]), {}, HERE)


def plan(*sites: Site) -> Plan:
    return machines.plan_routes(sites, PODS, {HERE, ONE[1]})


def test_neighbors_are_routed_directly_and_others_through_vxlan() -> None:
    unroutable = (Site("", "a", "10.244.4.0/24", "", None), Site("", "b", "", str(FAR), None))
    assert plan(OWN, NEIGHBOR, REMOTE, *unroutable) == ALL
    assert plan(OWN, NEIGHBOR) == Plan({TWO: Peer(NEAR, False)}, None, {}, HERE)


def test_both_machines_choose_the_same_path() -> None:
    views = (LAN, "192.0.2.0/25", "192.0.2.128/25", "0.0.0.0/0", "::/0", "nonsense", None)
    for local_view, remote_view in product(views, views):
        sites = (OWN._replace(direct_cidr=local_view), NEIGHBOR._replace(direct_cidr=remote_view))
        outbound = plan(*sites)
        inbound = machines.plan_routes(sites, PODS, {NEAR, TWO[1]})
        local_sees_remote = local_view in (LAN, "192.0.2.128/25", "0.0.0.0/0")
        remote_sees_local = remote_view in (LAN, "192.0.2.0/25", "0.0.0.0/0")
        is_tunneled = not (local_sees_remote and remote_sees_local) and None not in (
            local_view,
            remote_view,
        )
        assert outbound.peers == {TWO: Peer(NEAR, is_tunneled)}
        assert inbound.peers == {ONE: Peer(HERE, is_tunneled)}


def test_a_machine_without_a_node_routes_only_to_its_neighbors() -> None:
    routing_plan = machines.plan_routes([OWN, NEIGHBOR, REMOTE], PODS, {HERE})
    assert routing_plan == Plan({TWO: Peer(NEAR, False)}, None, {})


@pytest.mark.parametrize(
    ("pod_cidr", "machine", "problem"),
    [
        ("0.0.0.0/0", NEAR, "its pod CIDR 0.0.0.0/0 is not a subnet of 10.244.0.0/16"),
        (PODS, NEAR, "its pod CIDR 10.244.0.0/16 is not a subnet of 10.244.0.0/16"),
        ("fd00::/64", NEAR, "its pod CIDR fd00::/64 is not a subnet of 10.244.0.0/16"),
        (THREE, NEAR, "its pod CIDR 10.244.3.0/24 overlaps that of the older node far"),
        ("10.244.1.9/32", FAR, "its pod CIDR 10.244.1.9/32 overlaps that of the older node own"),
        ("10.244.0.0/23", FAR, "its pod CIDR 10.244.0.0/23 overlaps that of the older node own"),
        ("10.244.9.0/24", "10.244.2.5", "10.244.2.5 cannot be the address of another machine"),
        ("10.244.9.0/24", "224.0.0.1", "224.0.0.1 cannot be the address of another machine"),
    ],
)
def test_a_node_with_a_bad_pod_cidr_or_address_changes_no_route(
    pod_cidr: object, machine: object, problem: str
) -> None:
    bad = Site("2027", "bad", str(pod_cidr), str(machine), LAN)
    assert plan(bad, OWN, NEIGHBOR, REMOTE) == ALL._replace(problems={"bad": problem})


def test_older_node_claiming_this_machines_ip_does_not_affect_its_paths() -> None:
    assert plan(Site("2020", "bad", "10.244.9.0/24", str(HERE), ""), OWN, NEIGHBOR, REMOTE) == ALL


def node(name: str, pod_cidr: object, internal: object, external: object, **more: object) -> Node:
    addresses = [
        {"type": "InternalIP", "address": str(internal)},
        {"type": "ExternalIP", "address": str(external)},
    ]
    spec = {"podCIDR": str(pod_cidr)}
    status = {"addresses": addresses}
    tree = {"metadata": {"name": name, **more}, "spec": spec, "status": status}
    return msgspec.convert(tree, Node)


def test_host_ports_require_a_node_ip_within_the_nodes_pod_cidr() -> None:
    local_node = node("a", ONE, ONE[1], HERE)
    others = [node("b", cidr, ONE[1], NEAR) for cidr in (ONE, TWO, "")]
    assert machines.nodes_with_valid_ip([local_node, *others], PODS) == [local_node]


def test_address_annotations_override_the_node_status() -> None:
    single = {node_agents.NODE_IP: str(ONE[1])}
    several = single | {node_agents.MACHINE_IP: str(HERE)}
    for annotations, machine in ((single, ""), (several, str(HERE))):
        annotated = node("a", ONE, HERE, "203.0.113.1", annotations=annotations)
        assert (machines.node_ip(annotated), machines.external_ip(annotated)) == (
            str(ONE[1]),
            machine,
        )


def test_a_worker_routes_gateway_addresses_to_a_live_control_plane_machine() -> None:
    address = IPv4Address("10.96.240.1")
    paths = ALL.peers.values()

    def relays(*servers: IPv4Address) -> list[tuple[IPv4Network, Peer]]:
        return list(machines.relays([address], servers, paths, {HERE}))

    assert relays(FAR) == [(IPv4Network(address), Peer(FAR, True))]
    assert relays(NEAR, FAR) in (relays(NEAR), relays(FAR))
    assert relays(HERE, FAR) == relays() == []
