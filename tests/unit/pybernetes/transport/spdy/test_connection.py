"""SPDY/3.1 without sockets: client and server exchanges, and protocol violations."""

import hashlib
import struct
import zlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pybernetes.transport.spdy import frames
from pybernetes.transport.spdy.connection import (
    Connection,
    DataReceived,
    GoAwayReceived,
    Replied,
    StreamOpened,
    StreamReset,
)
from pybernetes.transport.spdy.dictionary import DICTIONARY
from pybernetes.transport.spdy.frames import SpdyError

HEADERS = {"streamtype": "data", "port": "80", "requestid": "0"}


def connection_pair() -> tuple[Connection, Connection]:
    return Connection(is_server=False), Connection(is_server=True)


def open_stream() -> tuple[Connection, Connection, int]:
    client, server = connection_pair()
    stream = client.open(HEADERS)
    assert server.receive(client.take()) == [StreamOpened(stream, HEADERS, ends=False)]
    return client, server, stream


def test_zlib_dictionary_matches_the_specification() -> None:
    expected = "51d27341373f923f3cd88e1eb7162aeaa3723d7585ff2399201dc06498407f02"
    assert hashlib.sha256(DICTIONARY).hexdigest() == expected


def test_stream_lifecycle_from_open_to_close() -> None:
    client, server, stream = open_stream()
    server.reply(stream, {"a": "b"})
    server.send(stream, b"hello", ends=True)
    assert client.receive(server.take()) == [
        Replied(stream, {"a": "b"}),
        DataReceived(stream, b"hello", ends=True),
    ]
    assert server.is_open(stream)
    client.send(stream, b"", ends=True)
    assert server.receive(client.take()) == [DataReceived(stream, b"", ends=True)]
    assert (client.streams_open, server.streams_open) == (0, 0)


def test_send_after_fin_is_ignored() -> None:
    _, server, stream = open_stream()
    server.send(stream, b"x", ends=True)
    server.take()
    server.send(stream, b"more")
    assert server.take() == b""


def test_reset_closes_both_directions() -> None:
    client, server, stream = open_stream()
    client.reset(stream)
    assert server.receive(client.take()) == [StreamReset(stream, frames.CANCEL)]
    assert server.streams_open == 0
    server.send(stream, b"late")
    assert server.take() == b""


def test_data_for_a_stream_that_was_just_reset_is_dropped() -> None:
    client, server, stream = open_stream()
    client.send(stream, b"on its way")
    late = client.take()
    server.reset(stream)
    assert server.receive(late) == []


def test_ping_is_echoed_exactly_once() -> None:
    client, server = connection_pair()
    client.ping(1)
    assert server.receive(client.take()) == []
    reply = server.take()
    assert client.receive(reply) == []
    assert client.take() == b""


def test_more_streams_than_allowed_are_refused() -> None:
    client = Connection(is_server=False)
    server = Connection(is_server=True, streams_max=1)
    client.open(HEADERS)
    second = client.open(HEADERS)
    assert len(server.receive(client.take())) == 1
    assert client.receive(server.take()) == [StreamReset(second, frames.REFUSED_STREAM)]


def test_new_streams_are_refused_after_goaway() -> None:
    client, server = connection_pair()
    server.go_away()
    assert client.receive(server.take()) == [GoAwayReceived(0)]
    stream = client.open(HEADERS)
    assert server.receive(client.take()) == []
    assert client.receive(server.take()) == [StreamReset(stream, frames.REFUSED_STREAM)]


def test_settings_window_updates_and_unknown_frames_are_ignored() -> None:
    server = Connection(is_server=True)
    settings = struct.pack(">III", 1, 7, 65536)
    sent = frames.format_control(frames.SETTINGS, settings)
    sent += frames.format_control(frames.WINDOW_UPDATE, frames.pack_uint32_pair(1, 100))
    sent += frames.format_control(77, b"whatever")
    assert server.receive(sent) == []
    assert server.take() == b""


def syn(stream: int, block: bytes) -> bytes:
    return frames.format_control(
        frames.SYN_STREAM, frames.pack_uint32_pair(stream, 0) + b"\0\0" + block
    )


def bomb() -> bytes:
    packer = zlib.compressobj(zdict=DICTIONARY)
    return packer.compress(b"\0" * (1 << 20)) + packer.flush(zlib.Z_SYNC_FLUSH)


@pytest.mark.parametrize(
    "sent",
    [
        struct.pack(">II", 1 << 31 | 2 << 16 | 1, 0),
        struct.pack(">II", 1 << 31 | 3 << 16 | 1, frames.CONTROL_BYTES_MAX + 1),
        frames.format_data(1, b"never opened"),
        frames.format_data(0, b"no stream"),
        syn(2, frames.HeaderWriter().write({})),
        syn(1, b"not zlib"),
        syn(1, bomb()),
        frames.format_control(frames.SYN_STREAM, b"short"),
        frames.format_control(frames.RST_STREAM, b"short"),
        frames.format_control(frames.PING, b""),
        frames.format_control(frames.SETTINGS, struct.pack(">I", 5)),
    ],
)
def test_protocol_violation_raises_spdy_error(sent: bytes) -> None:
    with pytest.raises(SpdyError):
        Connection(is_server=True).receive(sent)


def test_stream_ids_must_increase() -> None:
    writer = frames.HeaderWriter()
    server = Connection(is_server=True)
    server.receive(syn(3, writer.write({})))
    with pytest.raises(SpdyError, match="stream 1 cannot be opened"):
        server.receive(syn(1, writer.write({})))


texts = st.text(st.characters(min_codepoint=0x20, max_codepoint=0x7E), min_size=1, max_size=20)


@pytest.mark.core
@given(
    st.dictionaries(texts.map(str.lower), texts, max_size=8),
    st.lists(st.binary(max_size=200), max_size=8),
    st.data(),
)
def test_data_arrives_intact_across_any_read_boundaries(
    headers: dict[str, str], pieces: list[bytes], data: st.DataObject
) -> None:
    client, server = connection_pair()
    stream = client.open(headers)
    for chunk in pieces:
        client.send(stream, chunk)
    client.send(stream, b"", ends=True)
    sent = client.take()
    events = []
    while sent:
        size = data.draw(st.integers(1, len(sent)))
        events += server.receive(sent[:size])
        sent = sent[size:]
    first, *rest = events
    assert first == StreamOpened(stream, headers, ends=False)
    assert all(isinstance(each, DataReceived) for each in rest)
    assert b"".join(each.data for each in rest) == b"".join(pieces)
    assert [each.ends for each in rest].index(True) == len(rest) - 1


@pytest.mark.core
@given(st.lists(st.binary(max_size=64), max_size=5))
def test_random_input_raises_only_spdy_error(noise: list[bytes]) -> None:
    server = Connection(is_server=True)
    try:
        for chunk in noise:
            server.receive(chunk)
            server.receive(frames.format_control(len(chunk) % 10, chunk))
    except SpdyError:
        return
