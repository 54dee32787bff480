"""gRPC on our own HTTP/2: a server and a channel that stand in for grpc.aio's.

Generated code works on either. Wire format, statuses, metadata and errors are gRPC's; a contract
test runs each pairing of ours with grpc.aio's. A call needs far less CPU here, because this runs on
the event loop, without threads, and writes once per loop iteration.

    server = Server(failure=unexpected, limits=Limits(), receive_max=4 << 20, send_max=2**31 - 1)
    add_KVServicer_to_server(servicer, server)
    port = await server.listen("127.0.0.1:0", tls)   # ssl.SSLContext with ALPN h2, or None
    await server.start()
    ...
    await server.stop(grace_s)

    channel = Channel("h1:1,h2:2", tls=None, server_name=None, receive_max=4 << 20, limits=Limits())
    KVStub(channel)
    ...
    await channel.close()

`failure` maps a handler's exception to a gRPC status; `unexpected` logs it and returns UNKNOWN.
Protocols other than gRPC can use `ServerConnection`, which implements only HTTP/2.

Framing is libnghttp2's, through the package ngh2. grpcio supplies types and status codes. The
*engine* is ngh2's state of one connection, which does no I/O (`engine.py`). ADR 47 says where each
implementation is used. Of several servers, `connector.py` picks one, and fails over when it stops
responding.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

from .limits import Limits

if TYPE_CHECKING:
    from .channel import Channel
    from .server import Server, unexpected

__all__ = ["Channel", "Limits", "Server", "unexpected"]

_NEED_NGH2 = {"Channel": ".channel", "Server": ".server", "unexpected": ".server"}
"""The module of each name that is imported on first use: grpc.aio must work without ngh2."""


def load() -> None:
    """Import every module that needs ngh2, so that forked processes share them."""
    for module in (*_NEED_NGH2.values(), ".http.http2", ".http.authenticated"):
        import_module(module, __name__)


def __getattr__(name: str) -> Any:
    if name not in _NEED_NGH2:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(_NEED_NGH2[name], __name__), name)
