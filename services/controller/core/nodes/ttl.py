"""Node TTL: how long the node agents of a large cluster may cache Secrets and ConfigMaps.

Source: Kubernetes pkg/controller/ttl.
"""

from collections.abc import Iterator

from pybernetes.api.core_v1 import Node
from pybernetes.primitives.dataclass import dataclass

from ..actions import Action, Patch

ANNOTATION = "node.alpha.kubernetes.io/ttl"


@dataclass(frozen=True, slots=True)
class _Step:
    """A range of cluster sizes. The ranges overlap, so that the TTL does not flap at a boundary."""

    nodes_min: int
    nodes_max: float
    ttl_s: int


_STEPS = (
    _Step(nodes_min=0, nodes_max=100, ttl_s=0),
    _Step(nodes_min=90, nodes_max=500, ttl_s=15),
    _Step(nodes_min=450, nodes_max=1_000, ttl_s=30),
    _Step(nodes_min=900, nodes_max=2_000, ttl_s=60),
    _Step(nodes_min=1_800, nodes_max=float("inf"), ttl_s=300),
)


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    node: Node
    ttl_s: int
    """The TTL that all nodes should be annotated with."""


def reconcile(observed: Observed) -> Iterator[Action]:
    """Update the node's TTL annotation. Kubernetes: `updateNodeIfNeeded`."""
    if not has_ttl(observed.node, observed.ttl_s):
        tree = {"metadata": {"annotations": {ANNOTATION: str(observed.ttl_s)}}}
        yield Patch(observed.node, tree, is_versioned=False)


def has_ttl(node: Node, ttl_s: int) -> bool:
    """Whether the node's annotation has this TTL."""
    return node.metadata.annotations.get(ANNOTATION) == str(ttl_s)


def next_step(step: int, nodes: int) -> int:
    """Return the index in `_STEPS` for a cluster of `nodes` nodes, given the current index."""
    while nodes > _STEPS[step].nodes_max:
        step += 1
    while nodes < _STEPS[step].nodes_min:
        step -= 1
    return step


def ttl_s(step: int) -> int:
    return _STEPS[step].ttl_s
