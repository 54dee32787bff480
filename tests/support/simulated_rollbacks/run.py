"""Plays one history with automatic rollback on and off, and compares how they end."""

import asyncio
import random
from collections import Counter
from functools import partial

from pybernetes.component.clock import use_cluster_clock
from pybernetes.contracts import auto_rollback
from pybernetes.contracts.auto_rollback import ENABLED, ROLLED_BACK
from pybernetes.logs import write_to
from pybernetes.machinery import conditions, errors, well_known
from pybernetes.machinery.resource import Json
from tests.support.loop import simulate
from tests.support.object_store import ObjectRef, Selection
from tests.support.simulated_cluster import components
from tests.support.simulated_cluster.components import CLOCK

from .api import WorkloadApi, image_of
from .history import History, Release, generate
from .nodes import NODES, Nodes

CONTROLLERS = ("deployment", "replicaset", "statefulset", "daemonset")
SETTLE_S = 1_200
"""Long enough for the longest outage, a container's backoff, and then a rollback's."""
ROLLBACKS_MAX = 10
"""For each release. A tight loop would cause a hundred."""


class Failed(AssertionError):
    """A property does not hold. The message has the history and the trace."""


def run(seed: int) -> Counter[str]:
    """Return how often the condition had each reason. Raises Failed."""
    history = generate(random.Random(seed))
    on, off = (play(history, seed=seed, is_on=is_on) for is_on in (True, False))
    problems = []
    if min(len(on.serving), on.desired) < min(len(off.serving), off.desired):
        problems.append(f"these releases serve: {on.serving}; without the feature: {off.serving}")
    if on.rollbacks > ROLLBACKS_MAX * len(on.releases[1:]):
        problems.append(f"{on.rollbacks} rollbacks")
    if problems := [*problems, *on.problems, *off.problems]:
        raise Failed("\n".join([f"seed {seed}: {problems[0]}", str(history), *on.lines]))
    return Counter(on.reasons)


def play(history: History, *, seed: int = 0, is_on: bool = True) -> Play:
    return simulate(partial(_play, history, is_on), seed=seed)


async def _play(history: History, is_on: bool, rng: random.Random) -> Play:
    use_cluster_clock(CLOCK)
    async with asyncio.TaskGroup() as tasks:
        played = Play(history, is_on, rng, tasks)
        await played.run()
    return played


class Play:
    """One run of a history. Each event is a method. It also receives the components' logs."""

    def __init__(
        self, history: History, is_on: bool, rng: random.Random, tasks: asyncio.TaskGroup
    ) -> None:
        write_to(self)
        self.lines: list[str] = []
        self.problems: list[str] = []
        self.reasons: list[str] = []
        """Each reason that the condition RolledBack has had, except while all was well."""
        self.releases: list[Release] = []
        self.api = WorkloadApi(rng, history.kind)
        self._history, self._tasks, self._store = history, tasks, self.api.objects.store
        self._nodes = Nodes(self._store, history, tasks)
        self._wanted = Release(0)
        self._summary = ""
        self._down_s: float | None = None
        self._running = [tasks.create_task(components.scheduler(self.api, rng))]
        self._controllers = tasks.create_task(self._control(0))
        metadata = {"name": "default", "annotations": {ENABLED: str(is_on).lower()}}
        self._store.put(ObjectRef("", "namespaces"), {"metadata": metadata})
        self._store.on_commit.append(self._on_commit)

    @property
    def serving(self) -> list[int]:
        return sorted(self._nodes.serving.values())

    @property
    def desired(self) -> int:
        return int(self.api.workload["spec"].get("replicas", NODES))

    @property
    def rollbacks(self) -> int:
        return auto_rollback.state_of(self.api.workload["metadata"]["annotations"]).rollbacks

    @property
    def condition(self) -> Json:
        return dict(
            conditions.get(self.api.workload["status"].get("conditions"), ROLLED_BACK) or {}
        )

    async def run(self) -> None:
        self.release(self._wanted)
        if self._history.applier == "gitops":
            self._running.append(self._tasks.create_task(self._undo_drift()))
        await asyncio.sleep(30)
        for wait_s, what, argument in self._history.events:
            await asyncio.sleep(wait_s)
            self._note(f"{what} {argument or ''}")
            getattr(self, what.replace(" ", "_"))(argument)
            self._nodes.wake()
        await asyncio.sleep(SETTLE_S)
        self._check_history()
        for task in (*self._running, self._controllers):
            task.cancel()
        self._nodes.stop()

    def release(self, release: Release) -> None:
        self.releases.append(release)
        self._nodes.releases[f"app:{release.number}"] = self._wanted = release
        if release.fault == "refused":
            self.api.refused.add(f"app:{release.number}")
        self.apply_again(None)

    def apply_again(self, _: None) -> None:
        release = self._wanted
        applier = self._history.applier
        data = {"typo" if release.fault == "typo" else "mode": "1"}
        self._put("configmaps", release.config_map, data)
        manifest = self._history.manifest(release)
        self._template = self.api.defaulted(manifest)["spec"]["template"]
        try:
            self.api.apply(manifest, applier, is_first=len(self.releases) == 1)
        except errors.Conflict as error:
            self.problems.append(error.message)
        if self._has_drifted():
            self.problems.append(f"{applier} applied {self.api.workload['spec']['template']}")

    def revert(self, _: None) -> None:
        self._wanted = self.releases[-2]
        self.apply_again(None)

    def prune(self, _: None) -> None:
        for each in self._list("", "configmaps"):
            if (name := each["metadata"]["name"]) != self._wanted.config_map:
                self._store.delete(ObjectRef("", "configmaps", "default", name), {})

    def supply(self, _: None) -> None:
        self._nodes.supplied.add(self._wanted.number)
        self._put("secrets", f"key-{self._wanted.number}", {})

    def outage(self, seconds: float) -> None:
        def end() -> None:
            self._nodes.outages -= 1
            self._nodes.wake()

        self._nodes.outages += 1
        asyncio.get_running_loop().call_later(seconds, end)

    def webhook_outage(self, seconds: float) -> None:
        self.api.webhook_down_until_s = CLOCK.monotonic_s() + seconds

    def scale(self, replicas: int) -> None:
        self.api.patch({"spec": {"replicas": replicas}}, "hpa", subresource="scale")

    def annotate(self, _: None) -> None:
        self.api.patch({"metadata": {"annotations": {"note": str(len(self.lines))}}}, "annotate")

    def evict(self, _: None) -> None:
        for each in self._list("", "pods"):
            self._store.delete(ObjectRef("", "pods", "default", each["metadata"]["name"]), {})

    def kill_controller(self, down_s: float) -> None:
        """Kill it right after its next transition or rewrite of the spec."""
        self._down_s = down_s

    async def _control(self, after_s: float) -> None:
        await asyncio.sleep(after_s)
        await components.controllers(self.api, CONTROLLERS)

    async def _undo_drift(self) -> None:
        while True:
            await asyncio.sleep(5)
            if self._has_drifted():
                self.apply_again(None)

    def _has_drifted(self) -> bool:
        return bool(self._template != self.api.workload["spec"]["template"])

    def _check_history(self) -> None:
        for each in (
            *self._list("apps", "replicasets"),
            *self._list("apps", "controllerrevisions"),
        ):
            cause = each["metadata"]["annotations"].get(well_known.CHANGE_CAUSE)
            if cause != (image := image_of(each)):
                self.problems.append(f"the revision of {image} has the change cause {cause}")

    def _on_commit(self) -> None:
        if self._store.history[-1].where.resource != self.api.ref.resource:
            return
        reason = self.condition.get("reason")
        message = self.condition.get("message")
        before = self._summary
        self._summary = f"{image_of(self.api.workload)} {reason} {message}"
        if self._summary == before:
            return
        self._note(self._summary)
        if reason not in (None, "AutoRollbackEnabled") and f" {reason} " not in before:
            self.reasons.append(reason)
        if self._down_s is not None:
            self._controllers.cancel()
            self._controllers = self._tasks.create_task(self._control(self._down_s))
            self._down_s = None

    def _note(self, text: str) -> None:
        self.lines.append(f"{CLOCK.monotonic_s():7.1f} {self.serving} {text}")

    def _put(self, plural: str, name: str, data: Json) -> None:
        tree = {"metadata": {"name": name, "namespace": "default"}, "data": data}
        self._store.put(ObjectRef("", plural, "default"), tree)

    def _list(self, group: str, plural: str) -> list[Json]:
        return self._store.list(ObjectRef(group, plural, "default"), Selection())

    def write(self, text: str, /) -> None:
        if " level=error " in text:
            self.problems.append(text)

    def flush(self) -> None:
        """Nothing is buffered."""
