"""The fake API server without a network, and with the rules that a drain depends on."""

import asyncio
import random
import sys
from collections import defaultdict
from collections.abc import AsyncIterator, Callable
from datetime import UTC, datetime, timedelta
from typing import Any

import orjson

from pybernetes.api.policy_v1 import PodDisruptionBudget
from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery import labels
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.services.apiserver.core.writing import disruption
from tests.support.object_store import ObjectRef, Selection
from tests.support.objects import FakeObjects, Servicer

START = datetime(2026, 1, 1, tzinfo=UTC)
LATENCIES_S = (0.001, 0.002, 0.005, 0.05)
PDBS = ObjectRef("policy", "poddisruptionbudgets", "default")
NOT_READY = {"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}


class LoopClock:
    """The virtual time of an event loop, by default the running one."""

    def __init__(self, loop: asyncio.AbstractEventLoop | None = None) -> None:
        self._loop = loop

    def now(self) -> datetime:
        return START + timedelta(seconds=self.monotonic_s())

    def monotonic_s(self) -> float:
        return (self._loop or asyncio.get_running_loop()).time()


class Api(Servicer):
    """Also the channel of its clients. Requests and watch events are delayed at random."""

    def __init__(self, rng: random.Random, clock: LoopClock | None = None) -> None:
        self.objects = FakeObjects(clock=clock or LoopClock())
        super().__init__(self.objects)
        self.on_evict: Callable[[str], None] = lambda _pod: None
        self.watch_delays_s: dict[str, float] = {}
        """How long the events of a resource take, by its plural."""
        self._rng = rng
        self._watches: defaultdict[str, list[asyncio.Queue[int]]] = defaultdict(list)
        self._bookmark_at = 0
        self._store.on_commit.append(self._publish)

    def client(self) -> ObjectsClient:
        channel: Any = self
        return ObjectsClient(channel, field_manager="simulation", rng=self._rng)

    def unary_unary(self, method: str, **_: object) -> object:
        async def call(request: object, **_: object) -> object:
            await asyncio.sleep(self._rng.choice(LATENCIES_S))
            return await getattr(self, method.rpartition("/")[2])(request, None)

        return call

    def unary_stream(self, method: str, **_: object) -> object:
        return lambda request, **_: _Call(self.Watch(request, None))

    def stream_stream(self, method: str, **_: object) -> None:
        """No component of the simulation opens such a stream."""

    def _publish(self) -> None:
        change = self._store.history[-1]
        for queue in self._watches[change.where.resource]:
            queue.put_nowait(change.number)

    async def RequestProgress(
        self, request: pb.RequestProgressRequest, context: Any
    ) -> pb.RequestProgressReply:
        self._bookmark_at = self._store.revision
        for queues in self._watches.values():
            for queue in queues:
                queue.put_nowait(sys.maxsize)
        return await super().RequestProgress(request, context)

    async def Watch(self, request: pb.WatchRequest, context: Any) -> AsyncIterator[pb.WatchEvent]:
        """Wake only for writes to the watched resource, which keeps a seed cheap."""
        target = self.objects.admit("Watch", request.ref)
        queue = asyncio.Queue[int]()
        selection = Selection(request.selection.label_selector, request.selection.field_selector)
        after = told = int(request.resource_version)
        self._watches[target.resource].append(queue)
        try:
            while True:
                events = [*self._store.events(target, selection, after)]
                if self._bookmark_at > told:
                    told = self._store.revision
                    events.append((told, "BOOKMARK", {"metadata": {"resourceVersion": str(told)}}))
                after = self._store.revision
                for _, type_, tree in events:
                    yield pb.WatchEvent(type=type_, object=orjson.dumps(tree))
                while await queue.get() <= after:
                    pass
                delay_s = self.watch_delays_s.get(target.resource)
                await asyncio.sleep(delay_s or self._rng.choice(LATENCIES_S))
        finally:
            self._watches[target.resource].remove(queue)

    async def Create(self, request: pb.CreateRequest, context: Any) -> pb.ObjectReply:
        if request.ref.resource == "nodes":
            tree = orjson.loads(request.object)
            tree["spec"]["taints"] = [*tree["spec"].get("taints", ()), NOT_READY]
            request.object = orjson.dumps(tree)
        elif request.ref.subresource == "eviction":
            self._spend_budget(request.ref.name)
            self.on_evict(request.ref.name)
        return await super().Create(request, context)

    def _spend_budget(self, name: str) -> None:
        """Raises TooManyRequests, NotFound."""
        pod = self._store.get(ObjectRef("", "pods", "default", name))
        for pdb in self._store.list(PDBS, Selection()):
            selector = labels.from_label_selector(pdb["spec"]["selector"])
            is_free = disruption.can_ignore_pdb(pod) or disruption.allows_unhealthy(pdb, pod)
            if selector.matches(pod["metadata"]["labels"]) and not is_free:
                now = LoopClock().now()
                self._store.put(
                    PDBS, disruption.spend(pdb, name, now, PodDisruptionBudget.resource)
                )


class _Call:
    def __init__(self, events: AsyncIterator[pb.WatchEvent]) -> None:
        self._events = events

    def __aiter__(self) -> AsyncIterator[pb.WatchEvent]:
        return self._events

    async def initial_metadata(self) -> None:
        """The watch is open at once."""

    def cancel(self) -> None:
        """The watch ends with the task that reads it."""
