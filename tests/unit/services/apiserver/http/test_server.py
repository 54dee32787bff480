"""Streamed responses."""

import pytest

from pybernetes.formats.http1 import HttpError
from pybernetes.machinery.errors import Internal
from pybernetes.services.apiserver.http.server import _send_stream
from pybernetes.services.apiserver.wire.messages import Stream


class FakeReply:
    def __init__(self):
        self.sent = []

    def start(self, status, headers):
        self.sent.append(status)

    async def write(self, data):
        self.sent.append(data)

    def end(self):
        self.sent.append("end")


async def test_a_stream_whose_source_fails_is_aborted_as_an_expected_error():
    async def chunks():
        yield b"line"
        raise Internal("the node agent has stopped")

    reply = FakeReply()
    with pytest.raises(HttpError) as raised:
        await _send_stream(reply, Stream(chunks()), ())
    assert (reply.sent, raised.value.reason) == ([200, b"line"], "the node agent has stopped")
