"""Proxies `nodes/NAME/proxy` to the node agent's kubelet API.

It is used if the request names no port, or the agent's port.

Source: Kubernetes pkg/registry/core/node/strategy.go (ResourceLocation).
"""

import ssl
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack, asynccontextmanager

from pybernetes.machinery.errors import Unavailable
from pybernetes.transport.pipes import Pipe

from ..backends import tls_pipe
from ..backends.agents import Nodes
from ..backends.direct import connect_unchecked
from ..backends.resolving import Upstream
from .proxy import Proxying


class KubeletProxying(Proxying):
    """Proxies one authorized request, with the API server's own credentials."""

    def __init__(self, upstream: Upstream, nodes: Nodes, context: ssl.SSLContext) -> None:
        super().__init__(upstream, nodes)
        self._context = context

    @asynccontextmanager
    async def connect(self) -> AsyncGenerator[Pipe]:
        """Connect to the node with mutual TLS."""
        host = self._upstream.host
        port = self._upstream.port
        async with AsyncExitStack() as stack:
            try:
                pipe = await stack.enter_async_context(connect_unchecked(host, port))
            except OSError as error:
                raise Unavailable(f"error trying to reach service: {error}") from None
            yield await tls_pipe.wrap(pipe, self._context, host)
