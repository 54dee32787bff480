"""The plugin PodTopologySpread, on a cluster of two zones."""

from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.api.meta_v1 import OwnerReference
from pybernetes.machinery import labels
from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.framework import PodInfo
from pybernetes.services.scheduler.core.plugins.pod_topology_spread import (
    NO_LABEL,
    UNEVEN,
    PodTopologySpread,
)
from tests.support.builders import node, pod

ZONE, HOST = "topology.kubernetes.io/zone", "kubernetes.io/hostname"
WEB = {"matchLabels": {"app": "web"}}


def cluster(*places: str, **more: Any) -> Cluster:
    """Nodes a1 and a2 in zone a, b1 in zone b; a `web` pod on each of `node_names`."""
    made = Cluster()
    for name in ("a1", "a2", "b1"):
        made.set_node(node(name, labels={HOST: name, ZONE: name[0]}, **more.get(name, {})))
    for number, place in enumerate(places):
        made.set_pod(pod(f"web-{number}", labels={"app": "web"}, node=place))
    return made


def web(*constraints: dict[str, Any], **fields: Any) -> Pod:
    said = {"maxSkew": 1, "labelSelector": WEB, "whenUnsatisfiable": "DoNotSchedule"}
    spread = [said | each for each in constraints]
    return pod("new", labels={"app": "web"}, topologySpreadConstraints=spread, **fields)


def reasons(of: Cluster, wanted: Pod) -> dict[str, str]:
    plugin, info = PodTopologySpread(of), PodInfo.of(wanted)
    found = {each.name: plugin.filter(info, each) for each in of.snapshot()}
    return {name: why.reasons[0] for name, why in found.items() if why is not None}


def scores(of: Cluster, wanted: Pod) -> dict[str, int]:
    plugin, info, nodes = PodTopologySpread(of), PodInfo.of(wanted), of.snapshot()
    plugin.prescore(info, nodes)
    return dict(plugin.normalise({each.name: plugin.score(info, each) for each in nodes}))


def test_zones_differ_by_no_more_than_the_skew() -> None:
    zone = {"topologyKey": ZONE}
    assert reasons(cluster(), web(zone)) == {}
    assert reasons(cluster("a1"), web(zone)) == {"a1": UNEVEN, "a2": UNEVEN}
    assert reasons(cluster("a1"), web(zone | {"maxSkew": 2})) == {}
    assert reasons(cluster("a1", "b1"), web(zone)) == {}


def test_all_constraints_must_hold_and_all_labels_must_be_there() -> None:
    made = cluster("a1", "b1")
    made.set_node(node("c1", labels={HOST: "c1"}))
    why = reasons(made, web({"topologyKey": ZONE}, {"topologyKey": HOST}))
    assert why == {"a1": UNEVEN, "b1": UNEVEN, "c1": NO_LABEL}


def test_with_too_few_domains_the_least_is_zero() -> None:
    wanted = web({"topologyKey": ZONE, "minDomains": 3})
    assert set(reasons(cluster("a1", "b1"), wanted)) == {"a1", "a2", "b1"}


def test_places_that_the_pod_cannot_go_to_count_only_if_asked() -> None:
    made = cluster("a1")
    zone = {"topologyKey": ZONE}
    pinned = {"nodeSelector": {ZONE: "a"}}
    assert reasons(made, web(zone, **pinned)) == {}
    assert set(reasons(made, web(zone | {"nodeAffinityPolicy": "Ignore"}, **pinned))) == {
        *("a1", "a2")
    }
    tainted = cluster("a1", b1={"taints": ["gpu=yes:NoSchedule"]})
    assert set(reasons(tainted, web(zone))) == {"a1", "a2"}
    assert reasons(tainted, web(zone | {"nodeTaintsPolicy": "Honor"})) == {}


def test_leaving_pods_other_namespaces_and_nodes_that_went_do_not_count() -> None:
    made = cluster("a1")
    wanted = web({"topologyKey": ZONE})
    leaving = pod("web-0", labels={"app": "web"}, node="a1")
    meta = msgspec.structs.replace(
        leaving.metadata, deletion_timestamp=datetime(2026, 1, 1, tzinfo=UTC)
    )
    made.set_pod(msgspec.structs.replace(leaving, metadata=meta))
    made.set_pod(pod("far", labels={"app": "web"}, namespace="other", node="a1"))
    assert reasons(made, wanted) == {}
    made.set_pod(pod("web-1", labels={"app": "web"}, node="a1"))
    assert set(reasons(made, wanted)) == {"a1", "a2"}
    made.remove_node("b1")
    assert reasons(made, wanted) == {}


def test_what_should_be_even_is_only_preferred() -> None:
    soft = {"topologyKey": ZONE, "whenUnsatisfiable": "ScheduleAnyway"}
    made = cluster("a1", "a2", "a2", "b1")
    assert reasons(made, web(soft)) == {}
    assert scores(made, web(soft)) == {"a1": 25, "a2": 25, "b1": 100}
    made.set_node(node("c1"))
    assert scores(made, web(soft))["c1"] == 0
    assert scores(made, web()) == dict.fromkeys(("a1", "a2", "b1", "c1"), 0)


@pytest.mark.parametrize("by", ["service", "controller"])
def test_pods_that_say_nothing_are_spread_if_they_belong_together(by: str) -> None:
    made, wanted = cluster("a1", "a1"), pod("new", labels={"app": "web"})
    if by == "service":
        made.owners.set_service("default", "web", {"app": "web"})
    else:
        made.owners.set_controller("ReplicaSet", "default", "web", labels.from_label_selector(WEB))
        owner = OwnerReference(kind="ReplicaSet", name="web", controller=True)
        meta = msgspec.structs.replace(wanted.metadata, owner_references=(owner,))
        wanted = msgspec.structs.replace(wanted, metadata=meta)
    found = scores(made, wanted)
    assert found["b1"] == 100 > found["a2"] > found["a1"]
