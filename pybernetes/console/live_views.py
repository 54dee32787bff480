"""The views health, map and relations. `page.py` paces them and drops repeated values."""

from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack
from typing import Any

import msgspec

from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.diagnosis.core import diagnose
from pybernetes.diagnosis.core.findings import Finding, Ref, reword_findings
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
from .mirror import Selection


async def health_view(cluster: Cluster, scope: params.Scope) -> AsyncGenerator[Json, None]:
    """Yield the findings and the counts."""
    async with cluster.live.watch(scope.namespace) as watcher:
        async for namespace, findings in watcher.updates(scope.namespace):
            shown = reword_findings(watcher.logs.added_to(findings), cluster.hint)
            yield health(watcher.model, namespace, shown)


async def map_view(cluster: Cluster, scope: params.Searched) -> AsyncGenerator[Json, None]:
    """Yield the map."""
    async with cluster.live.watch(scope.namespace) as watcher:
        async for namespace, findings in watcher.updates(scope.namespace):
            yield cluster_map(watcher.model, namespace, scope.search, findings)


async def relations_view(cluster: Cluster, target: params.Ref) -> AsyncGenerator[Json, None]:
    """Yield an object's findings and related objects. The object need not exist."""
    kind, _ = await cluster.locate(target)
    ref = Ref.to(kind.resource, target.namespace, target.name)
    namespace = target.name if ref.resource == "namespaces" else target.namespace
    async with AsyncExitStack() as stack:
        watcher = await stack.enter_async_context(cluster.live.watch(namespace))
        await watcher.settled()
        snapshot = watcher.model.snapshot
        typed = BY_RESOURCE.get(ref.resource)
        other = _Other(typed, watcher.changes)
        mirror = None
        if typed is None or typed in FIELD_SELECTORS or not snapshot.has_read(typed, ref.namespace):
            selection = Selection(kind, ref.namespace, ref.name)
            mirror = stack.enter_context(cluster.mirrors.private(selection, other))
            await anext(mirror.updates())

        def explain() -> list[Finding]:
            if other.tree is None or snapshot.find(ref) is not None:
                return diagnose.explain(snapshot, ref, cluster.clock.now())
            return diagnose.explain_other(snapshot, ref, other.tree, cluster.clock.now())

        async for _, findings in watcher.updates(namespace, has_own_findings=explain):
            if mirror is not None and mirror.error:
                raise mirror.error
            cards = Cards(watcher.model, findings)
            obj = snapshot.find(ref) or other.typed()
            shown = reword_findings(watcher.logs.added_to(explain()), cluster.hint)
            yield relations(cards, ref, obj, shown)


class _Metadata(msgspec.Struct, frozen=True):
    metadata: ObjectMeta = ObjectMeta()


class _Other(Objects):
    """A Store for one object that is not in the snapshot.

    For other kinds it reads only metadata.
    """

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
