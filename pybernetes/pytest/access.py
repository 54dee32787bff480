"""Cluster access: the Pybernetes client for objects, and HTTP for logs and exec."""

from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Any

import orjson

from pybernetes.client.connection import Connection, open_connection
from pybernetes.machinery.errors import AlreadyExists, qualified
from pybernetes.machinery.resource import Resource
from pybernetes.primitives.dataclass import dataclass
from pybernetes.testbed.accounts import FIELD_MANAGER

READ_S = 300.0
"""The timeout of `Access.read`, in seconds."""
EXEC_PROTOCOL = "v5.channel.k8s.io"
DISCOVERY = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"

# The channel numbers in the first byte of an exec message. Source: KEP-4006.
STDIN = 0
STDOUT = 1
STDERR = 2
STATUS = 3
CLOSE = 255  # closes the channel whose number follows


@dataclass(frozen=True, slots=True)
class ExecResult:
    """The result of a command that has run in a container."""

    stdout: bytes
    stderr: bytes
    status: dict[str, Any]
    """The final meta/v1 Status."""


class Access:
    """A connection to the cluster of a kubeconfig."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.client = connection.client

    @classmethod
    async def open(cls, kubeconfig: Path, stack: AsyncExitStack) -> Access:
        """Return a connection that stays open until `stack` closes. Raises KubeconfigError."""
        opening = open_connection(kubeconfig, field_manager=FIELD_MANAGER)
        return cls(await stack.enter_async_context(opening))

    async def create_namespace(
        self, prefix: str, annotations: Mapping[str, str]
    ) -> tuple[str, int]:
        """Create a namespace and its default ServiceAccount; return its name and revision."""
        from pybernetes.api.core_v1 import Namespace, ServiceAccount

        request = {"metadata": {"generateName": f"{prefix}-", "annotations": dict(annotations)}}
        meta = (await self.client.create(Namespace, request)).metadata
        with suppress(AlreadyExists):  # the ServiceAccount controller was faster
            await self.client.create(ServiceAccount, {"metadata": {"name": "default"}}, meta.name)
        return meta.name, int(meta.resource_version)

    async def resource(self, name: str, api_version: str = "") -> Resource:
        """Resolve a kind, a plural or a short name to a resource. Raises LookupError."""
        return await self.connection.resources.resolve(name, api_version)

    async def resources_in_category(self, category: str) -> list[str]:
        """Return the names, such as `deployments.apps`, of the resources in a category."""
        names = []
        for path in ("/api", "/apis"):
            response = await self.connection.rest.request("GET", path, accept=DISCOVERY)
            for group in orjson.loads(response.body)["items"]:
                group_name = group["metadata"].get("name", "")
                names += [
                    qualified(group_name, entry["resource"])
                    for version in group["versions"]
                    for entry in version.get("resources", ())
                    if category in entry.get("categories", ())
                ]
        return names

    def forget_resources(self) -> None:
        """Invalidate the discovery cache: a CRD may have changed the scope or names of a kind."""
        self.connection.resources.forget()

    async def read(self, path: str, query: dict[str, str]) -> bytes:
        """Return the server's response to a GET. Raises ApiError."""
        return (await self.connection.rest.request("GET", path, query, timeout_s=READ_S)).body

    async def execute(
        self, path: str, query: Sequence[tuple[str, str]], stdin: bytes | None
    ) -> ExecResult:
        """Run a command in a container until it exits. Raises ApiError when it cannot start."""
        import aiohttp

        output = {STDOUT: b"", STDERR: b"", STATUS: b""}
        async with self.connection.rest.websocket(path, query, EXEC_PROTOCOL) as stream:
            if stdin is not None:
                await stream.send_bytes(bytes([STDIN]) + stdin)
                await stream.send_bytes(bytes([CLOSE, STDIN]))
            async for message in stream:
                if message.type is aiohttp.WSMsgType.BINARY and message.data:
                    output[message.data[0]] += message.data[1:]
        status = orjson.loads(output[STATUS] or b'{"status": "Failure", "message": "cut off"}')
        return ExecResult(output[STDOUT], output[STDERR], status)
