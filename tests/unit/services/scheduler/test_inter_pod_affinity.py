"""The plugin InterPodAffinity, on a cluster of two zones."""

from typing import Any

from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.framework import PodInfo
from pybernetes.services.scheduler.core.plugins.inter_pod_affinity import InterPodAffinity
from tests.support.builders import node, pod

ZONE, HOST = "topology.kubernetes.io/zone", "kubernetes.io/hostname"
NEAR = "node(s) didn't match pod affinity rules"
APART = "node(s) didn't match pod anti-affinity rules"
KEPT_APART = "node(s) didn't satisfy existing pods anti-affinity rules"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"


def cluster(*pods: Any) -> Cluster:
    """Nodes a1 and a2 in zone a, b1 in zone b, and c1 in none."""
    made = Cluster()
    for name in ("a1", "a2", "b1", "c1"):
        zone = {} if name == "c1" else {ZONE: name[0]}
        made.set_node(node(name, labels={HOST: name, **zone}))
    for each in pods:
        made.set_pod(each)
    return made


def term(app: str, key: str = ZONE, **more: Any) -> dict[str, Any]:
    return {"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": key, **more}


def wanting(name: str = "new", app: str = "new", **fields: Any) -> Any:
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


def reasons(of: Cluster, wanted: Any) -> dict[str, str]:
    plugin, info = InterPodAffinity(of.counts), PodInfo.of(wanted)
    found = {each.name: plugin.filter(info, each) for each in of.snapshot()}
    return {name: why.reasons[0] for name, why in found.items() if why is not None}


def scores(of: Cluster, wanted: Any) -> dict[str, int]:
    plugin, info = InterPodAffinity(of.counts), PodInfo.of(wanted)
    return dict(plugin.normalise({each.name: plugin.score(info, each) for each in of.snapshot()}))


def test_a_pod_goes_where_the_pods_are_that_it_must_be_near_to() -> None:
    made = cluster(pod("db", labels={"app": "db"}, node="a1"))
    wanted = wanting(podAffinity=[term("db")])
    assert reasons(made, wanted) == {"b1": NEAR, "c1": NEAR}
    made.remove_pod("db")
    assert set(reasons(made, wanted)) == {"a1", "a2", "b1", "c1"}


def test_one_pod_must_be_meant_by_all_terms() -> None:
    made = cluster(
        pod("one", labels={"app": "db"}, node="a1"),
        pod("both", labels={"app": "db", "tier": "x"}, node="b1"),
    )
    tier = {"labelSelector": {"matchLabels": {"tier": "x"}}, "topologyKey": HOST}
    why = reasons(made, wanting(podAffinity=[term("db"), tier]))
    assert set(why) == {"a1", "a2", "c1"}


def test_the_first_pod_of_a_group_that_wants_itself_may_begin_where_the_label_is() -> None:
    made = cluster()
    group = wanting("web-0", "web", podAffinity=[term("web")])
    assert reasons(made, group) == {"c1": NEAR}
    made.assume(PodInfo.of(group), "b1")
    second = wanting("web-1", "web", podAffinity=[term("web")])
    assert reasons(made, second) == {"a1": NEAR, "a2": NEAR, "c1": NEAR}


def test_anti_affinity_holds_for_both_sides() -> None:
    made = cluster(
        pod("db", labels={"app": "db"}, node="a1"),
        wanting("shy", "shy", podAntiAffinity=[term("web", HOST)], node="b1"),
    )
    wanted = wanting("web", "web", podAntiAffinity=[term("db")])
    assert reasons(made, wanted) == {"a1": APART, "a2": APART, "b1": KEPT_APART}
    made.remove_pod("shy")
    assert reasons(made, wanted) == {"a1": APART, "a2": APART}


def test_terms_are_about_the_pods_own_namespace_unless_they_name_or_select_others() -> None:
    made = cluster(pod("db", labels={"app": "db"}, namespace="data", node="a1"))
    made.counts.set_namespace("data", {"team": "x"})
    ours, named = term("db"), term("db", namespaces=["data"])
    chosen = term("db", namespaceSelector={"matchLabels": {"team": "x"}})
    everywhere = term("db", namespaceSelector={})

    def kept(asked: dict[str, Any]) -> set[str]:
        return set(reasons(made, wanting(podAntiAffinity=[asked])))

    found = [kept(asked) for asked in (ours, named, chosen, everywhere)]
    assert found == [set(), {"a1", "a2"}, {"a1", "a2"}, {"a1", "a2"}]
    assert made.counts.set_namespace("data", {})
    assert (kept(chosen), kept(everywhere)) == (set(), {"a1", "a2"})


def test_counts_follow_labels_of_pods_and_of_nodes() -> None:
    made = cluster(pod("db", labels={"app": "db"}, node="a1"))
    wanted = wanting(podAntiAffinity=[term("db")])
    made.set_node(node("a1", labels={HOST: "a1", ZONE: "b"}))
    assert set(reasons(made, wanted)) == {"a1", "b1"}
    made.set_pod(pod("db", labels={"app": "other"}, node="a1"))
    assert reasons(made, wanted) == {}
    made.set_pod(pod("db", labels={"app": "db"}, node="a1"))
    assert set(reasons(made, wanted)) == {"a1", "b1"}
    made.remove_node("a1")
    assert reasons(made, wanted) == {}


def test_preferences_of_both_sides_are_weighed() -> None:
    made = cluster(
        pod("db", labels={"app": "db"}, node="a1"),
        wanting("noisy", "noisy", podAntiAffinity=[(30, term("web", HOST))], node="a2"),
    )
    wanted = wanting("web", "web", podAffinity=[(60, term("db"))])
    assert scores(made, wanted) == {"a1": 100, "a2": 50, "b1": 0, "c1": 0}
    assert scores(made, wanting("else", "else")) == dict.fromkeys(("a1", "a2", "b1", "c1"), 0)


def test_those_who_had_to_be_near_others_draw_more_of_them() -> None:
    made = cluster(wanting("web-0", "web", podAffinity=[term("web")], node="b1"))
    assert scores(made, pod("web-1", labels={"app": "web"}))["b1"] == 100
