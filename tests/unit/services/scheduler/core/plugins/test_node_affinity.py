"""The NodeAffinity scheduler plugin."""

from random import Random
from typing import Any

import pytest

from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.framework import NodeInfo, PodInfo
from pybernetes.services.scheduler.core.plugins.node_affinity import NodeAffinity
from pybernetes.services.scheduler.core.plugins.registry import default_profile
from pybernetes.services.scheduler.core.schedule import schedule
from tests.support.builders import node, pod

NODE = NodeInfo("node-1", node(labels={"zone": "a", "cores": "8"}))


def required(*terms: dict[str, Any]) -> PodInfo:
    selector = {"nodeSelectorTerms": terms}
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": selector}}
    return PodInfo.of(pod(affinity=affinity))


def expression(key: str, operator: str, *values: str) -> dict[str, Any]:
    return {"matchExpressions": [{"key": key, "operator": operator, "values": values}]}


def fits(info: PodInfo) -> bool:
    return NodeAffinity().filter(info, NODE) is None


def test_node_selector_requires_every_label_to_match() -> None:
    assert fits(PodInfo.of(pod(nodeSelector={"zone": "a"})))
    assert not fits(PodInfo.of(pod(nodeSelector={"zone": "a", "disk": "ssd"})))
    rejection = NodeAffinity().filter(PodInfo.of(pod(nodeSelector={"zone": "b"})), NODE)
    assert rejection is not None
    assert rejection.reasons == ("node(s) didn't match Pod's node affinity/selector",)


@pytest.mark.parametrize(
    ("term", "matches"),
    [
        (expression("zone", "In", "a", "b"), True),
        (expression("zone", "In", "b"), False),
        (expression("disk", "In", "ssd"), False),
        (expression("zone", "NotIn", "a"), False),
        (expression("disk", "NotIn", "ssd"), True),
        (expression("zone", "Exists"), True),
        (expression("zone", "DoesNotExist"), False),
        (expression("cores", "Gt", "4"), True),
        (expression("cores", "Lt", "4"), False),
        (expression("zone", "Gt", "4"), False),
        (expression("cores", "Lt", "1_6"), False),
        ({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["node-1"]}]}, True),
        (
            {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["node-2"]}]},
            False,
        ),
        ({}, False),
    ],
)
def test_required_term_supports_every_operator(term: dict[str, Any], matches: bool) -> None:
    assert fits(required(term)) is matches


def test_required_terms_are_ored() -> None:
    assert fits(required(expression("zone", "In", "b"), expression("zone", "In", "a")))


def test_preferred_term_weights_are_summed() -> None:
    preferred = [
        {"weight": 30, "preference": expression("zone", "In", "a")},
        {"weight": 10, "preference": expression("cores", "Exists")},
        {"weight": 50, "preference": expression("disk", "Exists")},
    ]
    affinity = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}
    plugin = NodeAffinity()
    info = PodInfo.of(pod(affinity=affinity))
    assert plugin.filter(info, NODE) is None
    assert plugin.score(info, NODE) == 40
    assert plugin.normalise({"a": 40, "b": 10, "c": 0}) == {"a": 100, "b": 25, "c": 0}


def test_an_empty_preferred_term_matches_no_node():
    preferred = [{"weight": 90, "preference": {}}]
    affinity = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}
    assert NodeAffinity().score(PodInfo.of(pod(affinity=affinity)), NODE) == 0


def on(*names):
    fields = [{"key": "metadata.name", "operator": "In", "values": [name]} for name in names]
    return {"matchFields": fields}


@pytest.mark.parametrize(
    ("terms", "reasons"),
    [
        (
            [on("a")],
            "1 node(s) were unschedulable, 2 node(s) didn't satisfy plugin(s) [NodeAffinity]",
        ),
        ([on("x"), on("a", "b")], "3 node(s) didn't satisfy plugin(s) [NodeAffinity]"),
        ([on("a", "b")], "pod affinity terms conflict"),
        ([on("a"), expression("zone", "Exists")], "3 node(s) were unschedulable"),
    ],
)
def test_only_the_nodes_that_all_terms_name_are_filtered(terms, reasons):
    cluster = Cluster()
    for name in "abc":
        cluster.set_node(node(name, unschedulable=True))
    result = schedule(required(*terms), cluster.snapshot(), default_profile(cluster), Random(1))
    assert result.message == f"0/3 nodes are available: {reasons}."
