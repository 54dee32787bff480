"""The shared dependencies from which every controller is built."""

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Iterable, Iterator, Mapping
from dataclasses import field, replace
from typing import Any, Protocol, TypeAlias, TypeVar

from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informer
from pybernetes.client.kinds import Key, key_of
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import Clock
from pybernetes.component.ids import Ids
from pybernetes.machinery.dataclass import dataclass

from ..caches import Caches
from ..config import Config
from ..core.actions import Action
from ..discovery import DiscoveredResources
from ..perform import Performer
from ..shell import Controller

K = TypeVar("K", bound=Hashable)
S = TypeVar("S")


class Loop(Protocol):
    """Something that runs while we lead."""

    async def run(self, workers: int) -> None:
        """Run for ever."""
        ...


@dataclass(frozen=True, slots=True)
class Parts:
    """The shared parts, from which loops are put together."""

    client: ObjectsClient
    caches: Caches
    clock: Clock
    ids: Ids
    tasks: asyncio.TaskGroup
    """For what runs whether we lead or not."""
    offered: DiscoveredResources
    removal_handlers: list[Callable[[str], None]] = field(default_factory=list)
    """Called with the namespace of each object that vanishes, whatever its kind."""

    def acting_as(self, user: str | None) -> "Parts":
        """Return the parts of a loop that calls as some user; None: as this program."""
        return self if user is None else replace(self, client=self.client.with_options(user=user))

    def controller(
        self,
        name: str,
        *,
        observe: Callable[[K], Awaitable[S | None]],
        reconcile: Callable[[S], Iterator[Action]],
        keys: Callable[[], Iterable[K]],
        needs: Iterable[Informer[Any]],
        component: str = "",
        size: Callable[[S], int] = lambda seen: 0,
        workers_min: int = 1,
    ) -> Controller[K, S]:
        """Return a loop whose events come from `component`, or else from `<name>-controller`.

        `size` says how many objects a pass reads, if they may be many. `workers_min` is for loops
        that write each of thousands of objects once.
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
            size=size,
            workers_min=workers_min,
        )


def on_spec_change(enqueue: Callable[[Key], None]) -> Callable[[Any, Any], None]:
    """Return an informer handler that enqueues an object on create, delete or spec change."""

    def changed(old: Any, new: Any) -> None:
        if old is None or new is None or old.spec != new.spec:
            enqueue(key_of(new or old))

    return changed


Loops: TypeAlias = Mapping[str, Callable[[Parts, Config], Loop]]
"""Loops by name, and what makes them."""
