"""The stream channels of exec and attach, as each WebSocket subprotocol frames them. Pure.

Binary protocols put the channel number in a message's first byte; the `base64` ones send it as a
digit and the payload in base64. From v4 on the outcome is a Status in JSON; older versions send
plain text, and only on failure. In v5 channel 255 closes one of the client's channels. Source:
Kubernetes staging/src/k8s.io/apimachinery/pkg/util/remotecommand/constants.go and
staging/src/k8s.io/apiserver/pkg/util/wsstream.
"""

import base64
import binascii
from collections.abc import Sequence

import orjson

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

STDIN = 0
STDOUT = 1
STDERR = 2
OUTCOME = 3
RESIZE = 4
CLOSE = 255

V5 = "v5.channel.k8s.io"
V4 = "v4.channel.k8s.io"
V4_BASE64 = "v4.base64.channel.k8s.io"
V1 = "channel.k8s.io"
V1_BASE64 = "base64.channel.k8s.io"

WEBSOCKET_PROTOCOLS = (V5, V4, V4_BASE64, V1, V1_BASE64)
"""Supported subprotocols in order of preference. The default is V1."""

BEARER = "base64url.bearer.authorization.k8s.io."
"""Prefix of the pseudo-subprotocol that carries a bearer token: browsers cannot set headers."""

SIZE_MAX = 1 << 16
"""Exclusive upper bound on a terminal's rows and columns."""

PAYLOAD_BYTES_MAX = 32 << 10
"""The maximum payload size, as in the kubelet.

httpx-ws, which kr8s and lightkube use, rejects messages above 64 KiB.
"""

MESSAGE_BYTES_MAX = 32 << 20
"""The limit of a client's message, channel number included, as in Kubernetes.

The official Python and JavaScript clients send each write as one message, even a whole archive.
"""


@dataclass(frozen=True, slots=True)
class Framing:
    """The channel framing and exit status format of one subprotocol."""

    is_base64: bool = False
    has_status: bool = True
    """Whether the exit status is sent as a JSON Status."""
    can_close: bool = False

    def encode(self, channel: int, data: bytes) -> bytes | str:
        """Return the message that carries data on a channel; text for the base64 protocols."""
        if self.is_base64:
            return f"{channel}{base64.b64encode(data).decode()}"
        return bytes((channel,)) + data

    def messages(self, channel: int, data: bytes) -> list[bytes | str]:
        """Return messages that carry data on a channel, each small enough for every client."""
        return [self.encode(channel, chunk) for chunk in pieces(data)]

    def decode(self, message: bytes) -> tuple[int, bytes] | None:
        """Return the channel and data of a client's message; None if empty or invalid."""
        if not message:
            return None
        if not self.is_base64:
            if message[0] == CLOSE and not self.can_close:
                return None
            return message[0], message[1:]
        channel_digit = message[:1]
        if not channel_digit.isdigit():
            return None
        try:
            return int(channel_digit), base64.b64decode(message[1:], validate=True)
        except binascii.Error:
            return None

    def outcome(self, status: Json) -> bytes:
        """Encode a Status for the outcome channel; empty if there is nothing to send."""
        return outcome_bytes(status, has_status=self.has_status)


def pieces(data: bytes) -> list[bytes]:
    """Split output into the payloads of WebSocket messages; empty output is one empty payload."""
    starts = range(0, len(data) or 1, PAYLOAD_BYTES_MAX)
    return [data[start : start + PAYLOAD_BYTES_MAX] for start in starts]


def framing(protocol: str) -> Framing:
    """Return the framing of a WebSocket subprotocol."""
    return Framing(
        is_base64="base64" in protocol,
        has_status=protocol in (V5, V4, V4_BASE64),
        can_close=protocol == V5,
    )


def outcome_bytes(status: Json, *, has_status: bool) -> bytes:
    """Encode an outcome as a Status or, for older protocols, as the failure message."""
    if has_status:
        return orjson.dumps(status)
    return b"" if status["status"] == "Success" else str(status["message"]).encode()


def exit_status(command: Sequence[str], code: int, error: str) -> Json:
    """Return the Status of a command that exited, or failed to start with `error`."""
    if error:
        return {
            "metadata": {},
            "status": "Failure",
            "message": f"Internal error occurred: {error}",
            "reason": "InternalError",
            "details": {"causes": [{"message": error}]},
            "code": 500,
        }
    if code == 0:
        return {"metadata": {}, "status": "Success"}
    detail = f"[{' '.join(command)}], exit code {code}"
    return {
        "metadata": {},
        "status": "Failure",
        "message": f"command terminated with non-zero exit code: error executing command {detail}",
        "reason": "NonZeroExitCode",
        "details": {"causes": [{"reason": "ExitCode", "message": str(code)}]},
    }


def terminal_size(data: bytes) -> tuple[int, int] | None:
    """Parse width and height from {"Width": …, "Height": …}; None if invalid.

    Case is ignored, as in Go: the JavaScript client sends `width`. One read of a SPDY stream may
    return several sizes, of which the last one counts.
    """
    last_start = data.rfind(b"{")
    try:
        size = orjson.loads(data[last_start:].lower())
        width = int(size["width"])
        height = int(size["height"])
    except ValueError, KeyError, TypeError:
        return None
    return (width, height) if 0 < width < SIZE_MAX and 0 < height < SIZE_MAX else None
