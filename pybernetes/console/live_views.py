"""The views health, map and relations. `page.py` paces them and drops repeated values."""

import time
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import AsyncExitStack, aclosing
from datetime import datetime, timedelta
from typing import Any, Final

import msgspec

from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.diagnosis.core import diagnose
from pybernetes.diagnosis.core.findings import Finding, Ref
from pybernetes.diagnosis.core.snapshot import BY_RESOURCE, FIELD_SELECTORS
from pybernetes.machinery.resource import Json

from .changes import Changes
from .cluster import Cluster
from .core import params
from .core.cards import Cards
from .core.cluster_map import cluster_map
from .core.health import health
from .core.relations import relations
from .core.tables import Key, Objects, TableRow
from .live import Watcher
from .mirror import Selection

TICK_S: Final = 5.0
"""Findings have grace periods, so they are computed again this often while one may change."""
TICK_CPU_SHARE: Final = 0.005
"""The tick slows down on large clusters, to use at most this share of a core."""
GRACE_MAX: Final = timedelta(hours=1)
"""No rule waits longer before it reports a problem."""


async def health_view(cluster: Cluster, scope: params.Scope) -> AsyncGenerator[Json, None]:
    """Yield the findings and the counts."""
    async with aclosing(_scoped(cluster, scope.namespace)) as states:
        async for watcher, namespace, findings in states:
            yield health(watcher.model, namespace, findings)


async def map_view(cluster: Cluster, scope: params.Searched) -> AsyncGenerator[Json, None]:
    """Yield the map."""
    async with aclosing(_scoped(cluster, scope.namespace)) as states:
        async for watcher, namespace, findings in states:
            yield cluster_map(watcher.model, namespace, scope.search, findings)


async def _scoped(
    cluster: Cluster, selected: str
) -> AsyncGenerator[tuple[Watcher, str, Sequence[Finding]], None]:
    async with cluster.live.watch(selected or cluster.namespace) as watcher:

        def find(now: datetime) -> Sequence[Finding]:
            namespace = watcher.model.scope(selected, cluster.namespace)
            return diagnose.everything(watcher.model.snapshot, now, namespace)

        async with aclosing(_findings(cluster, watcher, find)) as series:
            async for findings in series:
                yield watcher, watcher.model.scope(selected, cluster.namespace), findings


async def relations_view(cluster: Cluster, given: params.Ref) -> AsyncGenerator[Json, None]:
    """Yield an object's findings and related objects. The object need not exist."""
    kind, _ = await cluster.locate(given)
    ref = Ref.to(kind.resource, given.namespace, given.name)
    namespace = given.name if ref.resource == "namespaces" else given.namespace
    async with AsyncExitStack() as stack:
        watcher = await stack.enter_async_context(
            cluster.live.watch(namespace or cluster.namespace)
        )
        await watcher.settled()
        snapshot, typed = watcher.model.snapshot, BY_RESOURCE.get(ref.resource)
        other = _Other(typed, watcher.changes)
        if typed is None or typed in FIELD_SELECTORS or not snapshot.has_read(typed, ref.namespace):
            selection = Selection(kind, ref.namespace, ref.name)
            mirror = stack.enter_context(cluster.mirrors.private(selection, other))
            await anext(mirror.updates())

        def find(now: datetime) -> Sequence[Finding]:
            if other.tree is None or snapshot.find(ref) is not None:
                return diagnose.explain(snapshot, ref, now)
            return diagnose.explain_other(snapshot, ref, other.tree, now)

        series = await stack.enter_async_context(aclosing(_findings(cluster, watcher, find)))
        async for findings in series:
            obj = snapshot.find(ref) or other.typed()
            yield relations(Cards(watcher.model, findings), ref, obj, findings)


async def _findings(
    cluster: Cluster, watcher: Watcher, find: Callable[[datetime], Sequence[Finding]]
) -> AsyncGenerator[Sequence[Finding], None]:
    """Yield findings after each change, and at a slow tick while there are or may be any."""
    changes = watcher.changes
    while True:
        await watcher.settled()
        seen, start_s = changes.version, time.thread_time()
        findings = find(cluster.clock.now())
        tick_s = max(TICK_S, (time.thread_time() - start_s) / TICK_CPU_SHARE)
        yield findings
        await changes.after(seen, tick_s)
        if changes.version == seen and not findings and not find(cluster.clock.now() + GRACE_MAX):
            await changes.after(seen)


class _Metadata(msgspec.Struct, frozen=True):
    metadata: ObjectMeta = ObjectMeta()


class _Other(Objects):
    """A Store of one object that the snapshot lacks. Of other kinds it reads only metadata."""

    def __init__(self, kind: type[Any] | None, changes: Changes) -> None:
        super().__init__()
        self.include = "Object" if kind else "Metadata"
        self.tree: Json | None = None
        self._kind = kind or _Metadata
        self._changes = changes

    def put(self, row: TableRow) -> Key:
        key = super().put(row)
        self.objects[key]["metadata"].pop("resourceVersion", None)
        self._set(self.objects[key])
        return key

    def remove(self, key: Key) -> None:
        super().remove(key)
        self._set(None)

    def typed(self) -> Any:
        return self.tree and msgspec.convert(self.tree, self._kind)

    def _set(self, tree: Json | None) -> None:
        if tree != self.tree:
            self.tree = tree
            self._changes.notify()
