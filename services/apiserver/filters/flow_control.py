"""Admits, queues or rejects each request under API Priority and Fairness (APF).

`core/flow_control/levels.py` has the seats and queues. A queued request waits here until a
finishing one hands its seats over.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/server/filters/priority-and-fairness.go.
"""

import asyncio
from collections.abc import Callable, Iterable
from time import monotonic
from typing import Final

from pybernetes.component.metrics import Histogram
from pybernetes.machinery.errors import THROTTLED, TooManyRequests
from pybernetes.machinery.resource import Json
from pybernetes.primitives.memo import BoundedCache, size_of

from ..auth.authn import User
from ..core import request_notes
from ..core.auth.grants import Access
from ..core.flow_control.defaults import LEVELS, SCHEMAS
from ..core.flow_control.levels import Level, can_dispatch, levels_of
from ..core.flow_control.schemas import Schema, schemas_of

WAIT_S: Final = 15.0
"""Maximum queueing time: a quarter of Kubernetes' request timeout."""
OBJECTS_PER_SEAT: Final = 100
"""A list request takes one seat for each this many objects."""
WAIT_BUCKETS_S: Final = (0.0, 0.005, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 15.0, 30.0)
"""The buckets of the histogram of queueing times."""

Waiting = asyncio.Future[None]
"""A queued request. The future is resolved once its seats have been taken for it."""


class Flow:
    """A FlowSchema, its priority level and their request metrics."""

    __slots__ = ("dispatched", "headers", "level", "rejected", "schema", "waits")

    def __init__(self, schema: Schema, level: Level[Waiting]) -> None:
        self.schema = schema
        self.level = level
        names = ("X-Kubernetes-PF-FlowSchema-UID", "X-Kubernetes-PF-PriorityLevel-UID")
        uids = (schema.uid, level.uid)
        self.headers = [(name, uid) for name, uid in zip(names, uids, strict=True) if uid]
        self.dispatched = 0
        self.rejected: dict[str, int] = {}
        self.waits = Histogram(WAIT_BUCKETS_S)


class FlowControl:
    """Tracks all flows and the seats in use."""

    def __init__(self, seats: int, count_of: Callable[[str, str], int]) -> None:
        """`seats` is the total concurrency limit of all priority levels.

        `count_of` returns the number of objects of a resource, by group and plural.
        """
        self._total_seats = seats
        self._count_of = count_of
        self.flows: dict[str, Flow] = {}
        self.levels: dict[str, Level[Waiting]] = {}
        self._schemas: list[Schema] = []
        self._flow_cache: BoundedCache[tuple[object, ...], Flow] = BoundedCache()
        self.use(SCHEMAS, LEVELS)  # the built-in defaults

    def use(self, schemas: Iterable[Json], levels: Iterable[Json]) -> None:
        """Apply a new configuration. Requests already queued keep using the old one."""
        self.levels = levels_of(levels, self._total_seats)
        fallback = self.levels["catch-all"]
        self._schemas = schemas_of(schemas)
        old_flows = self.flows
        self.flows = {}
        for schema in self._schemas:
            flow = Flow(schema, self.levels.get(schema.level, fallback))
            if (old_flow := old_flows.get(schema.name)) is not None:
                flow.dispatched = old_flow.dispatched
                flow.rejected = old_flow.rejected
                flow.waits = old_flow.waits
            self.flows[schema.name] = flow
        self._flow_cache.clear()

    def flow_of(self, user: User, access: Access) -> Flow:
        """Return the flow of a request."""
        # All that a FlowSchema can match, which excludes the object's name.
        target = access.group, access.resource, access.subresource, access.namespace, access.path
        key = user.name, user.groups, access.verb, target
        if (cached := self._flow_cache.get(key)) is not None:
            return cached
        flow_schema = next(
            (schema for schema in self._schemas if schema.covers(user, access)), None
        )
        flow = self.flows[flow_schema.name if flow_schema is not None else "catch-all"]
        return self._flow_cache.put(key, flow, size_of(key))

    def width(self, flow: Flow, access: Access, *, has_initial_events: bool = False) -> int:
        """Return how many seats a request takes.

        A large list takes more than one, and so does a watch that first sends all existing objects.
        """
        if access.name or not (access.verb == "list" or has_initial_events):
            return 1
        count = self._count_of(access.group, access.resource)
        seats = -(-count // OBJECTS_PER_SEAT)  # rounded up
        return max(1, min(flow.level.width_max, seats))

    async def begin(self, flow: Flow, user: User, access: Access, width: int = 1) -> None:
        """Acquire seats for a request, queueing if needed; `end` releases them.

        Raises TooManyRequests.
        """
        level = flow.level
        if level.is_exempt or (not level.waiting and self._may_take(level, width)):
            level.used += width
            flow.dispatched += 1
            return
        loop = asyncio.get_running_loop()
        started_s = loop.time()
        seats_granted = loop.create_future()
        distinguisher = flow.schema.flow(user, access)
        flow_id = f"{flow.schema.name}/{distinguisher}"
        if not level.enqueue(seats_granted, width, flow_id):
            raise self._record_rejection(
                flow, "queue-full" if level.queues else "concurrency-limit"
            )
        try:
            with request_notes.waiting(monotonic):  # keeps this time out of the latency SLI
                async with asyncio.timeout(WAIT_S):
                    await seats_granted
        except TimeoutError:
            # The seats may have been granted together with the timeout; then the request runs.
            if not seats_granted.done() or seats_granted.cancelled():
                level.remove(seats_granted)
                raise self._record_rejection(flow, "time-out") from None
        except asyncio.CancelledError:
            if seats_granted.done() and not seats_granted.cancelled():
                self.end(flow, width)  # seats were granted to a cancelled request
            level.remove(seats_granted)
            raise
        flow.dispatched += 1
        flow.waits.observe(loop.time() - started_s)

    def end(self, flow: Flow, width: int = 1) -> None:
        """Release a request's seats and dispatch queued requests."""
        flow.level.used -= width
        # The request's own level is served first.
        for level in (flow.level, *self.levels.values()):  # other levels may borrow the seats
            while level.waiting:
                next_width = level.head()
                if not self._may_take(level, next_width):
                    break
                seats_granted = level.dequeue()
                if not seats_granted.done():
                    level.used += next_width
                    seats_granted.set_result(None)

    def _may_take(self, level: Level[Waiting], width: int) -> bool:
        """Return whether a level has enough free seats, or can borrow them."""
        if level.used + width <= level.seats:
            return True
        return can_dispatch(level, width, self.levels.values())

    def _record_rejection(self, flow: Flow, reason: str) -> TooManyRequests:
        flow.rejected[reason] = flow.rejected.get(reason, 0) + 1
        request_notes.mark_throttled()
        return TooManyRequests(THROTTLED, details={"retryAfterSeconds": 1})
