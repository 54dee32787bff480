"""Services, Ingresses and NetworkPolicies."""

import pytest

from pybernetes.diagnosis.core.snapshot import ListenerReport
from tests.support.scenes import Scene, brief, condition, crashing

HTTP = {"ports": [{"name": "http", "containerPort": 8080, "protocol": "TCP"}]}
REFUSED = {"shop/web": [ListenerReport("", "10.1.0.5:80", 1, 0)]}
CLIENTS = {"podSelector": {"matchLabels": {"app": "client"}}}
GATEWAY = {
    "namespaceSelector": {},
    "podSelector": {"matchLabels": {"k8s-app": "pybernetes-gateway"}},
}


def test_a_selector_without_matches_suggests_similar_labels():
    scene = Scene()
    for name in ("catalog", "cart"):
        scene.deployment(name, 1, 1)
    scene.service("catalogue", age=1)
    assert scene.everything() == []
    [finding] = scene.everything(later=5)
    assert finding.summary == 'The selector app=catalogue of Service "catalogue" matches no pod.'
    assert finding.evidence == ('Deployment "catalog" has similar labels: app=catalog',)
    assert finding.next.endswith("kubectl -n shop set selector service/catalogue app=catalog")


@pytest.mark.parametrize(
    ("selector", "near"),
    [({"name": "web"}, True), ({"app": "web", "tier": "x"}, True), ({"app": "postgres"}, False)],
)
def test_only_similar_labels_are_suggested(selector, near):
    scene = Scene()
    scene.pod("web")
    scene.service("web", selector=selector)
    [finding] = scene.everything()
    assert finding.evidence == ('Pod "web" has similar labels: app=web',) * near


def test_services_that_need_no_pods_are_healthy():
    scene = Scene()
    scene.deployment("web", 0)
    scene.workload("StatefulSet", "db", {}, {"replicas": 0})
    services = [
        scene.service("web"),
        scene.service("manual", selector={}),
        scene.service("external", type="ExternalName"),
        scene.service("db-0", selector={"statefulset.kubernetes.io/pod-name": "db-0"}),
    ]
    assert scene.everything() == []
    assert [brief(scene.explain(each)) for each in services] == [
        ["warning NoReplicas Service/web Deployment/web"],
        [],
        [],
        ["warning NoReplicas Service/db-0 StatefulSet/db"],
    ]


@pytest.mark.parametrize("unreadable", ["Pod", "Deployment"])
def test_a_selector_is_not_checked_if_pods_or_workloads_are_unreadable(unreadable):
    scene = Scene(unreadable)
    scene.service("web")
    assert scene.everything() == []


def test_a_service_without_pods_points_to_the_failing_workload():
    scene = Scene()
    scene.deployment("web", 1, 0, condition("ReplicaFailure", "True", "FailedCreate", "no"))
    service = scene.service("web")
    expected = ["error FailedCreate Service/web Deployment/web ReplicaSet/web-1"]
    assert brief(scene.everything()) == brief(scene.explain(service)) == expected


@pytest.mark.parametrize(
    ("target", "container", "routes", "expected"),
    [
        ("http", HTTP, {}, ""),
        (8080, HTTP, {}, ""),
        (9090, {}, {}, ""),
        (9090, HTTP | {"readinessProbe": {"tcpSocket": {"port": 9090}}}, {}, ""),
        ("web", HTTP, {}, "error WrongTargetPort"),
        (9090, HTTP, {}, "warning WrongTargetPort"),
        (9090, HTTP, REFUSED, "error WrongTargetPort"),
        (9090, {}, REFUSED, "warning ConnectionRefused"),
        (8080, HTTP, {"shop/web": [ListenerReport("", ":80", 2, 1)]}, ""),
        (
            8080,
            HTTP,
            {"shop/web": [ListenerReport("", ":80", 1, 1, error="in use")]},
            "error FailedListen",
        ),
    ],
)
def test_a_target_port_is_compared_with_the_pods_and_the_proxy(target, container, routes, expected):
    scene = Scene()
    scene.pod("web", container=container)
    scene.service("web", target)
    scene.snapshot.listeners = routes
    assert brief(scene.everything()) == [f"{expected} Service/web"] * bool(expected)


def test_a_rootless_privileged_port_is_reported_only_if_pods_are_unreachable():
    scene = Scene()
    scene.pod("web", container=HTTP)
    scene.service("web")
    scene.service("kubernetes", selector={})
    denied = [ListenerReport("", ":80", 1, 1, error="Permission denied")]
    scene.snapshot.listeners = {"shop/web": denied, "shop/kubernetes": denied}
    (finding,) = scene.everything()
    assert brief([finding]) == ["error FailedListen Service/web"]
    assert "pybernetes up --rootless-network isolated" in finding.steps[-1]
    scene.snapshot.listeners = {"shop/web": [*denied, ListenerReport("", ":30080", 1, 1)]}
    assert scene.everything() == []
    [finding] = scene.explain(scene.service("web"))
    assert finding.evidence[-1] == "The port is reachable at :30080."


def test_undeclared_port_is_not_reported_if_another_port_matches():
    scene = Scene()
    scene.pod("web", container=HTTP)
    scene.service("web", ports=[{"port": each, "protocol": "TCP"} for each in (8080, 9090)])
    assert scene.everything() == []


def test_an_ingress_its_service_and_their_crashing_pods_are_one_finding():
    scene = Scene()
    _, owner = scene.deployment(
        "web", 3, 0, condition("Progressing", "False", "ProgressDeadlineExceeded")
    )
    for name in "abc":
        scene.pod(f"web-{name}", crashing(), owner=owner)
    scene.service("web")
    scene.snapshot.listeners = REFUSED
    ingress = scene.ingress("front", "web")
    chain = "Ingress/front Service/web Deployment/web ReplicaSet/web-1 Pod/web-a"
    assert brief(scene.everything()) == [f"error CrashLoopBackOff {chain}"]
    assert scene.explain(ingress) == scene.everything()
    assert scene.everything()[0].count == 3


@pytest.mark.parametrize(
    ("service", "port", "spec", "unreadable", "expected"),
    [
        ("web", 80, {}, (), ""),
        ("web", 80, {"ingressClassName": "pybernetes"}, (), ""),
        ("none", 80, {}, (), "ServiceNotFound Ingress/front Service/none"),
        ("none", 80, {}, ("Service",), ""),
        ("web", 81, {}, (), "ServicePortNotFound Ingress/front Service/web"),
        (
            "web",
            80,
            {"ingressClassName": "x"},
            (),
            "IngressClassNotFound Ingress/front IngressClass/x",
        ),
        ("web", 80, {"ingressClassName": "x"}, ("IngressClass",), ""),
    ],
)
def test_missing_services_ports_and_classes_of_an_ingress_are_reported(
    service, port, spec, unreadable, expected
):
    scene = Scene(*unreadable)
    scene.pod("web")
    scene.service("web")
    scene.ingress("front", service, port, **spec)
    assert brief(scene.everything()) == [f"error {expected}"] * bool(expected)


def isolated(rules, types=("Ingress",)):
    scene = Scene()
    scene.pod("web", container=HTTP)
    scene.service("web", "http")
    spec = {"podSelector": {}, "policyTypes": types, "ingress": rules}
    scene.add("NetworkPolicy", "rules", spec=spec)
    return scene


@pytest.mark.parametrize(
    ("rules", "cuts_service", "cuts_ingress"),
    [
        ([], True, True),
        ([{"ports": [{"port": 80}]}], True, True),
        ([{"from": [CLIENTS]}], False, True),
        ([{"from": [CLIENTS]}, {"from": [GATEWAY], "ports": [{"port": "http"}]}], False, False),
        ([{"from": [{"ipBlock": {"cidr": "192.0.2.0/24"}}]}], False, False),
        ([{"from": [{"namespaceSelector": {"matchLabels": {"unread": "label"}}}]}], False, False),
        ([{"ports": [{"port": 8080}]}], False, False),
    ],
)
def test_a_policy_that_denies_all_clients_or_the_gateway_is_reported(
    rules, cuts_service, cuts_ingress
):
    scene = isolated(rules)
    chain = "Service/web NetworkPolicy/rules"
    assert brief(scene.everything()) == [f"error NetworkPolicyDenies {chain}"] * cuts_service
    scene.ingress("front", "web")
    expected = [f"error NetworkPolicyDenies Ingress/front {chain}"]
    assert brief(scene.everything()) == expected * cuts_ingress


def test_a_policy_that_is_too_large_is_one_finding_with_the_service_that_it_blocks():
    ports = [{"port": each} for each in range(1, 3000, 2)]
    peers = [{"podSelector": {"matchLabels": {"app": each}}} for each in "abc"]
    scene = isolated([{"from": peers, "ports": ports}])
    assert brief(scene.everything()) == ["error PolicyTooLarge Service/web NetworkPolicy/rules"]


def test_an_egress_policy_does_not_block_a_service():
    assert isolated([], ["Egress"]).everything() == []


def test_a_policy_that_is_not_enforced_is_only_a_warning():
    scene = isolated([])
    scene.node("node-1", meta={"annotations": {"pybernetes.io/network-policy": "no nftables"}})
    [finding] = scene.everything()
    assert finding.severity == "warning"
    assert finding.evidence[-1] == "Node node-1 does not enforce NetworkPolicies: no nftables"
