"""The stream channels of exec and attach, as each WebSocket subprotocol frames them. Pure.

Binary protocols put the channel's number in a message's first byte; the `base64` ones put it there
as a digit, and the rest in base64. From v4 on the outcome is a Status in JSON, before it is a text
that comes only if something failed. In v5 channel 255 closes one of the client's channels.
Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/util/remotecommand/constants.go and
staging/src/k8s.io/apiserver/pkg/util/wsstream.
"""

import base64
import binascii
from collections.abc import Sequence

import orjson

from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Json

STDIN, STDOUT, STDERR, OUTCOME, RESIZE, CLOSE = 0, 1, 2, 3, 4, 255

V5, V4, V4_BASE64 = "v5.channel.k8s.io", "v4.channel.k8s.io", "v4.base64.channel.k8s.io"
V1, V1_BASE64 = "channel.k8s.io", "base64.channel.k8s.io"

WEBSOCKET_PROTOCOLS = (V5, V4, V4_BASE64, V1, V1_BASE64)
"""What is spoken over websockets, best first. Without any, it is V1."""

BEARER = "base64url.bearer.authorization.k8s.io."
"""A browser cannot set headers: its token is the name of a subprotocol that nobody speaks."""

SIZE_MAX = 1 << 16
"""No terminal has as many rows or columns."""

PAYLOAD_BYTES_MAX = 32 << 10
"""As the kubelet. httpx-ws, which kr8s and lightkube use, refuses messages above 64 KiB."""


@dataclass(frozen=True, slots=True)
class Framing:
    """How one subprotocol writes channels and outcomes."""

    is_base64: bool = False
    has_status: bool = True
    """The outcome is a Status in JSON."""
    can_close: bool = False

    def encode(self, channel: int, data: bytes) -> bytes | str:
        """Return the message that carries data on a channel; text for the base64 protocols."""
        if self.is_base64:
            return f"{channel}{base64.b64encode(data).decode()}"
        return bytes((channel,)) + data

    def messages(self, channel: int, data: bytes) -> list[bytes | str]:
        """Return messages that carry data on a channel, each small enough for every client."""
        return [self.encode(channel, piece) for piece in pieces(data)]

    def decode(self, message: bytes) -> tuple[int, bytes] | None:
        """Return channel and data of a client's message; None if it says nothing."""
        if not message:
            return None
        if not self.is_base64:
            if message[0] == CLOSE and not self.can_close:
                return None
            return message[0], message[1:]
        if not 0x30 <= message[0] <= 0x39:
            return None
        try:
            return message[0] - 0x30, base64.b64decode(message[1:], validate=True)
        except binascii.Error:
            return None

    def outcome(self, status: Json) -> bytes:
        """Return what the outcome's channel carries; nothing if there is nothing to say."""
        return outcome_bytes(status, has_status=self.has_status)


def pieces(data: bytes) -> list[bytes]:
    """Split output into the payloads of WebSocket messages; empty output is one empty payload."""
    starts = range(0, len(data) or 1, PAYLOAD_BYTES_MAX)
    return [data[start : start + PAYLOAD_BYTES_MAX] for start in starts]


def framing(protocol: str) -> Framing:
    """Return how a subprotocol of websockets works."""
    return Framing(
        is_base64="base64" in protocol,
        has_status=protocol in (V5, V4, V4_BASE64),
        can_close=protocol == V5,
    )


def outcome_bytes(status: Json, *, has_status: bool) -> bytes:
    """Return an outcome as written: a Status, or (elder protocols) the message of a failure."""
    if has_status:
        return orjson.dumps(status)
    return b"" if status["status"] == "Success" else str(status["message"]).encode()


def ended(command: Sequence[str], code: int, error: str) -> Json:
    """Return the Status of a command that has ended, or could not begin for an `error`."""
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
    said = f"[{' '.join(command)}], exit code {code}"
    return {
        "metadata": {},
        "status": "Failure",
        "message": f"command terminated with non-zero exit code: error executing command {said}",
        "reason": "NonZeroExitCode",
        "details": {"causes": [{"reason": "ExitCode", "message": str(code)}]},
    }


def terminal_size(data: bytes) -> tuple[int, int] | None:
    """Return width and height from {"Width": …, "Height": …}; None for what is no size."""
    try:
        size = orjson.loads(data)
        width, height = int(size["Width"]), int(size["Height"])
    except (ValueError, KeyError, TypeError):
        return None
    return (width, height) if 0 < width < SIZE_MAX and 0 < height < SIZE_MAX else None
