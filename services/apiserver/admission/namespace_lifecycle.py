"""NamespaceLifecycle: no new objects in terminating namespaces; protects system namespaces.

That the namespace is open is part of every creating transaction (`transact.py`); here it is asked
beforehand only where other plugins would otherwise look for what a namespace brings.
"""

from pybernetes.machinery.resource import Json, Resource

from ..storage import paths
from ..writing.namespaces import NAMESPACES, check_mortal, check_open, is_surely_open
from .chain import Attributes
from .summary import Objects


async def namespace_of(objects: Objects, name: str) -> Json | None:
    """Return a namespace, None if there is none, however new it is."""
    cache, key = objects.of(NAMESPACES), paths.key(NAMESPACES, "", name)
    found = cache.get(key)
    if found is None:
        await objects.fresh()
        found = cache.get(key)
    return found.tree() if found is not None else None


class OpenNamespaces:
    """The part of the plugin that concerns new objects."""

    name = "NamespaceLifecycle"

    def __init__(self, caches: Objects) -> None:
        self._caches = caches

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """New pods."""
        return (verb, resource.group, resource.plural, subresource) == ("create", "", "pods", "")

    async def admit(self, attributes: Attributes) -> None:
        """Raise unless the object's namespace is open."""
        found = self._caches.of(NAMESPACES).get(paths.key(NAMESPACES, "", attributes.namespace))
        if found is not None and is_surely_open(found.raw):
            return
        tree = await namespace_of(self._caches, attributes.namespace)
        check_open(attributes.resource, attributes.shown_name, attributes.namespace, tree)

    def basis(self, attributes: Attributes) -> str:
        """Nothing is changed here, and the transaction sees to it that the namespace is open."""
        return ""


class ImmortalNamespaces:
    """The part of the plugin that concerns namespaces themselves."""

    name = "NamespaceLifecycle"

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Deletions of namespaces."""
        place = (verb, resource.group, resource.plural, subresource)
        return place == ("delete", "", "namespaces", "")

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden for the end of a namespace that the cluster cannot be without."""
        check_mortal(attributes.resource, attributes.name)

    def basis(self, attributes: Attributes) -> str:
        """The name alone decides, and it is part of every deletion."""
        return ""
