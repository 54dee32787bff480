"""The shared dependencies from which every controller is built."""

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Iterable, Iterator, Mapping
from dataclasses import field, replace
from typing import Any, Protocol

from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informer
from pybernetes.client.kinds import Key, key_of
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import Clock
from pybernetes.component.ids import Ids
from pybernetes.primitives.dataclass import dataclass

from ..caches import Caches
from ..config import Config
from ..core.actions import Action
from ..discovery import DiscoveredResources
from ..perform import Performer
from ..shell import Controller


class Loop(Protocol):
    """A controller that runs while this process is the leader."""

    async def run(self, workers: int) -> None:
        """Run until cancelled."""
        ...


class LoopGroup:
    """Several loops that are enabled as one controller."""

    def __init__(self, *loops: Loop) -> None:
        self._loops = loops

    async def run(self, workers: int) -> None:
        """Run all until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            for loop in self._loops:
                tasks.create_task(loop.run(workers))


@dataclass(frozen=True, slots=True)
class ControllerContext:
    """The clients, caches and other dependencies that all controllers share."""

    client: ObjectsClient
    own_client: ObjectsClient
    """The client with the controller manager's own identity; `client` may impersonate another."""
    caches: Caches
    clock: Clock
    ids: Ids
    tasks: asyncio.TaskGroup
    """For tasks that run regardless of leadership."""
    discovery: DiscoveredResources
    removal_handlers: list[Callable[[str], None]] = field(default_factory=list)
    """Called with the namespace of each deleted object, of any kind."""

    def acting_as(self, user: str | None) -> ControllerContext:
        """Return a context whose client impersonates `user`; None keeps the current identity."""
        return self if user is None else replace(self, client=self.client.with_options(user=user))

    def controller[K: Hashable, S](
        self,
        name: str,
        *,
        observe: Callable[[K], Awaitable[S | None]],
        reconcile: Callable[[S], Iterator[Action]],
        keys: Callable[[], Iterable[K]],
        needs: Iterable[Informer[Any]],
        component: str = "",
        size: Callable[[S], int] = lambda observed: 0,
        workers_min: int = 1,
    ) -> Controller[K, S]:
        """Build a controller whose Events come from `component`, by default `<name>-controller`.

        For each queued key, `observe` returns the current state, or None if there is nothing to do.
        `reconcile` turns that state into actions, such as API writes. At the start, the controller
        waits until the informers in `needs` have synced, and then queues all `keys`.

        `size` returns how many objects a reconcile reads; the pause before the key's next reconcile
        is proportional to it. `workers_min` raises the number of workers, for a controller that has
        to write thousands of objects.
        """
        component = component or f"{name}-controller"
        events = EventRecorder(self.client, component=component, clock=self.clock, ids=self.ids)
        self.tasks.create_task(events.run(), name=f"events-{name}")
        return Controller(
            name,
            observe=observe,
            reconcile=reconcile,
            perform=Performer(name, self.client, events),
            keys=keys,
            needs=needs,
            caches=self.caches,
            clock=self.clock,
            progress=self.client.progress,
            request_progress=self.client.request_progress,
            size=size,
            workers_min=workers_min,
        )


def on_change(handle: Callable[[Any], None]) -> Callable[[Any, Any], None]:
    """Return an informer handler that passes on an object's last state, even if it is deleted."""
    return lambda old, new: handle(new or old)


def on_spec_change(enqueue: Callable[[Key], None]) -> Callable[[Any, Any], None]:
    """Return an informer handler that enqueues an object on create, delete or spec change."""

    def changed(old: Any, new: Any) -> None:
        if old is None or new is None or old.spec != new.spec:
            enqueue(key_of(new or old))

    return changed


type ControllerFactories = Mapping[str, Callable[[ControllerContext, Config], Loop]]
"""Controller factories by name."""
