"""A virtual-time event loop on one simulated host: servers and clients need no sockets."""

import asyncio
import random
from collections.abc import Callable
from typing import Any

from .processes import Process
from .tcp import Listener, SimTransport, Tcp, TcpLoop

HOST = "127.0.0.1"
FIRST_PORT = 50_000


class OneHostLoop(TcpLoop):
    """An event loop on which all code runs as one simulated process."""

    def __init__(self) -> None:
        super().__init__()
        self.tcp = Tcp(random.Random(0), self)
        self._process = Process(self, HOST)
        self._next_port = FIRST_PORT

    async def create_server(  # type: ignore[override]
        self,
        factory: Callable[[], asyncio.BaseProtocol],
        host: str,
        port: int,
        *,
        ssl: None = None,
        start_serving: bool = True,
        **options: object,
    ) -> Server:
        """Bind a simulated port; socket options are ignored."""
        assert ssl is None, "TLS is not simulated"
        if port == 0:
            port = self._next_port
            self._next_port += 1
        server = Server(lambda: self.tcp.listen(factory, host, port, self._process), (host, port))
        if start_serving:
            await server.start_serving()
        return server

    async def create_connection(  # type: ignore[override]
        self,
        factory: Callable[[], asyncio.BaseProtocol],
        host: str,
        port: int,
        *,
        ssl: None = None,
        **options: object,
    ) -> tuple[SimTransport, asyncio.BaseProtocol]:
        assert ssl is None, "TLS is not simulated"
        return await self.tcp.connect(factory, host, port, self._process)


class Server:
    """The result of `create_server`: the subset of asyncio.Server that is used."""

    def __init__(self, listen: Callable[[], Listener], address: tuple[str, int]) -> None:
        self._listen = listen
        self._address = address
        self._listener: Listener | None = None

    @property
    def sockets(self) -> tuple[Server]:
        """The server itself, acting as its only socket for `getsockname`."""
        return (self,)

    def getsockname(self) -> tuple[str, int]:
        """Return the listen address."""
        return self._address

    async def start_serving(self) -> None:
        """Start accepting connections."""
        if self._listener is None:
            self._listener = self._listen()

    def close(self) -> None:
        """Stop accepting connections."""
        if self._listener is not None:
            self._listener.close()

    async def wait_closed(self) -> None:
        """Return immediately, because closing is synchronous."""

    async def __aenter__(self) -> Server:
        return self

    async def __aexit__(self, *_: Any) -> None:
        self.close()
