"""Framing of the exec and attach channel protocols."""

import orjson
import pytest
from hypothesis import given
from hypothesis import strategies as st

from pybernetes.formats import channels


@pytest.mark.core
@given(st.sampled_from(channels.WEBSOCKET_PROTOCOLS), st.integers(0, 9), st.binary())
def test_framing_round_trips(protocol: str, channel: int, data: bytes) -> None:
    framing = channels.framing(protocol)
    message = framing.encode(channel, data)
    assert isinstance(message, str) is framing.is_base64
    sent = message.encode() if isinstance(message, str) else message
    assert framing.decode(sent) == (channel, data)


@given(st.sampled_from(channels.WEBSOCKET_PROTOCOLS), st.binary())
def test_decoding_arbitrary_bytes_never_raises(protocol: str, message: bytes) -> None:
    decoded = channels.framing(protocol).decode(message)
    assert decoded is None or 0 <= decoded[0] <= 255


def test_only_v5_closes_channels() -> None:
    assert channels.framing(channels.V5).decode(b"\xff\0") == (channels.CLOSE, b"\0")
    assert channels.framing(channels.V4).decode(b"\xff\0") is None


def test_nonzero_exit_code_is_reported_as_a_status_cause() -> None:
    status = channels.exit_status(["sh", "-c", "exit 3"], 3, "")
    assert status["reason"] == "NonZeroExitCode"
    assert status["details"] == {"causes": [{"reason": "ExitCode", "message": "3"}]}
    assert orjson.loads(channels.framing(channels.V4).outcome(status)) == status
    assert channels.framing(channels.V1).outcome(status) == status["message"].encode()


def test_success_is_a_status_or_empty_in_old_protocols() -> None:
    status = channels.exit_status(["true"], 0, "")
    assert status["status"] == "Success"
    assert channels.framing(channels.V5).outcome(status) == orjson.dumps(status)
    assert channels.framing("").outcome(status) == b""


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (b'{"Width":80,"Height":24}', (80, 24)),
        (b'{"Width":0,"Height":24}', None),
        (b'{"height":24,"width":80}', (80, 24)),
        (b'{"Width":1,"Height":1}\n{"Width":80,"Height":24}\n', (80, 24)),
        (b'{"Width":80}', None),
        (b'{"Width":70000,"Height":24}', None),
        (b'{"Width":null,"Height":24}', None),
        (b"[1,2]", None),
        (b"", None),
    ],
)
def test_terminal_size_is_parsed_or_none_if_invalid(
    data: bytes, expected: tuple[int, int] | None
) -> None:
    assert channels.terminal_size(data) == expected
