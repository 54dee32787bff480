"""The plugin InterPodAffinity, on a cluster of two zones."""

from typing import Any

from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.framework import PodInfo
from pybernetes.services.scheduler.core.plugins.inter_pod_affinity import InterPodAffinity
from tests.support.builders import node, pod

ZONE = "topology.kubernetes.io/zone"
HOST = "kubernetes.io/hostname"
AFFINITY = "node(s) didn't match pod affinity rules"
ANTI_AFFINITY = "node(s) didn't match pod anti-affinity rules"
EXISTING_ANTI_AFFINITY = "node(s) didn't satisfy existing pods anti-affinity rules"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"


def cluster(*pods: Any) -> Cluster:
    """Nodes a1 and a2 in zone a, b1 in zone b, and c1 in none."""
    cache = Cluster()
    for name in ("a1", "a2", "b1", "c1"):
        zone = {} if name == "c1" else {ZONE: name[0]}
        cache.set_node(node(name, labels={HOST: name, **zone}))
    for each in pods:
        cache.set_pod(each)
    return cache


def term(app: str, key: str = ZONE, **more: Any) -> dict[str, Any]:
    return {"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": key, **more}


def pod_with_terms(name: str = "new", app: str = "new", **fields: Any) -> Any:
    """A pod with terms: `podAffinity=[...]`, or with a weight `podAffinity=[(5, ...)]`."""
    affinity = {
        kind: {
            REQUIRED: [each for each in fields[kind] if isinstance(each, dict)],
            PREFERRED: [
                {"weight": each[0], "podAffinityTerm": each[1]}
                for each in fields[kind]
                if isinstance(each, tuple)
            ],
        }
        for kind in ("podAffinity", "podAntiAffinity")
        if kind in fields
    }
    rest = {name: value for name, value in fields.items() if name not in affinity}
    return pod(name, labels={"app": app}, affinity=affinity, **rest)


def reasons(cache: Cluster, incoming: Any) -> dict[str, str]:
    plugin = InterPodAffinity(cache.counts)
    info = PodInfo.of(incoming)
    by_node = {each.name: plugin.filter(info, each) for each in cache.snapshot()}
    return {
        name: rejection.reasons[0] for name, rejection in by_node.items() if rejection is not None
    }


def scores(cache: Cluster, incoming: Any) -> dict[str, int]:
    plugin = InterPodAffinity(cache.counts)
    info = PodInfo.of(incoming)
    return dict(
        plugin.normalise({each.name: plugin.score(info, each) for each in cache.snapshot()})
    )


def test_required_affinity_selects_the_domains_of_matching_pods() -> None:
    cache = cluster(pod("db", labels={"app": "db"}, node="a1"))
    incoming = pod_with_terms(podAffinity=[term("db")])
    assert reasons(cache, incoming) == {"b1": AFFINITY, "c1": AFFINITY}
    cache.remove_pod("db")
    assert set(reasons(cache, incoming)) == {"a1", "a2", "b1", "c1"}


def test_one_pod_must_match_all_affinity_terms() -> None:
    cache = cluster(
        pod("one", labels={"app": "db"}, node="a1"),
        pod("both", labels={"app": "db", "tier": "x"}, node="b1"),
    )
    tier = {"labelSelector": {"matchLabels": {"tier": "x"}}, "topologyKey": HOST}
    rejected = reasons(cache, pod_with_terms(podAffinity=[term("db"), tier]))
    assert set(rejected) == {"a1", "a2", "c1"}


def test_first_self_affine_pod_may_use_any_node_with_the_topology_key() -> None:
    cache = cluster()
    group = pod_with_terms("web-0", "web", podAffinity=[term("web")])
    assert reasons(cache, group) == {"c1": AFFINITY}
    cache.assume(PodInfo.of(group), "b1")
    second = pod_with_terms("web-1", "web", podAffinity=[term("web")])
    assert reasons(cache, second) == {"a1": AFFINITY, "a2": AFFINITY, "c1": AFFINITY}


def test_anti_affinity_is_symmetric() -> None:
    cache = cluster(
        pod("db", labels={"app": "db"}, node="a1"),
        pod_with_terms("shy", "shy", podAntiAffinity=[term("web", HOST)], node="b1"),
    )
    incoming = pod_with_terms("web", "web", podAntiAffinity=[term("db")])
    assert reasons(cache, incoming) == {
        "a1": ANTI_AFFINITY,
        "a2": ANTI_AFFINITY,
        "b1": EXISTING_ANTI_AFFINITY,
    }
    cache.remove_pod("shy")
    assert reasons(cache, incoming) == {"a1": ANTI_AFFINITY, "a2": ANTI_AFFINITY}


def test_terms_default_to_the_pods_namespace_unless_others_are_selected() -> None:
    cache = cluster(pod("db", labels={"app": "db"}, namespace="data", node="a1"))
    cache.counts.set_namespace("data", {"team": "x"})
    own_namespace = term("db")
    explicit = term("db", namespaces=["data"])
    selected = term("db", namespaceSelector={"matchLabels": {"team": "x"}})
    everywhere = term("db", namespaceSelector={})

    def rejected_nodes(anti_affinity: dict[str, Any]) -> set[str]:
        return set(reasons(cache, pod_with_terms(podAntiAffinity=[anti_affinity])))

    actual = [
        rejected_nodes(anti_affinity)
        for anti_affinity in (own_namespace, explicit, selected, everywhere)
    ]
    assert actual == [set(), {"a1", "a2"}, {"a1", "a2"}, {"a1", "a2"}]
    assert cache.counts.set_namespace("data", {})
    assert (rejected_nodes(selected), rejected_nodes(everywhere)) == (set(), {"a1", "a2"})


def test_counts_follow_pod_and_node_label_changes() -> None:
    cache = cluster(pod("db", labels={"app": "db"}, node="a1"))
    incoming = pod_with_terms(podAntiAffinity=[term("db")])
    cache.set_node(node("a1", labels={HOST: "a1", ZONE: "b"}))
    assert set(reasons(cache, incoming)) == {"a1", "b1"}
    cache.set_pod(pod("db", labels={"app": "other"}, node="a1"))
    assert reasons(cache, incoming) == {}
    cache.set_pod(pod("db", labels={"app": "db"}, node="a1"))
    assert set(reasons(cache, incoming)) == {"a1", "b1"}
    cache.remove_node("a1")
    assert reasons(cache, incoming) == {}


def test_preferred_terms_of_incoming_and_existing_pods_are_scored() -> None:
    cache = cluster(
        pod("db", labels={"app": "db"}, node="a1"),
        pod_with_terms("noisy", "noisy", podAntiAffinity=[(30, term("web", HOST))], node="a2"),
    )
    incoming = pod_with_terms("web", "web", podAffinity=[(60, term("db"))])
    assert scores(cache, incoming) == {"a1": 100, "a2": 50, "b1": 0, "c1": 0}
    assert scores(cache, pod_with_terms("else", "else")) == dict.fromkeys(
        ("a1", "a2", "b1", "c1"), 0
    )


def test_required_affinity_of_existing_pods_attracts_matching_pods() -> None:
    cache = cluster(pod_with_terms("web-0", "web", podAffinity=[term("web")], node="b1"))
    assert scores(cache, pod("web-1", labels={"app": "web"}))["b1"] == 100


def test_scores_are_rounded_down_in_floating_point():
    scores = InterPodAffinity(Cluster().counts).normalise({"a": -7, "b": 50, "c": 93})
    assert scores == {"a": 0, "b": 56, "c": 100}
