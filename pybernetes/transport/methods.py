"""A server's gRPC methods by path, with their message serializers."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

import grpc

from .status import OK


class Method:
    """One gRPC method: its handler, serializers and call counters."""

    __slots__ = (
        "_deserialize",
        "_serialize",
        "failed",
        "handler_function",
        "name",
        "started",
        "streams_requests",
        "streams_responses",
        "succeeded",
    )

    def __init__(self, name: str, handler: grpc.RpcMethodHandler[Any, Any]) -> None:
        self.name = name
        self.streams_requests = bool(handler.request_streaming)
        self.streams_responses = bool(handler.response_streaming)
        handler_function: Any = (
            handler.unary_unary
            or handler.unary_stream
            or handler.stream_unary
            or handler.stream_stream
        )
        self.handler_function: Callable[..., Any] = handler_function
        """The servicer's function that implements the method."""
        # These count calls, for metrics.
        self.started = 0
        self.succeeded = 0
        self.failed: dict[grpc.StatusCode, int] = {}
        self._deserialize = _unless_identity(handler.request_deserializer)
        self._serialize = _unless_identity(handler.response_serializer)

    def count_finished(self, code: grpc.StatusCode | None) -> None:
        """Count a finished call; None means OK."""
        if code is None or code is OK:
            self.succeeded += 1
        else:
            self.failed[code] = self.failed.get(code, 0) + 1

    def parse(self, raw: bytes) -> Any:
        """Deserialize a request; the deserializer's errors propagate."""
        return raw if self._deserialize is None else self._deserialize(raw)

    def format(self, message: Any) -> Any:
        """Serialize a response, to bytes or a sequence of chunks."""
        if message is None:
            return b""
        return message if self._serialize is None else self._serialize(message)


class Methods:
    """The registry of methods, by path. Generated code adds servicers to it as to a server."""

    def __init__(self) -> None:
        self._by_path: dict[bytes, Method] = {}
        self._generic_handlers: list[Any] = []

    def add_registered_method_handlers(
        self, service: str, handlers: Mapping[str, grpc.RpcMethodHandler[Any, Any]]
    ) -> None:
        """Add the methods of a service."""
        for name, handler in handlers.items():
            path = f"/{service}/{name}"
            self._by_path[path.encode()] = Method(path, handler)

    def add_generic_rpc_handlers(self, handlers: Iterable[Any]) -> None:
        """Add generic handlers, which are consulted for unregistered paths."""
        self._generic_handlers += handlers

    def __iter__(self) -> Iterator[Method]:
        """Iterate over the methods that were registered or found by a generic handler."""
        return iter(self._by_path.values())

    def find(self, path: bytes) -> Method | None:
        """Return the method for a path, or None if there is none."""
        method = self._by_path.get(path)
        if method is not None:
            return method
        name = path.decode("latin-1")
        for generic in self._generic_handlers:
            handler = generic.service(_Details(name))
            if handler is not None:
                return self._by_path.setdefault(path, Method(name, handler))
        return None


class _Details(grpc.HandlerCallDetails):
    """The call details passed to a generic handler."""

    def __init__(self, method: str) -> None:
        self.method = method
        self.invocation_metadata = ()


def _unless_identity(function: Any) -> Any:
    """Return a serializer or deserializer, or None if it is `bytes` and need not be called."""
    return None if function is bytes else function
