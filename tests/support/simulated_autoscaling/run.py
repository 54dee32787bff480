"""Plays one history, and checks that the cluster reaches a fixed point without harm."""

import asyncio
import random
import tempfile
from collections import Counter
from functools import partial
from pathlib import Path

import msgspec
import orjson

from pybernetes.api.apps_v1 import DaemonSet, ReplicaSet, StatefulSet
from pybernetes.api.core_v1 import Node, Pod
from pybernetes.api.policy_v1 import PodDisruptionBudget
from pybernetes.component.clock import use_cluster_clock
from pybernetes.contracts.node_autoscaling import TO_BE_DELETED
from pybernetes.logs import write_to
from pybernetes.services.controller.core import pods
from pybernetes.services.nodeagent.core.simulated import nodes
from pybernetes.services.nodeagent.core.simulated.settings import settings_of
from pybernetes.services.scheduler.core.cluster import Cluster
from pybernetes.services.scheduler.core.framework import PodInfo
from pybernetes.services.scheduler.core.plugins.registry import profile_of
from pybernetes.services.scheduler.core.schedule import first_rejection
from pybernetes.services.scheduler.core.settings.configuration import ProfileSettings
from tests.support.loop import simulate
from tests.support.simulated_cluster import components
from tests.support.simulated_cluster.api import Api
from tests.support.simulated_cluster.components import CLOCK

from .history import History, generate

KINDS = {each.__name__: each for each in (ReplicaSet, StatefulSet, DaemonSet, PodDisruptionBudget)}
QUIET_S = 30
"""Longer than the scale-down delay, and than any pod takes to stop and to start."""
SETTLE_MAX_S = 600


class Failed(AssertionError):
    """A property does not hold. The message has the history and the trace."""


class Trace:
    """What happens to nodes and pods. It also receives the components' logs."""

    def __init__(self, api: Api) -> None:
        self.lines: list[str] = []
        self.problems: list[str] = []
        self.counts: Counter[str] = Counter()
        self.removed: set[str] = set()
        """The nodes that were removed since the workloads last changed."""
        self.changed_s = 0.0
        self._objects = api.objects
        api.objects.store.on_commit.append(self._on_commit)
        api.on_evict = self._on_evict

    def note(self, what: str, subject: str) -> None:
        self.changed_s = CLOCK.monotonic_s()
        self.lines.append(f"{self.changed_s:7.2f} {what} {subject}")
        self.counts[what] += 1

    def write(self, text: str, /) -> None:
        if " level=error " in text:
            self.problems.append(text)

    def flush(self) -> None:
        """Nothing is buffered."""

    def _on_commit(self) -> None:
        change = self._objects.store.history[-1]
        name = change.where.name
        old = change.old
        new = change.new
        if change.where.resource == "pods" and old and new:
            if (node := new["spec"].get("nodeName")) != old["spec"].get("nodeName"):
                self.note("bound", f"{name} to {node}")
        elif change.where.resource == "nodes":
            if old is None:
                self.note("added", name)
                self.problems += [f"{name} was removed and added again"] * (name in self.removed)
            elif new is None:
                self.note("removed", name)
                self.removed.add(name)
            elif (is_tainted := TO_BE_DELETED in str(new["spec"])) != (
                TO_BE_DELETED in str(old["spec"])
            ):
                self.note("tainted" if is_tainted else "untainted", name)

    def _on_evict(self, name: str) -> None:
        self.note("evicted", name)
        pod = self._objects.get(Pod, name, "default")
        app = pod.metadata.labels["app"]
        for pdb in self._objects.list(PodDisruptionBudget):
            if (
                pdb.metadata.name == app
                and pods.is_ready(pod)
                and self.ready()[app] <= pdb.status.desired_healthy
            ):
                self.problems.append(f"evicting {name} violates its PDB")

    def ready(self) -> Counter[str]:
        """Count the ready pods of each application."""
        return Counter(
            each.metadata.labels["app"]
            for each in self._objects.list(Pod)
            if pods.is_ready(each) and pods.is_active(each)
        )

    async def settle(self) -> None:
        """Wait until nothing has happened for a while, and no node is being drained."""
        started_s = self.changed_s = CLOCK.monotonic_s()
        while (left_s := self.changed_s + QUIET_S - CLOCK.monotonic_s()) > 0 or any(
            taint.key == TO_BE_DELETED for x in self._objects.list(Node) for taint in x.spec.taints
        ):
            if CLOCK.monotonic_s() > started_s + SETTLE_MAX_S:
                self.problems.append("there is no fixed point")
            if self.problems:
                return
            await asyncio.sleep(max(left_s, 1))


def run(seed: int, history: History | None = None) -> Counter[str]:
    """Play a history, by default the seed's; count what happened. Raises Failed."""
    history = history or generate(random.Random(seed))
    with tempfile.NamedTemporaryFile() as file:
        file.write(orjson.dumps({"nodes": history.groups}))
        file.flush()
        trace = simulate(partial(_play, history, Path(file.name)), seed=seed)
    if trace.problems:
        raise Failed("\n".join([f"seed {seed}: {trace.problems[0]}", str(history), *trace.lines]))
    return trace.counts


async def _play(history: History, file: Path, rng: random.Random) -> Trace:
    use_cluster_clock(CLOCK)
    api = Api(rng)
    trace = Trace(api)
    client = api.client()
    write_to(trace)
    async with asyncio.TaskGroup() as tasks:
        running = [
            tasks.create_task(components.controllers(api)),
            tasks.create_task(components.agent(api, file, rng)),
            tasks.create_task(components.scheduler(api, rng)),
            tasks.create_task(components.autoscaler(api, file)),
        ]
        await client.create(ReplicaSet, history.peak, "default")
        await asyncio.sleep(rng.choice([0, 2]))
        for each in history.applications:
            await client.create(KINDS[each["kind"]], each, "default")
        await trace.settle()
        before = trace.ready()
        trace.note("ended", "the peak")
        trace.removed.clear()
        await client.patch(ReplicaSet, "peak", {"spec": {"replicas": 0}}, "default")
        for life_s in history.restarts_s:
            await asyncio.sleep(life_s)
            running.pop().cancel()
            trace.note("restarted", "the autoscaler")
            running.append(tasks.create_task(components.autoscaler(api, file)))
        await trace.settle()
        lost = (before - trace.ready()).keys() - {"peak", "agent"}
        trace.problems += [f"{app} has fewer ready pods than before" for app in sorted(lost)]
        trace.problems += _could_run(api, history)
        for task in running:
            task.cancel()
    return trace


def _could_run(api: Api, history: History) -> list[str]:
    """Name the Pending pods that fit on a node, or on one that could be added."""
    cluster = Cluster()
    found = list[str]()
    profile = profile_of(cluster, ProfileSettings())
    for node in api.objects.list(Node):
        cluster.set_node(node)
    pending = []
    for pod in api.objects.list(Pod):
        if pod.spec.node_name:
            cluster.set_pod(pod)
        else:
            pending.append(PodInfo.of(pod))

    def check() -> None:
        found.extend(
            f"{pod.pod.metadata.name} is Pending, but could run on {node.name}"
            for pod in pending
            for node in cluster.snapshot()
            if first_rejection(pod, node, profile) is None
        )

    check()
    for group in settings_of({"nodes": history.groups}, None).nodes if pending else ():
        size = sum(each.labels[nodes.LABEL] == group.name for each in cluster.snapshot())
        for number in range(100, 100 + len(group.zones)) if size < (group.max or 0) else ():
            cluster.set_node(msgspec.convert(nodes.autoscaled_node(group, number), Node))
            check()
            cluster.remove_node(nodes.name_of(group, number))
    return found
