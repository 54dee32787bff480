"""Pods are evicted from tainted nodes when their toleration expires, and never earlier."""

from collections.abc import Iterator
from datetime import datetime
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.machinery.resource import Json
from pybernetes.services.controller.core.actions import Action, Delete
from pybernetes.services.controller.core.nodes import taint_eviction
from pybernetes.services.controller.core.nodes.taint_eviction import (
    TaintKey,
    no_execute_taints,
    taint_key,
)
from tests.support.controller_world import Faults, Loop, View, World, ready_nodes

FAULTS = st.builds(
    Faults, st.lists(st.integers(0, 3), max_size=12), st.lists(st.integers(0, 5), max_size=12)
)
TOLERATED = st.sampled_from([None, 0, 1, 5, 20, "for ever"])


def world_of(tolerated: list[Any]) -> tuple[World, dict[str, datetime]]:
    """Return a node with one pod per toleration, and a dict that records deletion times."""
    since: dict[TaintKey, datetime] = {}
    deleted: dict[str, datetime] = {}

    def evict(view: View, node: Node) -> Iterator[Action]:
        for taint in no_execute_taints(node):
            since.setdefault(taint_key(taint), view.now)
        observed = taint_eviction.Observed(node, tuple(view.all(Pod)), since, frozenset(), view.now)
        for action in taint_eviction.reconcile(observed):
            for each in getattr(action, "actions", [action]):
                yield each
                if isinstance(each, Delete):
                    deleted.setdefault(each.obj.metadata.name, view.now)

    world = World((Loop(Node, evict),), ready_nodes)
    world.create(Node, {"metadata": {"name": "n"}})
    for number, seconds in enumerate(tolerated):
        toleration: Json = {"key": "ill", "operator": "Exists"}
        if isinstance(seconds, int):
            toleration["tolerationSeconds"] = seconds
        spec = {
            "nodeName": "n",
            "containers": [{"name": "c", "image": "v1"}],
            "tolerations": [] if seconds is None else [toleration],
        }
        world.create(Pod, {"metadata": {"name": f"p{number}"}, "spec": spec})
    world.settle()
    return world, deleted


@pytest.mark.core
@settings(max_examples=80, deadline=None)
@given(st.lists(TOLERATED, min_size=1, max_size=5), FAULTS)
def test_pod_is_evicted_only_after_its_toleration_seconds(
    tolerated: list[Any], faults: Faults
) -> None:
    world, deleted = world_of(tolerated)
    tainted_at = world.now
    taint = {"key": "ill", "effect": "NoExecute"}
    world.edit(Node, "n", {"spec": {"taints": [taint]}})
    for _ in range(40):
        world.settle(faults)
    remaining = {pod.metadata.name for pod in world.all(Pod)}
    for number, seconds in enumerate(tolerated):
        name = f"p{number}"
        assert (name in remaining) is (seconds == "for ever")
        if name not in remaining:
            assert (deleted[name] - tainted_at).total_seconds() >= (seconds or 0)
