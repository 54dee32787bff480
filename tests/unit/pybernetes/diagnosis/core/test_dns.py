"""NetworkPolicies that block DNS."""

import pytest

from tests.support.scenes import Scene, brief, tree, typed

DATABASE = {"to": [{"podSelector": {"matchLabels": {"app": "db"}}}]}
KUBE_DNS = {"namespaceSelector": {}, "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}}
UDP, TCP = ([{"port": 53, "protocol": each}] for each in ("UDP", "TCP"))
BLOCKED = ["warning NetworkPolicyBlocksDNS Pod/web NetworkPolicy/rules"]


def isolated(rules, **pod_spec):
    scene = Scene()
    spec = {"podSelector": {}, "policyTypes": ["Egress"], "egress": rules}
    return scene, scene.pod("web", spec=pod_spec), scene.add("NetworkPolicy", "rules", spec=spec)


@pytest.mark.parametrize(
    ("rule", "is_blocked"),
    [
        (DATABASE, True),
        ({"ports": TCP}, True),
        ({"to": [{"podSelector": {}}], "ports": UDP}, True),
        ({"ports": UDP}, False),
        ({"to": [KUBE_DNS], "ports": UDP}, False),
        ({"to": [{"namespaceSelector": {"matchLabels": {"unread": "label"}}}]}, False),
    ],
)
def test_egress_rules_without_dns_are_reported(rule, is_blocked):
    scene, pod, policy = isolated([DATABASE, rule])
    assert brief(scene.everything()) == brief(scene.explain(pod)) == BLOCKED * is_blocked
    assert len(scene.explain(policy)) == is_blocked


def test_an_ip_block_is_compared_with_the_address_of_kube_dns():
    block = {"cidr": "0.0.0.0/0", "except": ["10.0.0.0/8"]}
    scene, _, _ = isolated([{"to": [{"ipBlock": block}]}])
    assert scene.everything() == []
    service = tree("Service", "kube-dns", namespace="kube-system", spec={"clusterIP": "10.1.0.10"})
    scene.snapshot.put(typed(service))
    assert brief(scene.everything()) == BLOCKED


def test_a_pod_without_any_egress_is_reported_only_when_named():
    scene, pod, _ = isolated([])
    assert (scene.everything(), brief(scene.explain(pod))) == ([], BLOCKED)


def test_a_pod_that_uses_another_resolver_is_not_reported():
    scene, pod, _ = isolated([DATABASE], dnsPolicy="None")
    assert scene.everything() == scene.explain(pod) == []
