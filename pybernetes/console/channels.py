"""The table of everything that the web console's page can request over its WebSocket.

The page opens a channel by name. A call returns one result. A view yields its whole value whenever
that may have changed, and `page.py` paces it and drops repeated values. Both get the `Cluster` and
their validated parameters, and raise an ApiError to fail. static/protocol.d.ts describes the
values.
"""

from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from typing import Any

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from . import actions, drain, editing, lists, live_views, logs, objects
from .cluster import Cluster
from .core import params


@dataclass(frozen=True, slots=True)
class View:
    """A channel with a series of values."""

    run: Callable[[Cluster, Any], AsyncGenerator[Json]]
    params: type[params.Nothing]
    """The type of its parameters; `Nothing` is the base class of all such types."""
    is_incremental: bool = False
    """Whether each value appends to the earlier ones, so duplicates must still be sent."""


@dataclass(frozen=True, slots=True)
class Call:
    """A channel with one result."""

    run: Callable[[Cluster, Any], Awaitable[Json]]
    params: type[params.Nothing]


CHANNELS: Mapping[str, View | Call] = {
    "kinds": Call(lists.kinds, params.Nothing),
    "namespaces": View(lists.namespaces, params.Nothing),
    "health": View(live_views.health_view, params.Scope),
    "map": View(live_views.map_view, params.Searched),
    "relations": View(live_views.relations_view, params.Ref),
    "list": View(lists.table, params.Listing),
    "object": View(objects.describe, params.Ref),
    "events": View(objects.events, params.Events),
    "usage": View(objects.usage, params.Ref),
    "logs": View(logs.logs, params.Logs, is_incremental=True),
    "secret": Call(objects.secret, params.Ref),
    "scale": Call(actions.scale, params.Scale),
    "restart": Call(actions.restart, params.Ref),
    "revisions": Call(actions.revisions, params.Ref),
    "rollback": Call(actions.rollback, params.Rollback),
    "cordon": Call(actions.cordon, params.Cordon),
    "drain": View(drain.drain, params.Drain),
    "delete": Call(actions.delete, params.Ref),
    "source": Call(editing.source, params.Ref),
    "save": Call(editing.save, params.Save),
}
