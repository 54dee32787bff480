"""NamespaceLifecycle: no new objects in terminating namespaces; protects system namespaces.

Every create transaction verifies that the namespace is active (`writing/transact.py`). This plugin
checks earlier, and only for pods. Other plugins look up a pod's ServiceAccount and the like in its
namespace, and would otherwise report a misleading error first.
"""

from pybernetes.machinery.resource import Json, Resource

from ..core.watching.entry import Entry
from ..storage import paths
from ..writing.admission_chain import Attributes
from ..writing.namespaces import NAMESPACES, check_deletable, check_open, is_certainly_active
from .summary import Objects


async def namespace_entry(objects: Objects, name: str) -> Entry | None:
    """Return a namespace's cache entry, or None. A miss is retried on an up-to-date cache."""
    cache = objects.of(NAMESPACES)
    key = paths.key(NAMESPACES, "", name)
    entry = cache.get(key)
    if entry is None:
        await objects.catch_up()
        entry = cache.get(key)
    return entry


async def namespace_of(objects: Objects, name: str) -> Json | None:
    """Return a namespace, or None."""
    entry = await namespace_entry(objects, name)
    return entry.tree() if entry is not None else None


class OpenNamespaces:
    """The part of NamespaceLifecycle that checks new objects."""

    name = "NamespaceLifecycle"

    def __init__(self, caches: Objects) -> None:
        self._caches = caches

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return (verb, resource.group, resource.plural, subresource) == ("create", "", "pods", "")

    async def admit(self, attributes: Attributes) -> None:
        """Raise unless the object's namespace exists and is not terminating."""
        entry = self._caches.of(NAMESPACES).get(paths.key(NAMESPACES, "", attributes.namespace))
        if entry is not None and is_certainly_active(entry.raw):
            return
        tree = await namespace_of(self._caches, attributes.namespace)
        check_open(attributes.resource, attributes.shown_name, attributes.namespace, tree)

    def cache_key(self, attributes: Attributes) -> str:
        """Return a constant key, which lets the admission chain reuse this plugin's result.

        That is safe because nothing is mutated, and the transaction checks the namespace again.
        """
        return ""


class ImmortalNamespaces:
    """The part of NamespaceLifecycle that protects system namespaces."""

    name = "NamespaceLifecycle"

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        target = (verb, resource.group, resource.plural, subresource)
        return target == ("delete", "", "namespaces", "")

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden for the deletion of a system namespace."""
        check_deletable(attributes.resource, attributes.name)

    def cache_key(self, attributes: Attributes) -> str:
        """Return a constant key: the result depends on nothing but the namespace's own name."""
        return ""
