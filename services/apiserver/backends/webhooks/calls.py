"""Calls webhooks, behind a cluster Service or at a URL.

A Service's pods may be reached through their node's agent.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/util/{webhook,proxy}.
"""

import asyncio
import base64
import math
import os
import random
import socket
import ssl
from collections.abc import Callable
from dataclasses import replace

import orjson

from pybernetes.component.clock import Clock
from pybernetes.component.peer_tls import PeerTls
from pybernetes.component.trust import WRONG_USAGE
from pybernetes.machinery import diagnosed_messages, labels, well_known
from pybernetes.machinery.errors import ApiError, Unavailable
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.memo import BoundedCache, memoized
from pybernetes.transport.http.reply import Disconnected

from ...core import trees
from ...core.watching.selection import Selection
from ...core.watching.watch_cache import WatchCache
from ...core.webhooks.client_config import HTTPS, WebhookEndpoint, endpoint_of
from ...storage import paths
from ..agents import Nodes
from ..resolving import Upstream, name_of_port, ready_endpoints
from . import responses
from .connections import Call, ConnectionKey, Connections, WebhookResponse
from .identity import Identity

SERVICES = Resource("", "v1", "Service", "services", namespaced=True)
SLICES = Resource("discovery.k8s.io", "v1", "EndpointSlice", "endpointslices", namespaced=True)
CONTEXTS_BYTES_MAX = 8 << 20
_CONTEXT_BYTES = 24 << 10
_CONTEXT_BYTES_PER_CHAR = 4
"""The estimated memory of a TLS context: a fixed part, plus this per character of its CAs."""
JSON_TYPE = "application/json"
USER_AGENT = "kube-apiserver-admission"
_UNREACHABLE_PREFIX = "error trying to reach service: "
"""Kubernetes' prefix for a failed proxy request, which the error of a webhook call lacks."""
_REFUSAL_PHRASES = ("Connect call failed", "Connection refused", diagnosed_messages.NO_POD_ADDRESS)
"""How asyncio, the OS and the node agent word a refused connection.

The text must be searched because an error that a node agent relays has no errno.
"""
_EXPIRED_VERIFY_CODES = (9, 10)
"""OpenSSL verify codes: the certificate is not yet valid, or has expired."""
_HOSTNAME_MISMATCH_VERIFY_CODES = (62, 64)
"""OpenSSL verify codes: the certificate is for another host name, or another IP address."""


class Calls:
    """Calls webhooks over pooled connections."""

    def __init__(
        self,
        cache_of: Callable[[Resource], WatchCache],
        nodes: Nodes,
        clock: Clock,
        rng: random.Random,
    ) -> None:
        self._cache_of = cache_of
        self._rng = rng
        self._connections = Connections(nodes, clock)

    async def call(
        self,
        client_config: Json,
        body: Json | bytes,
        timeout_s: float,
        identity: Identity | None,
    ) -> Json:
        """Post JSON to a webhook and return its JSON response. Raises ApiError."""
        location = _parse_location(client_config)
        payload = body if isinstance(body, bytes) else orjson.dumps(body)
        headers = [
            ("Accept", f"{JSON_TYPE}, */*"),
            ("Content-Type", JSON_TYPE),
            ("Content-Length", str(len(payload))),
        ]
        # The target is the URL's path, with the timeout as a query parameter.
        call = Call("POST", location.target(math.ceil(timeout_s)), headers, payload)
        response = await self._send(
            location, client_config, call, timeout_s, identity or Identity()
        )
        return responses.read(response.status, response.content_type, response.body)

    async def get(
        self, client_config: Json, target: str, accept: str, timeout_s: float, identity: Identity
    ) -> WebhookResponse:
        """GET a path and return the response, whatever its status. Raises Unavailable."""
        call = Call("GET", target, [("Accept", accept)])
        return await self._send(
            _parse_location(client_config), client_config, call, timeout_s, identity
        )

    async def close(self) -> None:
        await self._connections.close()

    async def _send(
        self,
        location: WebhookEndpoint,
        client_config: Json,
        call: Call,
        timeout_s: float,
        identity: Identity,
    ) -> WebhookResponse:
        """Send a request and return the response. Raises Unavailable with the reason."""
        headers = [
            ("Host", location.authority),
            ("User-Agent", USER_AGENT),
            *call.fields,
            *identity.headers,
        ]
        address = location.authority
        try:
            async with asyncio.timeout(timeout_s):
                connection_key = self._connection_key(
                    location, client_config.get("caBundle") or "", identity
                )
                address = f"{connection_key.upstream.host}:{connection_key.upstream.port}"
                return await self._connections.send(connection_key, replace(call, fields=headers))
        except (OSError, Disconnected, ApiError) as error:
            url = f"{location.scheme}://{location.authority}{call.target}"
            text = f'{call.method.title()} "{url}": {reason(error, address)}'
            raise Unavailable(text) from None

    def _connection_key(
        self, location: WebhookEndpoint, ca_bundle: str, identity: Identity
    ) -> ConnectionKey:
        """Resolve a webhook's backend and TLS settings. Raises ApiError, OSError."""
        upstream = Upstream(location.scheme, location.host, location.port)
        is_external = True
        if location.service:
            service = self._service(location)
            if external_name := trees.text_at(service, "spec.externalName"):
                upstream = Upstream(location.scheme, external_name, location.port)
            else:
                upstream = self._ready_endpoint(service, location)
                is_external = False
        tls = _tls_context(identity, ca_bundle) if location.scheme == HTTPS else None
        return ConnectionKey(upstream, is_external=is_external, server_name=location.host, tls=tls)

    def _service(self, location: WebhookEndpoint) -> Json:
        key = paths.key(SERVICES, location.namespace, location.service)
        service = self._cache_of(SERVICES).get(key)
        if service is None:
            raise Unavailable(f'service "{location.service}" not found')
        return service.tree()

    def _ready_endpoint(self, service: Json, location: WebhookEndpoint) -> Upstream:
        """Return a ready endpoint of a service. Raises Unavailable."""
        port_name = name_of_port(service, location.port)
        selection = Selection(location.namespace, by_labels=_service_selector(location.service))
        prefix = paths.collection(SLICES, location.namespace)
        slices = (entry.tree() for entry in self._cache_of(SLICES).select(prefix, selection))
        ready = ready_endpoints(slices, location.namespace, port_name, location.scheme)
        if not ready:
            raise Unavailable(f'no endpoints available for service "{location.service}"')
        return self._rng.choice(ready)


def _parse_location(client_config: Json) -> WebhookEndpoint:
    try:
        return endpoint_of(client_config)
    except ValueError as error:
        raise Unavailable(str(error)) from None


_tls_contexts: BoundedCache[tuple[Identity, str], PeerTls] = BoundedCache(CONTEXTS_BYTES_MAX)
"""The TLS contexts by identity and CA bundle.

Connections are pooled by context, so evicting a context causes new handshakes. That is why the
contexts do not share a cache with other values.
"""


def _tls_context(identity: Identity, ca_bundle: str) -> PeerTls:
    if (tls := _tls_contexts.get((identity, ca_bundle))) is not None:
        return tls
    try:
        tls = identity.tls(base64.b64decode(ca_bundle))
    except ssl.SSLError as error:
        raise Unavailable(str(error)) from None
    size = _CONTEXT_BYTES + _CONTEXT_BYTES_PER_CHAR * len(ca_bundle)
    return _tls_contexts.put((identity, ca_bundle), tls, size)


@memoized
def _service_selector(name: str) -> labels.Selector:
    return labels.parse(f"{well_known.SERVICE_NAME}={name}")


def reason(error: Exception, address: str) -> str:
    """Return Go's message for a failed connection to `host:port`."""
    match error:
        case ssl.SSLCertVerificationError():
            return f"tls: failed to verify certificate: x509: {_verify_message(error)}"
        case ssl.SSLError():
            if "WRONG_VERSION_NUMBER" in str(error):
                return "http: server gave HTTP response to HTTPS client"
            return f"remote error: tls: {error.reason or error}"
        case TimeoutError():
            return "context deadline exceeded"
        case socket.gaierror():
            return f"dial tcp: lookup {address.rpartition(':')[0]}: no such host"
        case ConnectionRefusedError():
            return f"dial tcp {address}: connect: connection refused"
        case OSError() if error.errno:
            return f"dial tcp {address}: connect: {os.strerror(error.errno).lower()}"
        case ApiError() | Disconnected():
            text = str(error).removeprefix(_UNREACHABLE_PREFIX)
            if any(phrase in text for phrase in _REFUSAL_PHRASES):
                return f"dial tcp {address}: connect: connection refused"
            return text or "EOF"
    return str(error)


def _verify_message(error: ssl.SSLCertVerificationError) -> str:
    if error.verify_code in _EXPIRED_VERIFY_CODES:
        return "certificate has expired or is not yet valid"
    if error.verify_code in _HOSTNAME_MISMATCH_VERIFY_CODES:
        _, _, quoted_name = error.verify_message.partition("not valid for ")
        name = quoted_name.strip("'.")
        return f"certificate is not valid for {name}"
    if error.verify_code == WRONG_USAGE:
        return "certificate specifies an incompatible key usage"
    return "certificate signed by unknown authority"
