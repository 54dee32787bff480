"""A REST client for any of a lab's API servers. It never retries, so each outcome is visible."""

import ssl
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing, contextmanager
from functools import cache
from http.client import HTTPResponse, HTTPSConnection
from pathlib import Path
from typing import Any

import aiohttp
import orjson

from pybernetes.component.tls import TlsFiles, client_ssl_context

from .machine import Machine

API_PORT = 6443
NAMESPACE = "default"
CONFIGMAPS = f"/api/v1/namespaces/{NAMESPACE}/configmaps"
PODS = f"/api/v1/namespaces/{NAMESPACE}/pods"
APPS = f"/apis/apps/v1/namespaces/{NAMESPACE}"
NODES = "/api/v1/nodes"
FAILURES = (OSError, aiohttp.ClientError)
"""The exceptions of a failed request; a status of 400 or more is aiohttp.ClientResponseError."""


class Api:
    """An API client authenticated as the cluster administrator."""

    def __init__(self, http: aiohttp.ClientSession) -> None:
        self._http = http

    async def request(self, machine: Machine, method: str, path: str, body: Any = None) -> Any:
        """Return the response's JSON. A PATCH is a JSON patch if it is a list, or a merge patch."""
        patch = "json-patch+json" if isinstance(body, list) else "merge-patch+json"
        headers = {"Content-Type": f"application/{patch if method == 'PATCH' else 'json'}"}
        data = None if body is None else orjson.dumps(body)
        async with self._http.request(method, _url(machine, path), data=data, headers=headers) as r:
            content = await r.read()
            # include the response body in the error message
            r.reason = content.decode(errors="replace")
            r.raise_for_status()
            return orjson.loads(content)

    async def watch(
        self, machine: Machine, path: str, revision: int, silence_s: float
    ) -> AsyncIterator[Any]:
        """Yield watch events after a revision, until the read timeout expires."""
        async with self._http.get(
            _url(machine, f"{path}?watch=true&resourceVersion={revision}"),
            timeout=aiohttp.ClientTimeout(sock_connect=silence_s, sock_read=silence_s),
            raise_for_status=True,
        ) as response:
            async for line in response.content:
                yield orjson.loads(line)


@asynccontextmanager
async def connect(machine: Machine) -> AsyncIterator[Api]:
    """Connect with the credentials of a control-plane machine. Use it in a network of the lab."""
    pki = machine.spec.pki
    tls = ssl.create_default_context(cafile=pki / "ca.crt")
    tls.load_cert_chain(pki / "admin.crt", pki / "admin.key")
    connector = aiohttp.TCPConnector(ssl=tls, limit=0)
    async with aiohttp.ClientSession(connector=connector) as http:
        yield Api(http)


@contextmanager
def local_response(
    machine: Machine, method: str, path: str, body: Any = None
) -> Iterator[HTTPResponse]:
    """Ask the API server on a machine's loopback, from any thread. A PATCH is a strategic merge."""
    tls = admin_context(machine.data_dir / "pki")
    with closing(HTTPSConnection("127.0.0.1", API_PORT, context=tls)) as connection:
        machine.call(connection.connect)
        media = (
            "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        )
        connection.request(method, path, body and orjson.dumps(body), {"Content-Type": media})
        with connection.getresponse() as response:
            yield response


def local_request(machine: Machine, method: str, path: str, body: Any = None) -> tuple[int, bytes]:
    """Return the status and the body of `local_response`."""
    with local_response(machine, method, path, body) as response:
        return response.status, response.read()


@cache
def admin_context(pki: Path) -> ssl.SSLContext:
    """Return the TLS context of the administrator whose certificate is in this directory."""
    return client_ssl_context(TlsFiles(pki / "ca.crt", pki / "admin.crt", pki / "admin.key"))


def _url(machine: Machine, path: str) -> str:
    return f"https://{machine.address}:{API_PORT}{path}"
