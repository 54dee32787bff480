"""Builds and reads the parts of a batch that both its client and its server need."""

from collections.abc import Iterable

import grpc

from pybernetes.rpc.batches import v1_pb2 as pb
from pybernetes.transport.metadata import Pairs


def error_result(
    call_id: int, code: grpc.StatusCode, details: str, trailers: Pairs = ()
) -> pb.Result:
    """Return the result of a failed call."""
    code_number, _code_name = code.value
    return pb.Result(
        id=call_id, code=code_number, details=details, trailing_metadata=headers_of(trailers)
    )


def headers_of(metadata: Pairs) -> list[pb.Header]:
    """Return the messages that carry some metadata."""
    return [
        pb.Header(key=key, value=value.encode() if isinstance(value, str) else value)
        for key, value in metadata
    ]


def pairs_of(headers: Iterable[pb.Header]) -> list[tuple[str, str | bytes]]:
    """Return metadata as gRPC does: only a key that ends in `-bin` has bytes for its value."""
    return [(header.key, _value_of(header)) for header in headers]


def _value_of(header: pb.Header) -> str | bytes:
    return header.value if header.key.endswith("-bin") else header.value.decode("latin-1")
