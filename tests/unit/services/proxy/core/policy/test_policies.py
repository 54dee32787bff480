from dataclasses import replace

import pytest

from pybernetes.services.proxy.core.policy import model, quota
from pybernetes.services.proxy.core.policy.model import NamedPort
from pybernetes.services.proxy.core.policy.state import State, Update
from pybernetes.services.proxy.core.table import Backend, Front
from pybernetes.services.proxy.policy.saved import SavedPolicies
from pybernetes.services.proxy.saved_files import SavedFiles
from tests.support import network_policies as given
from tests.support.network_policies import DNS, NODE, app, pod, policy

WEB = "10.244.1.2"
DB = "10.244.1.3"
OTHER = "10.244.1.4"
OUTSIDE = "192.0.2.9"
SYSTEM = {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}}
GATEWAY = {
    "namespaceSelector": SYSTEM,
    "podSelector": {"matchLabels": {"k8s-app": "pybernetes-gateway"}},
}


def cluster(*policies) -> State:
    state = given.state(blue={"team": "blue"})
    sql = NamedPort("sql", "TCP", 5432)
    pods = [pod("web", WEB), pod("db", DB, "default", sql), pod("web", OTHER, "blue")]
    assert state.apply(Update(policies, pods=pods)) == {}
    return state


def clients(state, port=5432, protocol="TCP", server=DB, via_gateway=False):
    backend = Backend(server, port)
    return [
        client
        for client in (WEB, OTHER, OUTSIDE, NODE)
        if state.allows(client, backend, protocol, via_gateway)
    ]


@pytest.mark.parametrize(
    ("peer", "expected"),
    [
        ({"podSelector": app("web")}, [WEB]),
        ({"namespaceSelector": {"matchLabels": {"team": "blue"}}}, [OTHER]),
        ({"namespaceSelector": {}, "podSelector": app("web")}, [WEB, OTHER]),
        ({"namespaceSelector": {}, "podSelector": app("nobody")}, []),
        ({"ipBlock": {"cidr": "0.0.0.0/0", "except": [f"{OTHER}/30"]}}, [WEB, OUTSIDE]),
        ({"ipBlock": {"cidr": "::/0"}}, []),
    ],
)
def test_an_isolated_pod_admits_its_peers_and_the_node(peer, expected):
    state = cluster(policy("db", app("db"), ingress=[{"from": [peer]}]))
    assert clients(state) == [*expected, NODE]


@pytest.mark.parametrize("direction", ["ingress", "egress"])
@pytest.mark.parametrize(
    ("port", "expected"),
    [
        ({"port": "sql"}, [("TCP", 5432)]),
        ({"port": 5433, "endPort": 6000}, [("TCP", 5433), ("TCP", 6000)]),
        ({"protocol": "UDP"}, [("UDP", 5432)]),
    ],
)
def test_ports_are_matched_by_name_range_and_protocol(direction, port, expected):
    state = cluster(policy("ports", {}, **{direction: [{"ports": [port]}]}))
    probes = [("TCP", 5432), ("TCP", 5433), ("TCP", 6000), ("TCP", 6001), ("UDP", 5432)]
    assert [each for each in probes if WEB in clients(state, each[1], each[0])] == expected


def test_cluster_dns_counts_as_a_kube_dns_pod_that_is_never_isolated():
    peer = {"namespaceSelector": SYSTEM, "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}}
    state = cluster(
        policy("dns", {}, egress=[{"to": [peer], "ports": [{"port": "dns", "protocol": "UDP"}]}]),
        policy("closed", {}, "blue", egress=[]),
        policy("closed", {}, "kube-system", ingress=[]),
    )
    assert clients(state, 53, "UDP", DNS) == [WEB, OUTSIDE, NODE]


@pytest.mark.parametrize(
    ("peer", "expected"),
    [
        (GATEWAY, [WEB, OUTSIDE, NODE]),
        ({"podSelector": app("web")}, [WEB]),
        ({"ipBlock": {"cidr": "0.0.0.0/0", "except": ["10.0.0.0/8"]}}, [OUTSIDE]),
    ],
)
def test_gateway_traffic_is_checked_against_ingress_and_egress_policies(peer, expected):
    state = cluster(
        policy("db", app("db"), ingress=[{"from": [peer]}]),
        policy("only-gateway", {}, "blue", egress=[{"to": [GATEWAY]}]),
    )
    assert clients(state, via_gateway=True) == expected


def test_backend_pointing_at_a_proxy_port_cannot_bypass_policies():
    state = cluster(
        policy("db", app("db"), ingress=[{"from": [{"podSelector": app("web")}]}]),
        policy(
            "outside", app("web"), "blue", egress=[{"to": [{"ipBlock": {"cidr": "0.0.0.0/0"}}]}]
        ),
    )
    state.put_route(Front(NODE, 30080), (Backend(DB, 5432), Backend(NODE, 30081)))
    state.put_route(Front(NODE, 30081), (Backend(NODE, 30080), Backend(WEB, 80)))
    assert clients(state, 30081, server=NODE) == [WEB, NODE]
    state.apply(Update(gateways=[(("default", "gateway"), (Front("10.96.0.30", 80),))]))
    assert clients(state, 80, server="10.96.0.30") == [WEB, OUTSIDE, NODE]


def test_unknown_pod_ip_is_denied_and_a_reused_ip_maps_to_the_newest_pod():
    state = cluster(policy("db", app("db"), ingress=[]))
    address = "10.244.1.9"
    key, first = pod("open", "10.244.1.9")
    assert clients(state, server=address) == [NODE]
    state.apply(Update(pods=[(key, first)]))
    assert clients(state, server=address) == [WEB, OTHER, OUTSIDE, NODE]
    second = replace(first, labels={"app": "db"}, uid="2", precedence=(True, "later"))
    state.apply(Update(pods=[(("default", "second"), second)]))
    assert clients(state, server=address) == [NODE]
    state.apply(Update(pods=[(key, None)]))
    assert state.compiler.pod(address).uid == "2"


def test_oversized_policy_denies_all_traffic():
    def sized(ports):
        peers = [{"podSelector": app(name)} for name in ("web", *map(str, range(49)))]
        port_specs = [{"port": 5432 + each} for each in range(ports)]
        return policy("large", app("db"), ingress=[{"from": peers, "ports": port_specs}])

    state = cluster(sized(50))
    assert clients(state) == [WEB, NODE]
    (error,) = state.apply(Update([sized(51)])).values()
    assert "the limit is 250000" in error
    assert clients(state) == [NODE]


@pytest.mark.parametrize("front", [Front("10.96.0.21", 80), Front(NODE, 30080), Front(OUTSIDE, 80)])
def test_route_is_enforced_before_it_is_compiled(front):
    state = cluster(policy("db", app("db"), ingress=[]))
    for backend, is_allowed in ((DB, False), (OTHER, True), (DB, False)):
        state.put_route(front, (Backend(backend, 5432),))
        assert state.allows(WEB, Backend(front.address, front.port), "TCP", False) == is_allowed
    assert state.compiler.backends == {}


def test_udp_service_chaining_is_denied():
    state = cluster(policy("db", app("db"), ingress=[]))
    state.put_route(Front("10.96.0.21", 53, "UDP"), (Backend(OTHER, 53),))
    assert clients(state, 53, "UDP", "10.96.0.21") == [NODE]


def test_a_cycle_of_services_is_denied():
    state = cluster(policy("closed", {}, egress=[]))
    state.put_route(Front("10.96.0.20", 80), (Backend("10.96.0.21", 80),))
    state.put_route(Front("10.96.0.21", 80), (Backend("10.96.0.20", 80),))
    assert clients(state, 80, server="10.96.0.21") == [NODE]


def test_named_port_with_many_numbers_does_not_multiply_rule_elements():
    blocks = [{"ipBlock": {"cidr": f"192.0.2.{each}/32"}} for each in range(10)]
    ports = [{"port": each} for each in ("web", 1, 2)]
    pods = [
        pod(f"p{i}", f"10.244.2.{i}", "default", NamedPort("web", "TCP", 80 + i)) for i in range(9)
    ]
    state = given.state()
    state.apply(
        Update([policy("named", {}, ingress=[{"from": blocks, "ports": ports}])], pods=pods)
    )
    counts = state.compiler.elements.counts
    assert sum(not isinstance(name, str) for name, _, _ in counts) == len(blocks) * len(ports)


@pytest.mark.core
def test_a_policy_is_expanded_only_up_to_the_limit():
    block = {"cidr": "10.0.0.0/8", "except": [f"10.{each}.0.1/32" for each in range(10)]}
    unreached = {"cidr": "would raise ValueError"}
    peers = [{"ipBlock": block}, {"ipBlock": unreached}]
    rule = {"from": peers, "ports": [{"port": 1 + each} for each in range(1000)]}
    assert "the limit is 250000" in model.parse(*policy("large", {}, ingress=[rule])).error


def test_namespace_policy_limit_is_order_independent_and_recovers():
    def large(name, port):
        rule = {"from": [{"podSelector": app("web")}] * 50, "ports": [{"port": port}] * 50}
        return policy(name, app("db"), ingress=[rule])

    policies = [large("a", 1), large("b", 2), large("c", 3)]
    for order in (policies, policies[::-1]):
        state = cluster()
        errors = [state.apply(Update([each])) for each in order]
        assert [[*each] for each in errors] == [[], [], [("default", "c")]]
        assert [WEB in clients(state, port) for port in (1, 2, 3)] == [True, True, False]
        assert state.apply(Update([(("default", "a"), None)])) == {}
        assert [WEB in clients(state, port) for port in (1, 2, 3)] == [False, True, True]
    explained = quota.parse_namespace(dict(policies))
    assert ["limit of 500000" in each.error for each in explained] == [False, False, True]


def test_nftables_chains_are_bounded_and_shrink(monkeypatch):
    monkeypatch.setattr(quota, "NAMESPACE_GROUPS_MAX", 4)
    selectors = [
        {"matchExpressions": [{"key": label, "operator": "DoesNotExist"}]} for label in "abcdef"
    ]
    policies = [policy(f"p{i}", each, ingress=[{}]) for i, each in enumerate(selectors)]
    state = cluster()
    assert [name for _, name in state.apply(Update(policies))] == ["p4", "p5"]
    state.put_route(Front(NODE, 30080), tuple(Backend(DB, 1 + each) for each in range(129)))
    state.compile_fronts()
    assert state.compiler.layout[1:] == (4, 1)
    state.apply(Update([(key, None) for key, _ in policies[1:]]))
    assert state.compiler.layout[1:] == (1, 1)


@pytest.mark.core
def test_update_and_packet_costs_are_independent_of_the_policy_count():
    def costs(count):
        state = given.state()
        everyone = [{"from": [{"podSelector": {}}]}]
        pods = [pod(f"p{i}", f"10.244.{1 + i // 200}.{2 + i % 200}") for i in range(count)]
        policies = [policy("shared", {}, ingress=everyone)]
        for i in range(count):
            rules = [{"from": [{"podSelector": app(f"p{i + 1}")}], "ports": [{"port": 1 + i}]}]
            policies += [policy(f"own{i}", app(f"p{i}"), ingress=rules)]
            policies += [policy(f"same{i}", app("p0"), ingress=rules)]
        state.apply(Update(policies, pods=pods))
        layouts = [state.compiler.layout]
        for update in (Update([(policies[5][0], None)]), Update(pods=[(pods[7][0], None)])):
            state.compiler.elements.take_changes()
            state.apply(update)
            layouts += map(len, state.compiler.elements.take_changes())
        return layouts

    assert costs(10) == costs(300)


async def test_restored_policies_give_the_same_verdicts_and_skip_a_truncated_line(tmp_path):
    path = tmp_path / "policies.json"
    state = cluster(policy("db", app("db"), ingress=[]))
    files = SavedFiles()
    saved = SavedPolicies(path, files)
    saved.save(state, Update())
    await files.flush()
    update = Update([policy("web", app("db"), ingress=[{"from": [{"podSelector": app("web")}]}])])
    state.apply(update)
    saved.save(state, update)
    await files.flush()
    path.write_bytes(path.read_bytes() + b"\n[[")
    restored = State(given.PODS, DNS, lambda address: address == NODE)
    for each in SavedPolicies(path, files).load():
        restored.apply(each)
    assert clients(restored) == [WEB, NODE]

    path.write_bytes(b"another boot" + path.read_bytes())
    assert [*SavedPolicies(path, files).load()] == []
    saved.save(given.state(), Update())
    await files.flush()
    assert not path.exists()
