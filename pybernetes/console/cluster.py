"""What every handler of the web console works with: the user's clients, and shared caches.

All open pages share one `Cluster`. It has the discovered kinds, the API server's availability
(`connection`), the watches behind lists and details (`mirrors`), and the model behind the health
and map views (`live`).
"""

import asyncio
from collections.abc import Callable, Mapping
from pathlib import Path

from pybernetes.client.connection import Connection
from pybernetes.client.rest import Response, path_of
from pybernetes.component.clock import SystemClock
from pybernetes.diagnosis.evidence import Addresses
from pybernetes.machinery.errors import ApiError, BadRequest, NotFound
from pybernetes.machinery.resource import Json

from .connection import ConnectionState, is_transient
from .core import kinds
from .core.kinds import Kind
from .core.params import Ref
from .live import Live, Sources
from .mirror import Mirrors

FIELD_MANAGER = "pybernetes-console"
MERGE_PATCH = "application/merge-patch+json"
DISCOVERY = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
DISCOVERY_LIFETIME_S = 30.0


class Cluster:
    """A connection to one cluster with one user's credentials."""

    def __init__(
        self,
        clients: Connection,
        user: str,
        components: Addresses,
        tasks: asyncio.TaskGroup,
        hint: Callable[[str], str] = str,
        faults: Path | None = None,
    ) -> None:
        """Create the shared state.

        `tasks` is for work that outlives a page's request; a task that fails ends the console.
        `hint` rewrites the `pybernetes` commands in a message so that they select this cluster; the
        default leaves the message unchanged. `faults` is the directory of the node faults.
        """
        self.rest = clients.rest
        self.server = clients.access.url
        self.namespace = clients.access.namespace
        self.user = user
        self.hint = hint
        self.clock = SystemClock()
        self.connection = ConnectionState(self.rest, hint)
        self.mirrors = Mirrors(self.rest, self.connection, tasks)
        sources = Sources(clients, components, self.connection, self.kinds, self.clock, faults)
        self.live = Live(sources, tasks)
        self._kinds: dict[str, Kind] = {}
        self._discovered_s = 0.0

    async def kinds(self) -> dict[str, Kind]:
        """Discover the server's resources, retrying until any outage ends."""
        return await self.connection.retrying(self._discover)

    async def _discover(self) -> dict[str, Kind]:
        documents = [await self.rest.get(path, accept=DISCOVERY) for path in ("/api", "/apis")]
        self._kinds = kinds.parse(documents)
        self._discovered_s = self.clock.monotonic_s()
        return self._kinds

    async def kind(self, resource: str) -> Kind:
        """Return a resource such as `deployments.apps`. Raises NotFound."""
        is_stale = self.clock.monotonic_s() - self._discovered_s > DISCOVERY_LIFETIME_S
        if resource not in self._kinds:
            await self.kinds()
        elif is_stale and self.connection.connected:
            try:  # no retry: an action must not be delayed until an outage ends
                async with self.connection.guard():
                    await self._discover()
            except ApiError as error:
                if not is_transient(error):
                    raise
        if resource not in self._kinds:
            raise NotFound(f'the server doesn\'t have a resource type "{resource}"')
        return self._kinds[resource]

    async def locate(self, ref: Ref, subresource: str = "") -> tuple[Kind, str]:
        """Return an object's kind and path. Raises NotFound, BadRequest."""
        kind = await self.kind(ref.resource)
        if kind.resource.namespaced and not ref.namespace:
            raise BadRequest(f"{ref.resource} are namespaced: a namespace is required")
        if ref.namespace and not kind.resource.namespaced:
            raise BadRequest(f"{ref.resource} are cluster-scoped: the namespace must be empty")
        return kind, path_of(kind.resource, ref.namespace, ref.name, subresource)

    async def patch(
        self,
        path: str,
        body: Json | list[Json],
        query: Mapping[str, str] | None = None,
        *,
        content_type: str = MERGE_PATCH,
    ) -> Response:
        """Patch an object as the console's field manager."""
        query = {"fieldManager": FIELD_MANAGER, **(query or {})}
        return await self.rest.request("PATCH", path, query, body=body, content_type=content_type)
