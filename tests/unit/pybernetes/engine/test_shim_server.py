"""The fork server's request framing."""

import marshal
import socket

import pytest

from pybernetes.engine.shim.server import LENGTH, read_request

CONTENT = marshal.dumps({"verb": "pause"})
REQUEST = LENGTH.pack(len(CONTENT)) + CONTENT


def read(data: bytes) -> object:
    agent, shim = socket.socketpair()
    with shim:
        with agent:
            agent.sendall(data)
        return read_request(shim)


def test_a_complete_request_is_parsed() -> None:
    assert read(REQUEST) == ({"verb": "pause"}, [])


@pytest.mark.parametrize("size", [0, 2, LENGTH.size, len(REQUEST) - 1])
def test_a_truncated_request_is_an_error(size: int) -> None:
    with pytest.raises(EOFError):
        read(REQUEST[:size])
