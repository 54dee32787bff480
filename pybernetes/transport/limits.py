"""The limits of an HTTP/2 connection, each with its reason."""

from typing import Final

from pybernetes.primitives.dataclass import dataclass

from .anonymous import ANONYMOUS_IDLE_S

CONNECT_TIMEOUT_S: Final = 2.0
"""The connect timeout per target.

It includes TLS and the first SETTINGS, because a frozen process still accepts connections.
"""


@dataclass(frozen=True, slots=True)
class Limits:
    """Per-connection limits; the defaults suit a service on a semi-trusted network."""

    streams_max: int = 10_000
    """Streams open at once; a thousand watchers may share one connection."""
    stream_window_bytes: int = 256 << 10
    """The flow-control window of one stream."""
    connection_window_bytes: int = 64 << 20
    """The connection's flow-control window; it takes 256 unread streams to block the others."""
    header_bytes_max: int = 64 << 10
    """Size of one request's headers, counted as in RFC 9113."""
    headers_max: int = 2048
    """Fields in one header block."""
    queued_bytes_max: int = 512 << 20
    """Response bytes queued for a peer that is not reading; beyond this, the connection is
    closed.
    """
    unfinished_bytes_max: int = 256 << 20
    """Buffered bytes of incomplete messages, across all streams of one connection."""
    resets_burst: int = 2_000
    """How many stream resets the peer may send at once, before `resets_per_s` applies."""
    resets_per_s: int = 200
    """Rate limit on stream resets by the peer (Rapid Reset, CVE-2023-44487)."""
    control_burst: int = 1_000
    """How many PING and SETTINGS frames may come at once, before `control_per_s` applies."""
    control_per_s: int = 50
    """Rate limit on PING and SETTINGS frames; reset whenever we send a message."""
    connect_timeout_s: float = CONNECT_TIMEOUT_S
    handshake_timeout_s: float = 10.0
    """The handshake timeout, from connecting to the peer's first SETTINGS."""
    keepalive_s: float | None = 10.0
    """Idle time before a keepalive ping is sent; None disables pings."""
    keepalive_timeout_s: float = 5.0
    """Timeout for the ping's acknowledgement."""
    suspect_s: float | None = None
    """How long a client waits for that acknowledgement before it probes other servers.

    It is shorter than `keepalive_timeout_s`.
    """
    unacknowledged_s: float | None = None
    """How long data may stay unacknowledged, or unsent because the peer does not read.

    None means TCP's default of many minutes.
    """
    stall_timeout_s: float = 60.0
    """How long a peer may go without reading while there is data to write."""
    idle_timeout_s: float | None = None
    """A connection without streams for this long is drained; None means never."""
    anonymous_idle_s: float = ANONYMOUS_IDLE_S
    """The idle timeout of an unauthenticated connection."""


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
"""The limits for a client that can fail over.

An unresponsive server is dropped after 1.5 s (two keepalive periods plus `suspect_s`) if another
server responds.

No ping gets through a full send buffer, so `unacknowledged_s` detects a dead server in that case.
That timeout also disconnects a live server that reads nothing, so it must be longer than a busy
server's pauses.
"""

HEADER_OVERHEAD_BYTES: Final = 32
"""What HTTP/2 counts for a header besides its name and value (RFC 9113, section 6.5.2)."""

CERTIFICATE_CHECK_S = 1.0
"""Interval of checks for a renewed client certificate, while calls are made."""
