import gzip

import grpc
import pytest
from hypothesis import given
from hypothesis import strategies as st

from pybernetes.transport.messages import MessageReader, pack_prefix
from pybernetes.transport.status import RpcStatus


def framed(message: bytes, flag: int = 0) -> bytes:
    return pack_prefix(flag, len(message)) + message


@pytest.mark.core
@given(st.lists(st.binary(max_size=40)), st.lists(st.integers(1, 30), min_size=1))
def test_framing_is_independent_of_read_boundaries(messages: list[bytes], cuts: list[int]) -> None:
    wire = b"".join(map(framed, messages))
    reader = MessageReader("SERVER", 100)
    received = []
    at = 0
    step = 0
    while at < len(wire):
        size = cuts[step % len(cuts)]
        received += reader.feed(wire[at : at + size])
        at = at + size
        step = step + 1
    assert received == messages
    assert reader.pending_bytes == 0


def test_partial_message_is_counted_as_pending() -> None:
    reader = MessageReader("SERVER", 100)
    assert list(reader.feed(framed(b"whole") + framed(b"part")[:-1])) == [b"whole"]
    assert reader.pending_bytes == 8
    assert list(reader.feed(b"t")) == [b"part"]


def test_oversized_message_is_rejected_by_its_prefix() -> None:
    with pytest.raises(RpcStatus) as raised:
        MessageReader("SERVER", 100).feed(pack_prefix(0, 101))
    assert raised.value.code is grpc.StatusCode.RESOURCE_EXHAUSTED
    assert raised.value.details == "SERVER: Received message larger than max (101 vs. 100)"


def test_gzip_is_inflated() -> None:
    reader = MessageReader("SERVER", 100, b"gzip")
    wire = framed(gzip.compress(b"x" * 50), 1) + framed(b"plain")
    assert list(reader.feed(wire)) == [b"x" * 50, b"plain"]


@pytest.mark.parametrize(
    ("wire", "encoding", "code"),
    [
        (
            framed(gzip.compress(b"x" * 101, mtime=0), 1),
            b"gzip",
            grpc.StatusCode.RESOURCE_EXHAUSTED,
        ),
        (framed(gzip.compress(b"x" * 10**6, mtime=0), 1)[:90], b"gzip", None),
        (framed(b"no gzip", 1), b"gzip", grpc.StatusCode.INTERNAL),
        (framed(gzip.compress(b"cut", mtime=0)[:-9], 1), b"gzip", grpc.StatusCode.INTERNAL),
        (framed(gzip.compress(b"x", mtime=0), 1), b"identity", grpc.StatusCode.INTERNAL),
        (framed(b"x", 2), b"identity", grpc.StatusCode.INTERNAL),
    ],
)
def test_malformed_message_raises_rpc_status(
    wire: bytes, encoding: bytes, code: grpc.StatusCode | None
) -> None:
    reader = MessageReader("SERVER", 100, encoding)
    if code is None:
        with pytest.raises(RpcStatus):
            reader.feed(wire)
        return
    with pytest.raises(RpcStatus) as raised:
        reader.feed(wire)
    assert raised.value.code is code
