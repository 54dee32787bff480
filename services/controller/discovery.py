"""The resources that the API server serves; refreshed when a CRD is added, changed or deleted."""

import asyncio
from collections.abc import Callable, Mapping
from typing import Any, Final

from pybernetes.client.informer import Informer
from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery import errors
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Resource

_DEFINITIONS: Final = ("apiextensions.k8s.io", "customresourcedefinitions")

Which = tuple[str, str]
"""Group and plural of a resource."""


@dataclass(frozen=True, slots=True)
class Offer:
    """A resource in its first discovered version, and its verbs."""

    resource: Resource
    verbs: frozenset[str]


class DiscoveredResources:
    """The discovered resources by group and plural, without subresources."""

    def __init__(self, client: ObjectsClient, follow: Callable[[Resource], Informer[Any]]) -> None:
        """`informer_for` returns the informer of a resource."""
        self._client = client
        self._cache_of = follow
        self._known: Mapping[Which, Offer] = {}
        self._versions: Mapping[tuple[str, str], Resource] = {}
        self._is_stale = True
        self._asking = asyncio.Lock()
        self._follows_definitions = False
        self._handlers: list[Callable[[], None]] = []

    def add_handler(self, handler: Callable[[], None]) -> None:
        """Call `handler` whenever a CRD changes."""
        self._handlers.append(handler)

    async def all(self) -> Mapping[Which, Offer]:
        """Return all resources, refreshing discovery if it is stale.

        Raises the server's ApiError.
        """
        if self._is_stale or self._asking.locked():
            async with self._asking:  # callers wait for a discovery that is in flight
                if self._is_stale:
                    await self._ask()
        return self._known

    async def of_version(self, api_version: str, kind: str) -> Resource | None:
        """Return the resource of a kind in one version. Raises the server's ApiError."""
        await self.all()
        return self._versions.get((api_version, kind))

    def has(self, resource: Resource) -> bool:
        """Whether the last discovery included a resource in this version."""
        return (resource.api_version, resource.kind) in self._versions

    async def of_kind(self, group: str, kind: str) -> Resource | None:
        """Return the resource of a kind, in any version. Raises the server's ApiError."""
        for offer in (await self.all()).values():
            if (offer.resource.group, offer.resource.kind) == (group, kind):
                return offer.resource
        return None

    async def _ask(self) -> None:
        self._is_stale = False  # reset before the request: a CRD may change while it is in flight
        try:
            offered = await self._client.discover()
        except (errors.ApiError, asyncio.CancelledError):
            self._is_stale = True
            raise
        known: dict[Which, Offer] = {}
        for resource, verbs in offered:
            if "/" not in resource.plural:
                which = (resource.group, resource.plural)
                known.setdefault(which, Offer(resource, frozenset(verbs)))
        self._known = known
        self._versions = {(found.api_version, found.kind): found for found, _ in offered}
        if _DEFINITIONS in known and not self._follows_definitions:
            self._follows_definitions = True
            self._cache_of(known[_DEFINITIONS].resource).add_handler(self._changed)

    def _changed(self, old: Any, new: Any) -> None:
        self._is_stale = True
        for handler in self._handlers:
            handler()
