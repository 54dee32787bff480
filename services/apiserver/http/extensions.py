"""Proxies requests for aggregated API groups to the extension API servers of APIServices.

The user is passed in request headers. An extension API server trusts them because of our client
certificate.

Source: Kubernetes staging/src/k8s.io/kube-aggregator/pkg/apiserver/handler_proxy.go.
"""

import asyncio
import base64
import random
import ssl
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from urllib.parse import quote

import orjson

from pybernetes.component.peer_tls import PeerTls
from pybernetes.component.tls import TlsFiles, key_pair
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json
from pybernetes.primitives.memo import memoized
from pybernetes.transport.http.exchange import Exchange, Head
from pybernetes.transport.http.opening import Opening
from pybernetes.transport.http.reply import Disconnected
from pybernetes.transport.pipes import Pipe

from ..auth.authn import User
from ..backends.agents import Nodes
from ..backends.resolving import Upstream, connect_upstream
from ..backends.tls_pipe import connect_tls
from ..backends.webhooks.connections import connect_external
from ..core import trees
from ..core.aggregation import conditions
from ..core.streams.proxying import Fields
from ..operations import Operations
from ..targets import Target
from .proxy import Proxying
from .upstreams import Upstreams

TIMEOUT_S = 10.0
HTTPS_PORT = 443
TLS_CONTEXT_BYTES = 64 << 10
"""About what OpenSSL needs for the TLS contexts of one server."""
REDIRECT_REFUSED_BODY = b"the backend attempted to redirect this request, which is not permitted"
HEADER_NAME_PUNCTUATION = "!#$&'*+^`|"
"""Punctuation allowed in header names; other characters in extra keys are percent-encoded."""


class Extensions:
    """Resolves API groups to extension API servers."""

    def __init__(
        self, operations: Operations, nodes: Nodes, rng: random.Random, tls: TlsFiles | None
    ) -> None:
        self._operations = operations
        self._nodes = nodes
        self._rng = rng
        self._tls = tls

    async def find(self, group: str, version: str, user: User) -> Extension | None:
        """Return a proxy to a group's extension API server for a user; None if there is none.

        Raises Unavailable if its APIService is registered but not available.
        """
        resources = self._operations.resources
        apiservice_type = resources.find("apiregistration.k8s.io", "v1", "apiservices")
        try:  # resourceVersion 0 reads from the cache
            apiservice_json = await self._operations.get(
                Target(apiservice_type, name=f"{version}.{group}"), resource_version="0"
            )
        except errors.NotFound:
            return None
        apiservice = orjson.loads(apiservice_json)
        spec = trees.dict_at(apiservice, "spec")
        service = trees.dict_at(spec, "service")
        if not service:
            return None  # this server serves the group itself
        if not conditions.is_available(apiservice):
            raise errors.Unavailable("the server is currently unable to handle the request")
        namespace = service["namespace"]
        name = service["name"]
        port = service.get("port") or HTTPS_PORT
        service_type = resources.find("", "v1", "services")
        service_target = Target(service_type, namespace, name)
        service_json = await self._operations.get(service_target, resource_version="0")
        if external_name := trees.text_at(orjson.loads(service_json), "spec.externalName"):
            upstream = Upstream("https", external_name, port)
        else:
            # The Service is named as in a proxy request: SCHEME:NAME:PORT.
            proxy_target = Target(service_type, namespace, f"https:{name}:{port}")
            upstream = await Upstreams(self._operations, self._rng).find(proxy_target)
        server_name = f"{name}.{namespace}.svc"
        client_key_pair = key_pair(self._tls.cert, self._tls.key).newest() if self._tls else None
        is_insecure = bool(spec.get("insecureSkipTLSVerify"))
        tls = _peer_tls(trees.text_at(spec, "caBundle"), client_key_pair, is_insecure)
        return Extension(
            upstream, self._nodes, user, tls, server_name, is_external=bool(external_name)
        )


class Extension(Proxying):
    """A proxy to one extension API server on behalf of a user.

    The base class forwards requests, and calls `split`, `connect`, `identity` and `relay_response`.
    `server_name` is checked by TLS. `is_external` means that the Service is an ExternalName.
    """

    def __init__(
        self,
        upstream: Upstream,
        nodes: Nodes,
        user: User,
        tls: PeerTls,
        server_name: str,
        is_external: bool,
    ) -> None:
        super().__init__(upstream, nodes)
        self._user = user
        self._tls = tls
        self._server_name = server_name
        self._dial = (
            partial(connect_external, upstream)
            if is_external
            else partial(connect_upstream, upstream, nodes)
        )

    def split(self, target: str) -> tuple[str, str, str]:
        """Return a request target's prefix, upstream path and query.

        The prefix is empty, because the path is the same on the upstream server.
        """
        path, question_mark, query = target.partition("?")
        return "", path, question_mark + query

    async def relay_response(
        self, opening: Opening, prefix: str, head: Head, exchange: Exchange
    ) -> None:
        """Refuse a redirect, which the client would follow with its credentials."""
        if head.is_redirect:
            await opening.reply.respond(
                502, [("Content-Type", "text/plain")], REDIRECT_REFUSED_BODY
            )
        else:
            await super().relay_response(opening, prefix, head, exchange)

    def identity(self) -> Fields:
        """Return the headers that identify the user."""
        return identity_headers(self._user)

    @asynccontextmanager
    async def connect(self) -> AsyncGenerator[Pipe]:
        """Connect with our client certificate. Raises Unavailable."""
        async with AsyncExitStack() as stack:
            try:
                pipe = await stack.enter_async_context(
                    connect_tls(self._dial, self._tls, self._server_name)
                )
            except (OSError, Disconnected) as error:
                raise errors.Unavailable(f"error trying to reach service: {error}") from None
            yield pipe

    async def fetch(self, path: str, method: str = "GET") -> bytes:
        """Send a request without a body and return the response body.

        Raises the ApiError in an error response.
        """
        fields = [
            ("Host", self._server_name),
            ("Accept", "application/json"),
            ("Connection", "close"),
        ]
        try:
            async with asyncio.timeout(TIMEOUT_S), self.connect() as pipe:
                exchange = Exchange(pipe, method)
                await exchange.send_request(path, [*fields, *self.identity()])
                head = await exchange.head()
                body = b"".join([chunk async for chunk in exchange.body()])
        except TimeoutError:
            raise errors.Timeout("the aggregated API server timed out") from None
        except Disconnected as error:
            raise errors.Unavailable(f"error trying to reach service: {error}") from None
        if head.status == 200:
            return body
        raise errors.from_status(_status_of_error_response(head.status, body))


def identity_headers(user: User) -> Fields:
    """Return the headers in which a front proxy names a user."""
    headers = [("X-Remote-User", user.name)]
    if user.uid:
        headers.append(("X-Remote-Uid", user.uid))
    for group in user.groups:
        headers.append(("X-Remote-Group", group))
    for key, values in user.extra:
        for value in values:
            headers.append((f"X-Remote-Extra-{quote(key, safe=HEADER_NAME_PUNCTUATION)}", value))
    return headers


@partial(memoized, hidden_bytes=lambda *_: TLS_CONTEXT_BYTES)
def _peer_tls(
    ca_bundle: str, client_key_pair: tuple[bytes, bytes] | None, is_insecure: bool
) -> PeerTls:
    """Return the TLS settings for a base64 CA bundle and our key pair. Raises Unavailable."""
    try:
        return PeerTls(base64.b64decode(ca_bundle), client_key_pair, is_insecure=is_insecure)
    except ssl.SSLError as error:
        raise errors.Unavailable(str(error)) from None


def _status_of_error_response(code: int, body: bytes) -> Json:
    """Return the Status in an error response, or build one from its body."""
    try:
        decoded = orjson.loads(body)
    except orjson.JSONDecodeError:
        decoded = None
    if isinstance(decoded, dict) and decoded.get("kind") == "Status":
        return decoded
    text = body.decode(errors="replace").strip() or f"the server responded with {code}"
    return {"kind": "Status", "status": "Failure", "message": text, "code": code}
