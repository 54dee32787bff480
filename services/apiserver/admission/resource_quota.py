"""The ResourceQuota admission plugin: enforces quotas, also under concurrent writes.

A quota is charged in the transaction that stores the object. So nothing is charged that is not
there, and who counts anew what is there, and writes it only over the quota that he has seen, can
never forget an object that has just been made.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/plugin/resourcequota.
Differs: there the quota is charged first, and an object that is not stored then counts for a while.
"""

import asyncio
from collections.abc import Iterator
from weakref import WeakValueDictionary

import orjson

from pybernetes.component.clock import Clock
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource

from ..core import trees
from ..core.watching.entry import value_of, with_version
from ..core.watching.selection import Selection
from ..core.writing import charging
from ..storage import paths
from ..storage.cache import Caches
from ..storage.etcd import KeyValue
from .chain import Attributes

QUOTAS = Resource("", "v1", "ResourceQuota", "resourcequotas", namespaced=True)
NEWER_MAX = 1_000
"""When so many quotas are remembered, those that the cache shows are forgotten."""


class ResourceQuota:
    """The plugin."""

    name = "ResourceQuota"

    def __init__(self, caches: Caches, clock: Clock) -> None:
        self._caches = caches
        self._clock = clock
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._newer: dict[str, KeyValue] = {}
        """Quotas as they were written last: the cache may not show it yet."""

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Whatever may take more of a namespace."""
        which = (resource.group, resource.plural)
        return resource.namespaced and charging.concerns(verb, which, subresource)

    async def validate(self, attributes: Attributes) -> None:
        """Charge each quota that the object concerns. Raises Forbidden if that is too much."""
        namespace = attributes.namespace or trees.namespace_of(attributes.new)
        if attributes.new is None or not self._has_any(namespace):
            return
        turn = self._turns.setdefault(namespace, asyncio.Lock())
        await attributes.charge.begin(turn, self._learn)
        try:
            self._charge(namespace, attributes)
        except charging.RefusedError:
            await self._caches.fresh()  # something may have gone that we still count
            try:
                self._charge(namespace, attributes)
            except charging.RefusedError as error:
                name = trees.name_of(attributes.new) or attributes.shown_name
                raise errors.forbidden(attributes.resource, name, str(error)) from None

    def _charge(self, namespace: str, attributes: Attributes) -> None:
        """Have the quotas written as they will be. Raises RefusedError."""
        assert attributes.new is not None
        found = {trees.name_of(tree): (key, tree) for key, tree in self._quotas(namespace)}
        resource = attributes.resource
        changed = charging.charge(
            [tree for _, tree in found.values()],
            (resource.group, resource.plural),
            attributes.new,
            attributes.old,
            self._clock.now(),
            attributes.subresource,
        )
        attributes.charge.wanted = {}
        for tree in changed:
            key, before = found[trees.name_of(tree)]
            revision = int(trees.text(before, "metadata.resourceVersion"))
            attributes.charge.wanted[key] = KeyValue(key, value_of(tree), revision)

    def basis(self, attributes: Attributes) -> str | None:
        """Return the same for all objects of a namespace without quotas."""
        return None if self._has_any(attributes.namespace) else ""

    def _has_any(self, namespace: str) -> bool:
        entries = self._caches.of(QUOTAS).select(
            paths.collection(QUOTAS, namespace), Selection(namespace)
        )
        return next(entries, None) is not None

    def _quotas(self, namespace: str) -> Iterator[tuple[str, Json]]:
        """Yield key and tree of each quota, as new as we know it."""
        cache = self._caches.of(QUOTAS)
        for entry in cache.select(paths.collection(QUOTAS, namespace), Selection(namespace)):
            newer = self._newer.get(entry.key)
            if newer is None or newer.revision < entry.revision:
                yield entry.key, entry.tree()
            elif newer.value:
                yield entry.key, orjson.loads(with_version(newer.value, newer.revision))

    def _learn(self, item: KeyValue) -> None:
        """Remember what became of a quota."""
        if len(self._newer) >= NEWER_MAX:
            shown = self._caches.revision
            self._newer = {key: each for key, each in self._newer.items() if each.revision > shown}
        self._newer[item.key] = item
