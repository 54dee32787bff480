"""The NamespaceExists and NamespaceAutoProvision plugins, for missing namespaces."""

from collections.abc import Awaitable, Callable

from pybernetes.machinery import errors
from pybernetes.machinery.resource import Resource

from ..writing.admission_chain import Attributes
from ..writing.namespaces import NAMESPACES
from .namespace_lifecycle import namespace_of
from .summary import Objects


class NamespaceExists:
    """Rejects writes to a namespace that does not exist."""

    name = "NamespaceExists"

    def __init__(self, objects: Objects) -> None:
        self._objects = objects

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return resource.namespaced and verb != "connect"

    async def validate(self, attributes: Attributes) -> None:
        """Raise NotFound if the namespace does not exist."""
        if await namespace_of(self._objects, attributes.namespace) is None:
            raise errors.not_found(NAMESPACES, attributes.namespace)

    def cache_key(self, attributes: Attributes) -> str:
        """Return a constant key, so that this plugin never prevents caching an admission result.

        That is safe, because the storage transaction checks the namespace again.
        """
        return ""


class NamespaceAutoProvision:
    """Creates a missing namespace when an object is created in it."""

    name = "NamespaceAutoProvision"

    def __init__(
        self, objects: Objects, create_namespace: Callable[[str], Awaitable[None]]
    ) -> None:
        self._objects = objects
        self._create_namespace = create_namespace

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return verb == "create" and resource.namespaced

    async def admit(self, attributes: Attributes) -> None:
        if attributes.dry_run:
            return
        if await namespace_of(self._objects, attributes.namespace) is None:
            await self._create_namespace(attributes.namespace)

    def cache_key(self, _: Attributes) -> None:
        """Return None, so that the admission result is not cached: the namespace may be missing."""
