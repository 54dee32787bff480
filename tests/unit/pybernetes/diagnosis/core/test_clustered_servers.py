"""Advice for servers that label their leader, and whose replicas need a node each."""

import pytest

from tests.support.scenes import Scene, condition

TEMPLATE_LABELS = {"app": "db", "component": "server"}
REFUSAL = (
    "0/2 nodes are available: 1 node(s) didn't match pod anti-affinity rules,"
    " 1 node(s) had untolerated taint(s)."
)


def stateful_set(scene, replicas=1):
    template = {"metadata": {"labels": TEMPLATE_LABELS}, "spec": {"containers": [{"name": "main"}]}}
    spec = {"template": template, "replicas": replicas}
    return scene.workload("StatefulSet", "db", {"replicas": replicas}, spec)


def advice_for_selector(selector, added_labels):
    scene = Scene()
    scene.pod("db-0", owner=stateful_set(scene), meta={"labels": TEMPLATE_LABELS | added_labels})
    [finding] = scene.explain(scene.service("leader", selector=selector))
    return finding


@pytest.mark.parametrize("selector", [TEMPLATE_LABELS | {"active": "true"}, {"active": "true"}])
def test_a_label_that_the_application_sets_stays_in_the_selector(selector):
    finding = advice_for_selector(selector, {"active": "false"})
    assert finding.evidence[0].startswith('Pod "db-0" has active=false. Its template lacks active')
    assert finding.steps == (
        "Keep the selector, and check why the application gives no pod active=true:"
        " kubectl -n shop logs pod/db-0 --all-containers",
    )


def test_a_label_that_no_pod_has_yet_is_not_dropped():
    finding = advice_for_selector(TEMPLATE_LABELS | {"active": "true"}, {})
    assert finding.next == (
        "Unless the application sets active later, correct the selector:"
        " kubectl -n shop get pods --show-labels"
    )


@pytest.mark.parametrize("key", ["component", "controller-revision-hash"])
def test_a_label_of_the_template_or_the_controller_is_not_the_applications(key):
    finding = advice_for_selector(TEMPLATE_LABELS | {key: "servr"}, {key: "server"})
    assert finding.next.endswith("set selector service/leader app=db,component=server")


def advice_for_anti_affinity(topology_key, **spec):
    scene = Scene()
    scene.node("node-1")
    scene.node("node-2")
    owner = stateful_set(scene, replicas=3)
    terms = {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": topology_key}]}
    scene.pod("db-0", owner=owner)
    refusal = condition("PodScheduled", "False", message=REFUSAL)
    spec["affinity"] = {"podAntiAffinity": terms}
    [finding] = scene.explain(scene.pending("db-1", refusal, owner=owner, spec=spec))
    return finding.steps


def test_anti_affinity_asks_for_a_node_for_each_missing_replica():
    add, relax = advice_for_anti_affinity("kubernetes.io/hostname")
    assert add.endswith("add nodes: pybernetes up --nodes 4")
    assert "make the podAntiAffinity preferred" in relax


def test_no_node_is_offered_that_would_lack_a_needed_label():
    for steps in (
        advice_for_anti_affinity("topology.kubernetes.io/zone"),
        advice_for_anti_affinity("kubernetes.io/hostname", nodeSelector={"disk": "ssd"}),
    ):
        assert ["podAntiAffinity preferred" in each for each in steps] == [True]
