"""The resources that the API server serves; refreshed when a CRD is added, changed or deleted."""

import asyncio
from collections.abc import Callable, Mapping
from typing import Any, Final

from pybernetes.client.informer import Informer
from pybernetes.client.objects import ObjectsClient
from pybernetes.client.raw import ApiResource, preferred
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Resource

_CRDS: Final = ("apiextensions.k8s.io", "customresourcedefinitions")

GroupResource = tuple[str, str]
"""Group and plural of a resource."""


class DiscoveredResources:
    """The discovered resources by group and plural, in their preferred versions."""

    def __init__(
        self, client: ObjectsClient, informer_for: Callable[[Resource], Informer[Any]]
    ) -> None:
        """`informer_for` returns the informer of a resource."""
        self._client = client
        self._informer_for = informer_for
        self._resources: Mapping[GroupResource, ApiResource] = {}
        self._by_version_and_kind: Mapping[tuple[str, str], Resource] = {}
        """Every served version of every resource."""
        self._is_stale = True
        self._refresh_lock = asyncio.Lock()
        self._is_watching_crds = False
        self._handlers: list[Callable[[], None]] = []

    def add_handler(self, handler: Callable[[], None]) -> None:
        """Call `handler` whenever a CRD changes."""
        self._handlers.append(handler)

    async def all(self) -> Mapping[GroupResource, ApiResource]:
        """Return all resources, refreshing discovery if it is stale.

        Raises the server's ApiError.
        """
        # `_is_stale` is already False while a refresh is in flight, so check the lock too.
        if self._is_stale or self._refresh_lock.locked():
            async with self._refresh_lock:  # callers wait for a discovery that is in flight
                if self._is_stale:
                    await self._refresh()
        return self._resources

    async def of_version(self, api_version: str, kind: str) -> Resource | None:
        """Return the resource of a kind in one version. Raises the server's ApiError."""
        await self.all()
        return self._by_version_and_kind.get((api_version, kind))

    def has(self, resource: Resource) -> bool:
        """Whether the last discovery included a resource in this version."""
        return (resource.api_version, resource.kind) in self._by_version_and_kind

    async def of_kind(self, group: str, kind: str) -> Resource | None:
        """Return the resource of a kind, in its preferred version. Raises the server's ApiError."""
        for discovered in (await self.all()).values():
            if (discovered.resource.group, discovered.resource.kind) == (group, kind):
                return discovered.resource
        return None

    async def _refresh(self) -> None:
        self._is_stale = False  # reset before the request: a CRD may change while it is in flight
        try:
            response = await self._client.api_resources()
        except errors.ApiError, asyncio.CancelledError:
            self._is_stale = True
            raise
        self._resources = resources = {
            (entry.resource.group, entry.resource.plural): entry
            for entry in preferred(response)
            if "/" not in entry.resource.plural  # skips subresources, such as pods/status
        }
        self._by_version_and_kind = {
            (entry.resource.api_version, entry.resource.kind): entry.resource for entry in response
        }
        if _CRDS in resources and not self._is_watching_crds:
            self._is_watching_crds = True
            self._informer_for(resources[_CRDS].resource).add_handler(self._on_crd_change)

    def _on_crd_change(self, old: Any, new: Any) -> None:
        self._is_stale = True
        for handler in self._handlers:
            handler()
