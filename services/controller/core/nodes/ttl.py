"""Node TTL: how long the node agents of a large cluster may cache Secrets and ConfigMaps.

Source: Kubernetes pkg/controller/ttl.
"""

from collections.abc import Iterator

from pybernetes.api.core_v1 import Node
from pybernetes.machinery.dataclass import dataclass

from ..actions import Action, Patch

ANNOTATION = "node.alpha.kubernetes.io/ttl"


@dataclass(frozen=True, slots=True)
class _Step:
    """A size of cluster. The steps overlap, so that one node more or less does not go back."""

    nodes_min: int
    nodes_max: float
    ttl_s: int


_STEPS = (
    _Step(0, 100, 0),
    _Step(90, 500, 15),
    _Step(450, 1_000, 30),
    _Step(900, 2_000, 60),
    _Step(1_800, float("inf"), 300),
)


@dataclass(frozen=True, slots=True)
class Observed:
    """All that one pass depends on."""

    node: Node
    ttl_s: int
    """What all nodes should say."""


def reconcile(seen: Observed) -> Iterator[Action]:
    """Bring the node's annotation up to date."""
    if not is_said(seen.node, seen.ttl_s):
        tree = {"metadata": {"annotations": {ANNOTATION: str(seen.ttl_s)}}}
        yield Patch(seen.node, tree, is_versioned=False)


def is_said(node: Node, ttl_s: int) -> bool:
    """Return whether the node's annotation says so."""
    return node.metadata.annotations.get(ANNOTATION) == str(ttl_s)


def next_step(step: int, nodes: int) -> int:
    """Return the step that a cluster of so many nodes is on, which was on `step` before."""
    while nodes > _STEPS[step].nodes_max:
        step += 1
    while nodes < _STEPS[step].nodes_min:
        step -= 1
    return step


def ttl_s(step: int) -> int:
    """Return what nodes say on a step."""
    return _STEPS[step].ttl_s
