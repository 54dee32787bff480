"""The node TTL annotation, for the node agents' Secret and ConfigMap caches."""

import msgspec
import pytest

from pybernetes.api.core_v1 import Node
from pybernetes.services.controller.core.actions import Patch
from pybernetes.services.controller.core.nodes import ttl


@pytest.mark.parametrize(
    ("sizes", "seconds"),
    [
        ([1], 0),
        ([100], 0),
        ([101], 15),
        ([101, 90], 15),
        ([101, 89], 0),
        ([700], 30),
        ([5_000], 300),
        ([5_000, 1_800], 300),
        ([5_000, 1_799], 60),
        ([5_000, 3], 0),
    ],
)
def test_ttl_follows_the_cluster_size_with_hysteresis(sizes: list[int], seconds: int) -> None:
    step = 0
    for nodes in sizes:
        step = ttl.next_step(step, nodes)
    assert ttl.ttl_s(step) == seconds


def test_ttl_annotation_is_patched_only_when_it_differs() -> None:
    node = msgspec.convert({"metadata": {"name": "n"}}, Node)
    tree = {"metadata": {"annotations": {"node.alpha.kubernetes.io/ttl": "0"}}}
    assert list(ttl.reconcile(ttl.Observed(node, 0))) == [Patch(node, tree, is_versioned=False)]
    annotated = msgspec.convert(tree, Node)
    assert list(ttl.reconcile(ttl.Observed(annotated, 0))) == []
