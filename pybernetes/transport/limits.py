"""The limits of an HTTP/2 connection, each with its reason."""

from typing import Final

from pybernetes.machinery.dataclass import dataclass

from .anonymous import ANONYMOUS_IDLE_S


@dataclass(frozen=True, slots=True)
class Limits:
    """Bounds of one connection; the defaults suit a service that trusts its network a little."""

    streams_max: int = 10_000
    """Streams open at once; a thousand watchers may share one connection."""
    stream_window_bytes: int = 256 << 10
    """What a peer may send on one stream before its handler has consumed any of it."""
    connection_window_bytes: int = 64 << 20
    """The same for all streams: 256 that are not read leave the others running."""
    header_bytes_max: int = 64 << 10
    """All headers of one request, counted as RFC 9113 does."""
    headers_max: int = 256
    """Fields in one header block."""
    queued_bytes_max: int = 512 << 20
    """Answers that wait for a peer which does not take them; beyond, the connection ends."""
    unfinished_bytes_max: int = 256 << 20
    """Pieces of messages that are not complete, of all streams of one connection."""
    resets_burst: int = 2_000
    resets_per_s: int = 200
    """Streams a peer may open and reset again (CVE-2023-44487)."""
    control_burst: int = 1_000
    control_per_s: int = 50
    """PING and SETTINGS frames without an answer of ours in between."""
    handshake_timeout_s: float = 10.0
    """From the connection to the peer's first SETTINGS."""
    keepalive_s: float | None = 10.0
    """Silence after which we ask whether the peer is still there; None: never."""
    keepalive_timeout_s: float = 5.0
    """How long it may take to answer that."""
    suspect_s: float | None = None
    """Before that timeout starts: how long until a client looks for a server that does answer."""
    unacknowledged_s: float | None = None
    """How long data may stay unacknowledged, or unsent because the peer does not read; None: TCP's
    own limit, many minutes."""
    stall_timeout_s: float = 60.0
    """How long a peer may read nothing while we have something to write."""
    idle_timeout_s: float | None = None
    """A connection without a stream for so long is drained; None: it may stay."""
    anonymous_idle_s: float = ANONYMOUS_IDLE_S
    """The same while its client has not authenticated."""


CONNECT_TIMEOUT_S: Final = 2.0
"""For one target, TLS and its first SETTINGS included: a frozen process still takes connections."""

CLIENT_LIMITS: Final = Limits(
    handshake_timeout_s=CONNECT_TIMEOUT_S, keepalive_s=5.0, keepalive_timeout_s=3.0
)

FAILOVER_LIMITS: Final = Limits(
    handshake_timeout_s=CONNECT_TIMEOUT_S,
    keepalive_s=0.125,
    suspect_s=1.25,
    keepalive_timeout_s=6.0,
    unacknowledged_s=5.0,
)
"""For a client that has other servers to go to. A silent server is left after 1.5 s, if another
responds. `unacknowledged_s` covers a full send buffer, behind which no ping is sent; it also ends
the connection to a live server that reads nothing, so it must outlast a busy server's pauses."""
