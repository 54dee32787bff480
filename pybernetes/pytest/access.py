"""Access to a cluster: our client for objects, HTTP for container streams."""

import ssl
from collections.abc import Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import orjson

from pybernetes.client import kubeconfig as kubeconfigs
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.rpc_channel import dial
from pybernetes.component.tls import TlsFiles, client_ssl_context
from pybernetes.machinery import errors
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Resource

FIELD_MANAGER = "pybernetes-pytest"
EXEC_PROTOCOL = "v5.channel.k8s.io"
STDIN, STDOUT, STDERR, STATUS, CLOSE = 0, 1, 2, 3, 255
"""The channel numbers in the first byte of a message. Source: KEP-4006."""


@dataclass(frozen=True, slots=True)
class Finished:
    """The result of a command that has run in a container."""

    stdout: bytes
    stderr: bytes
    status: dict[str, Any]
    """The meta/v1 Status with which it ended."""


class Access:
    """A connection to the cluster of a kubeconfig."""

    def __init__(self, client: ObjectsClient, target: str, tls: TlsFiles | None) -> None:
        self.client = client
        self._scheme = "http" if tls is None else "https"
        self._target = target
        self._tls: ssl.SSLContext | None = None if tls is None else client_ssl_context(tls)
        self._resources: dict[str, Resource] = {}

    @classmethod
    async def open(cls, kubeconfig: Path, held: AsyncExitStack) -> "Access":
        """Return a connection that stays open until `held` closes. Raises KubeconfigError."""
        scratch = Path(held.enter_context(TemporaryDirectory(prefix="pybernetes-pytest-")))
        found = kubeconfigs.load(scratch, kubeconfig)
        channel = dial(found.target, found.tls, server_name=found.server_name or None)
        await held.enter_async_context(channel)
        client = ObjectsClient(channel, field_manager=FIELD_MANAGER)
        return cls(client, found.target, found.tls)

    async def resource(self, name: str, api_version: str = "") -> Resource:
        """Resolve a kind, a plural or a short name to a resource, as kubectl does.

        Raises LookupError. Resources that were added since the last lookup are found too.
        """
        wanted = f"{api_version} {name}".lower()
        if wanted not in self._resources:
            for found, verbs in await self.client.discover():
                if "get" in verbs:
                    for each in _names(found):
                        self._resources.setdefault(f" {each}".lower(), found)
                        self._resources[f"{found.api_version} {each}".lower()] = found
        if wanted not in self._resources:
            raise LookupError(f'the server doesn\'t have a resource type "{name}"')
        return self._resources[wanted]

    def forget_resources(self) -> None:
        """Discover resources again: a CRD may have changed the scope or names of a kind."""
        self._resources.clear()

    async def read(self, path: str, query: dict[str, str]) -> bytes:
        """Return the server's response to a GET. Raises ApiError."""
        import aiohttp  # takes a while to load, and most tests need none of it

        url = f"{self._scheme}://{self._target}{path}"
        async with (
            aiohttp.ClientSession() as session,
            session.get(url, params=query, ssl=self._tls or False) as answer,
        ):
            body = await answer.read()
            if answer.status >= 400:
                raise errors.from_status(orjson.loads(body))
            return body

    async def execute(
        self, path: str, query: Sequence[tuple[str, str]], stdin: bytes | None
    ) -> Finished:
        """Run a command in a container until it exits. Raises ApiError when it cannot start."""
        import aiohttp

        said = {STDOUT: b"", STDERR: b"", STATUS: b""}
        async with (
            aiohttp.ClientSession() as session,
            session.ws_connect(
                f"{self._scheme}://{self._target}{path}",
                params=query,
                ssl=self._tls or False,
                protocols=(EXEC_PROTOCOL,),
                max_msg_size=0,
            ) as stream,
        ):
            if stdin is not None:
                await stream.send_bytes(bytes([STDIN]) + stdin)
                await stream.send_bytes(bytes([CLOSE, STDIN]))
            async for message in stream:
                if message.type is aiohttp.WSMsgType.BINARY and message.data:
                    said[message.data[0]] += message.data[1:]
        status = orjson.loads(said[STATUS] or b'{"status": "Failure", "message": "cut off"}')
        return Finished(said[STDOUT], said[STDERR], status)


def _names(resource: Resource) -> set[str]:
    from pybernetes.schema import scheme

    known = scheme.load().by_plural(resource.group, resource.version, resource.plural)
    return {resource.kind, resource.plural, *(known.short_names if known else ())}
