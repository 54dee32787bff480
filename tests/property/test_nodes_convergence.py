"""Despite faults, a node is tainted unreachable exactly while its heartbeats are missing."""

from collections.abc import Iterator
from datetime import datetime, timedelta

from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.machinery import timestamps
from pybernetes.services.controller.core import pods
from pybernetes.services.controller.core.actions import Action
from pybernetes.services.controller.core.nodes import node_lifecycle
from tests.support.controller_world import Faults, Loop, View, World

GRACE_S = 40
FAULTS = st.builds(
    Faults,
    st.lists(st.integers(0, 2), max_size=20),
    st.lists(st.integers(0, 5), max_size=40),
)


class Cluster:
    """One node with two pods; the test triggers its heartbeats."""

    def __init__(self) -> None:
        self.world = World((Loop(Node, self.reconcile_node),))
        self.heartbeat_at = self.world.now
        taint = {"key": "mine", "effect": "NoSchedule"}
        self.world.create(Node, {"metadata": {"name": "n"}, "spec": {"taints": [taint]}})
        for name in "ab":
            spec = {"nodeName": "n", "containers": [{"name": "c", "image": "web"}]}
            self.world.create(Pod, {"metadata": {"name": name}, "spec": spec})
        self.heartbeat()

    def reconcile_node(self, view: View, node: Node) -> Iterator[Action]:
        node_pods = tuple(view.all(Pod)) if node_lifecycle.needs_pods(node) else ()
        observed = node_lifecycle.Observed(node, self.heartbeat_at, node_pods, GRACE_S, view.now)
        return node_lifecycle.reconcile(observed)

    def heartbeat(self) -> None:
        """Send a heartbeat, as a healthy node agent does."""
        self.heartbeat_at = self.world.now
        ready = {"type": "Ready", "status": "True", "lastTransitionTime": stamp(self.world.now)}
        self.world.edit(Node, "n", {"status": {"conditions": [ready]}}, status=True)
        for pod in self.world.all(Pod):
            if not pods.is_ready(pod):
                self.world.set_pod_status(pod, phase="Running", ready=True)


def stamp(when: datetime) -> str:
    return timestamps.format(when)


@settings(max_examples=100, deadline=None)
@given(st.lists(st.tuples(st.booleans(), st.integers(1, 60)), max_size=8), st.booleans(), FAULTS)
def test_node_is_tainted_until_its_heartbeat_resumes(
    history: list[tuple[bool, int]], ends_healthy: bool, faults: Faults
) -> None:
    cluster = Cluster()
    world = cluster.world
    world.nodes = lambda _: 0
    for has_heartbeat, pause_s in [*history, (ends_healthy, 0 if ends_healthy else GRACE_S + 1)]:
        if has_heartbeat:
            cluster.heartbeat()
        world.now += timedelta(seconds=pause_s)
        world.round(faults)
    world.settle()
    node = world.one(Node, "n")
    taints = {(taint.key, taint.effect) for taint in node.spec.taints}
    unreachable = {("node.kubernetes.io/unreachable", e) for e in ("NoSchedule", "NoExecute")}
    assert taints == {("mine", "NoSchedule")} | (set() if ends_healthy else unreachable)
    assert all(pods.is_ready(pod) is ends_healthy for pod in world.all(Pod))
