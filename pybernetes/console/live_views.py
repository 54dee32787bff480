"""The web console's views that come from its shared model: health, map and relations.

Before findings are shown, container logs are added, and `cluster.hint` rewords their texts.
"""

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


async def health_view(cluster: Cluster, scope: params.Scope) -> AsyncGenerator[Json]:
    """Yield the content of the health page: the findings, with logs, and the object counts."""
    async with cluster.live.watch(scope.namespace) as watcher:
        async for namespace, findings in watcher.updates(scope.namespace):
            shown = reword_findings(watcher.logs.added_to(findings), cluster.hint)
            yield health(watcher.model, namespace, shown)


async def map_view(cluster: Cluster, scope: params.Searched) -> AsyncGenerator[Json]:
    """Yield the cluster map for a namespace and a search text."""
    async with cluster.live.watch(scope.namespace) as watcher:
        async for namespace, findings in watcher.updates(scope.namespace):
            yield cluster_map(watcher.model, namespace, scope.search, findings)


async def relations_view(cluster: Cluster, target: params.Ref) -> AsyncGenerator[Json]:
    """Yield an object's findings and related objects. The object need not exist."""
    kind, _ = await cluster.locate(target)
    ref = Ref.to(kind.resource, target.namespace, target.name)
    namespace = target.name if ref.resource == "namespaces" else target.namespace
    async with AsyncExitStack() as stack:
        watcher = await stack.enter_async_context(cluster.live.watch(namespace))
        await watcher.settled()
        snapshot = watcher.model.snapshot
        typed_kind = BY_RESOURCE.get(ref.resource)
        unmodelled = _UnmodelledObject(typed_kind, watcher.changes)
        mirror = None
        is_in_model = (
            typed_kind is not None
            and typed_kind not in FIELD_SELECTORS  # of such a kind, only some objects are read
            and snapshot.has_read(typed_kind, ref.namespace)
        )
        if not is_in_model:  # then the object needs a watch of its own
            selection = Selection(kind, ref.namespace, ref.name)
            mirror = stack.enter_context(cluster.mirrors.private(selection, unmodelled))
            await anext(mirror.updates())  # wait for its first list

        def explain() -> list[Finding]:
            """Return the findings about this one object."""
            if unmodelled.tree is None or snapshot.find(ref) is not None:
                return diagnose.explain(snapshot, ref, cluster.clock.now())
            return diagnose.explain_other(snapshot, ref, unmodelled.tree, cluster.clock.now())

        async for _, findings in watcher.updates(namespace, has_own_findings=explain):
            if mirror is not None and mirror.error:
                raise mirror.error
            cards = Cards(watcher.model, findings)
            obj = snapshot.find(ref) or unmodelled.typed()
            shown = reword_findings(watcher.logs.added_to(explain()), cluster.hint)
            yield relations(cards, ref, obj, shown)


class _Metadata(msgspec.Struct, frozen=True):
    metadata: ObjectMeta = ObjectMeta()


class _UnmodelledObject(Objects):
    """Receives the updates of one watched object that the model lacks, and notifies `changes`.

    If the object's kind has no typed class (`kind` is None), only its metadata is read.
    """

    def __init__(self, kind: type[Any] | None, changes: Changes) -> None:
        super().__init__()
        self.include = "Object" if kind else "Metadata"
        self.tree: Json | None = None
        self._kind = kind or _Metadata
        self._changes = changes

    def put(self, row: TableRow) -> Key:
        key = super().put(row)
        # A new resourceVersion alone must not count as a change.
        self.objects[key]["metadata"].pop("resourceVersion", None)
        self._set_tree(self.objects[key])
        return key

    def remove(self, key: Key) -> None:
        super().remove(key)
        self._set_tree(None)

    def typed(self) -> Any:
        """Return the object as an instance of its class; None if it does not exist."""
        return self.tree and msgspec.convert(self.tree, self._kind)

    def _set_tree(self, tree: Json | None) -> None:
        if tree != self.tree:
            self.tree = tree
            self._changes.notify()
