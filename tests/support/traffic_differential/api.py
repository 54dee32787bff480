"""The REST client of one side. It keeps its connections, as histories send many requests."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import aiohttp
import orjson

from tests.support.machines.api import API_PORT, NAMESPACE, admin_context
from tests.support.machines.machine import Machine

PODS = f"/api/v1/namespaces/{NAMESPACE}/pods"
SERVICES = f"/api/v1/namespaces/{NAMESPACE}/services"
SLICES = f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices"

Json = dict[str, Any]


class Api:
    def __init__(self, http: aiohttp.ClientSession) -> None:
        self._http = http

    async def request(self, method: str, path: str, body: Json | None = None) -> Json:
        """Return the response; an empty one for 404. A PATCH is a strategic merge."""
        media = "strategic-merge-patch+json" if method == "PATCH" else "json"
        async with self._http.request(
            method,
            f"https://127.0.0.1:{API_PORT}{path}",
            data=body and orjson.dumps(body),
            headers={"Content-Type": f"application/{media}"},
        ) as response:
            content = await response.read()
        if response.status == 404:
            return {}
        assert response.ok, f"{method} {path}: {content.decode()}"
        return dict(orjson.loads(content))

    async def write(self, collection: str, obj: Json) -> Json:
        """Replace an object, or create it."""
        path = f"{collection}/{obj['metadata']['name']}"
        if await self.request("GET", path):
            return await self.request("PUT", path, obj)
        return await self.request("POST", collection, obj)


@asynccontextmanager
async def connect(machine: Machine) -> AsyncIterator[Api]:
    """Connect as the administrator. The thread must be in the machine's network."""
    connector = aiohttp.TCPConnector(ssl=admin_context(machine.data_dir / "pki"))
    async with aiohttp.ClientSession(connector=connector) as http:
        yield Api(http)
