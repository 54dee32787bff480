"""Connections to webhooks outside the cluster: direct, or through the proxy of HTTPS_PROXY."""

import base64
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack, asynccontextmanager
from urllib.parse import unquote

from pybernetes.component.http_proxy import DEFAULT_PORTS, ProxyError, proxy_for, refusal
from pybernetes.component.trust import client_context
from pybernetes.transport.pipes import Pipe

from ..direct import dialled
from ..resolving import Upstream
from ..tls_pipe import TlsPipe
from ..upstream import Exchange


@asynccontextmanager
async def external(upstream: Upstream) -> AsyncGenerator[Pipe, None]:
    """Connect to a host outside the cluster. Raises OSError, Disconnected, Unavailable."""
    host, port = upstream.host, upstream.port
    proxy = proxy_for(upstream.scheme, host, port)
    if proxy is None:
        async with dialled(host, port) as pipe:
            yield pipe
        return
    authority = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    fields = [("Host", authority)]
    if proxy.username is not None:
        login = f"{unquote(proxy.username)}:{unquote(proxy.password or '')}"
        fields.append(("Proxy-Authorization", f"Basic {base64.b64encode(login.encode()).decode()}"))
    proxy_host, proxy_port = proxy.hostname or "", proxy.port or DEFAULT_PORTS[proxy.scheme]
    async with AsyncExitStack() as stack:
        try:
            pipe = await stack.enter_async_context(dialled(proxy_host, proxy_port))
            if proxy.scheme == "https":
                pipe = TlsPipe(pipe, client_context(), proxy_host)
                await pipe.handshake()
        except OSError as error:
            raise ProxyError(f"proxyconnect {proxy_host}:{proxy_port}: {error}") from None
        exchange = Exchange(pipe, "CONNECT")
        await exchange.send_request(authority, fields)
        status = (await exchange.head()).status
        if not 200 <= status < 300:
            raise ProxyError(refusal(status))
        yield pipe
