"""Under churn, every schedulable pod is eventually bound and no node exceeds its capacity.

Unschedulable pods are requeued only on the events that a plugin registered. The test ends before
the periodic retry, so a missing queueing hint makes it fail.
"""

from random import Random

import msgspec
import pytest

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.machinery.resource import Json
from pybernetes.rules.pod_resources import PODS
from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.decide import decide
from pybernetes.services.scheduler.core.framework import Change, PodInfo
from pybernetes.services.scheduler.core.nominations import Nominations
from pybernetes.services.scheduler.core.plugins.registry import default_profile
from pybernetes.services.scheduler.core.queue import BACKOFF, UNSCHEDULABLE_MAX_S, SchedulingQueue
from pybernetes.services.scheduler.core.schedule import Assigned
from tests.support import generated_clusters as generated

STEPS = 26
STEP_S = 1.0


class World:
    """API server state and a scheduler that watches it."""

    def __init__(self, seed: int) -> None:
        self.rng = Random(seed)
        self.now_s = 0.0
        self.nodes: dict[str, Json] = {}
        self.pods: dict[str, Json] = {}
        self.cluster = Cluster()
        for name, labels in generated.NAMESPACES.items():
            self.cluster.counts.set_namespace(name, labels)
        self.profile = default_profile(self.cluster)
        self.queue = SchedulingQueue(self.profile.hints())
        self.nominations = Nominations(self.cluster)

    def step(self) -> None:
        """Make a random change, then schedule until the active queue is empty."""
        choices = [self.add_node, self.add_pod, self.add_pod, self.add_pod, self.add_pod]
        if self.nodes:
            choices += [self.change_node, self.change_node, self.remove_node]
        if self.pods:
            choices += [self.remove_pod, self.relabel_pod]
        self.rng.choice(choices)()
        self.now_s += STEP_S
        self.schedule()
        while (due_s := self.queue.next_due_s()) and due_s <= self.now_s + BACKOFF.max_s:
            self.now_s = max(self.now_s, due_s)
            self.schedule()

    def schedule(self) -> None:
        while (queued := self.queue.pop(self.now_s)) is not None:
            pod = queued.pod
            decision = decide(pod, self.profile, self.cluster, self.nominations, self.rng)
            if not isinstance(decision, Assigned):
                self.queue.mark_unschedulable(pod.uid, decision.plugins, self.now_s)
                continue
            self.cluster.assume(pod, decision.node)
            self.queue.remove(pod.uid)
            self.pods[pod.uid]["spec"]["nodeName"] = decision.node
            self.wake(self.cluster.set_pod(msgspec.convert(self.pods[pod.uid], Pod)))

    def wake(self, changes: frozenset[Change]) -> None:
        self.queue.wake(changes, self.now_s)

    def add_node(self) -> None:
        name = f"node-{self.now_s}"
        (self.nodes[name],) = generated.nodes(self.rng, 1)
        self.nodes[name]["metadata"] |= {"name": name, "uid": name}
        self.nodes[name]["metadata"]["labels"][generated.HOST] = name
        self.publish_node(name)

    def publish_node(self, name: str) -> None:
        self.wake(self.cluster.set_node(msgspec.convert(self.nodes[name], Node)))

    def change_node(self) -> None:
        """Replace part of a node with that of a freshly generated one."""
        name = self.rng.choice([*self.nodes])
        node = self.nodes[name]
        (other,) = generated.nodes(self.rng, 1)
        match self.rng.randrange(4):
            case 0:
                node["metadata"]["labels"] = other["metadata"]["labels"] | {generated.HOST: name}
            case 1:
                node["spec"] = other["spec"]
            case 2:
                cpu = node["status"]["allocatable"]["cpu"]
                node["status"]["allocatable"] = node["status"]["allocatable"] | {
                    "cpu": "16" if cpu != "16" else "24"
                }
            case 3:
                node["status"]["images"] = other["status"]["images"]
        self.publish_node(name)

    def remove_node(self) -> None:
        name = self.rng.choice([*self.nodes])
        del self.nodes[name]
        self.wake(self.cluster.remove_node(name))
        for uid in [uid for uid, pod in self.pods.items() if pod["spec"].get("nodeName") == name]:
            self.forget(uid)

    def add_pod(self) -> None:
        for number in range(self.rng.randrange(1, 4)):
            uid = f"pod-{self.now_s}-{number}"
            tree = generated.pod(self.rng, uid)
            tree["metadata"]["uid"] = uid
            self.pods[uid] = tree
            self.queue.set(PodInfo.of(msgspec.convert(tree, Pod)))

    def remove_pod(self) -> None:
        self.forget(self.rng.choice([*self.pods]))

    def forget(self, uid: str) -> None:
        del self.pods[uid]
        self.queue.remove(uid)
        node_name = self.cluster.node_of(uid) or ""
        changes = self.cluster.remove_pod(uid)
        self.queue.wake(changes, self.now_s, has_room=self.cluster.may_fit_on(node_name))

    def relabel_pod(self) -> None:
        uid = self.rng.choice([*self.pods])
        labels = generated.pod(self.rng, uid)["metadata"]["labels"]
        self.pods[uid]["metadata"]["labels"] = labels
        pod = msgspec.convert(self.pods[uid], Pod)
        if pod.spec.node_name:
            self.wake(self.cluster.set_pod(pod))
        else:
            self.queue.set(PodInfo.of(pod))


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(25))
def test_no_schedulable_pod_stays_pending(seed: int) -> None:
    world = World(seed)
    for _ in range(STEPS):
        world.step()
        for node in world.cluster.snapshot():
            assert len(node.pods) <= node.allocatable[PODS]
        for uid, tree in world.pods.items():
            if not tree["spec"].get("nodeName"):
                pod = PodInfo.of(msgspec.convert(tree, Pod))
                decision = decide(pod, world.profile, world.cluster, world.nominations, world.rng)
                assert not isinstance(decision, Assigned), (world.now_s, uid, tree["spec"])
    assert world.now_s < UNSCHEDULABLE_MAX_S
