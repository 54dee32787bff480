"""The NamespaceExists and NamespaceAutoProvision plugins, for missing namespaces."""

from collections.abc import Awaitable, Callable

from pybernetes.machinery import errors
from pybernetes.machinery.resource import Resource

from ..writing.namespaces import NAMESPACES
from .chain import Attributes
from .namespace_lifecycle import namespace_of
from .summary import Objects


class NamespaceExists:
    """Refuses whatever is written into no namespace."""

    name = "NamespaceExists"

    def __init__(self, objects: Objects) -> None:
        self._objects = objects

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Every write of objects in namespaces."""
        return resource.namespaced and verb != "connect"

    async def validate(self, attributes: Attributes) -> None:
        """Raise NotFound without the namespace."""
        if await namespace_of(self._objects, attributes.namespace) is None:
            raise errors.not_found(NAMESPACES, attributes.namespace)

    def basis(self, attributes: Attributes) -> str:
        """The transaction that stores an object sees to it."""
        return ""


class NamespaceAutoProvision:
    """Makes the namespace into which something is written."""

    name = "NamespaceAutoProvision"

    def __init__(self, objects: Objects, make: Callable[[str], Awaitable[None]]) -> None:
        self._objects = objects
        self._make = make

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """New objects in namespaces."""
        return verb == "create" and resource.namespaced

    async def admit(self, attributes: Attributes) -> None:
        """Make the namespace, unless it is there."""
        if attributes.dry_run:
            return
        if await namespace_of(self._objects, attributes.namespace) is None:
            await self._make(attributes.namespace)

    def basis(self, _: Attributes) -> None:
        """The namespace may be missing."""
