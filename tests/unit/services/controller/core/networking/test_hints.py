"""Topology hints of endpoints."""

from collections import Counter
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Node, Service
from pybernetes.api.discovery_v1 import Endpoint, EndpointConditions
from pybernetes.machinery import well_known
from pybernetes.services.controller.core.actions import tree_of
from pybernetes.services.controller.core.networking.hints import (
    endpoints_with_hints,
    report,
    zone_shares,
)

AUTO = {"metadata": {"annotations": {"service.kubernetes.io/topology-mode": "Auto"}}}
HALVES = {"a": 0.5, "b": 0.5}


def endpoints(zones: str, *, ready: bool = True) -> dict[str, Endpoint]:
    conditions = EndpointConditions(ready=ready)
    return {
        f"uid-{number}": Endpoint(conditions=conditions, node_name="n", zone=zone.strip() or None)
        for number, zone in enumerate(zones)
    }


@pytest.mark.parametrize(
    ("distribution", "zone", "hints"),
    [
        (None, "a", []),
        ("PreferClose", "a", [{"forZones": [{"name": "a"}]}]),
        ("PreferSameZone", " ", []),
        ("PreferSameNode", " ", [{"forNodes": [{"name": "n"}]}]),
        ("PreferSameNode", "a", [{"forZones": [{"name": "a"}], "forNodes": [{"name": "n"}]}]),
    ],
)
def test_traffic_distribution_gives_ready_endpoints_hints(
    distribution: str | None, zone: str, hints: list[Any]
) -> None:
    service = msgspec.convert({"spec": {"trafficDistribution": distribution}}, Service)
    assert [
        tree_of(each.hints) for each in endpoints_with_hints(service, endpoints(zone), {}).values()
    ] == hints
    assert endpoints_with_hints(service, endpoints(zone, ready=False), {}) == {}


@pytest.mark.parametrize(
    ("zones", "share_of_a", "served"),
    [
        ("aabb", 0.5, {"a": 2, "b": 2}),
        ("aaaa", 0.5, {"a": 2, "b": 2}),
        ("bbbc", 0.75, {"a": 3, "b": 1}),
        ("aab", 0.5, {}),
        ("aab ", 0.5, {}),
    ],
)
def test_auto_hints_are_proportional_to_zone_cpu_unless_overloaded(
    zones: str, share_of_a: float, served: dict[str, int]
) -> None:
    shares = {"a": share_of_a, "b": 1 - share_of_a}
    actual = endpoints_with_hints(msgspec.convert(AUTO, Service), endpoints(zones), shares)
    assert Counter(each.hints.for_zones[0].name for each in actual.values()) == served


@pytest.mark.parametrize(
    ("zones", "shares", "start"),
    [
        ("aabb", HALVES, "Topology Aware Hints has been enabled, addressType: IPv4"),
        ("aabb", {"a": 1.0}, "Insufficient Node information"),
        ("a", HALVES, "Insufficient number of endpoints (1 endpoints, 2 zones)"),
        ("aab", HALVES, "Unable to allocate"),
        ("aab ", HALVES, "One or more endpoints"),
    ],
)
def test_event_says_that_hints_are_new_or_why_there_are_none(
    zones: str, shares: dict[str, float], start: str
) -> None:
    service = msgspec.convert(AUTO, Service)
    new = endpoints(zones)
    (event,) = report(service, "IPv4", (), new.values(), shares)
    assert event.message.startswith(start)
    old = endpoints_with_hints(service, new, shares).values()
    assert [*report(service, "IPv4", old, new.values(), shares)] == ([] if old else [event])


def test_zone_weights_count_only_ready_worker_nodes() -> None:
    def node(zone: str, cpu: str, ready: str = "True", **labels: str) -> Node:
        status = {"allocatable": {"cpu": cpu}, "conditions": [{"type": "Ready", "status": ready}]}
        tree = {"metadata": {"labels": {well_known.ZONE: zone, **labels}}, "status": status}
        return msgspec.convert(tree, Node)

    nodes = [node("a", "3"), node("b", "1000m"), node("b", "8", "False")]
    nodes.append(node("", "8", **{"node-role.kubernetes.io/control-plane": ""}))
    assert zone_shares(nodes) == {"a": 0.75, "b": 0.25}
    assert zone_shares([*nodes, node("", "1")]) == {}
