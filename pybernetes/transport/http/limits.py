"""The size limits and timeouts that our HTTP server imposes on its clients."""

from pybernetes.primitives.dataclass import dataclass

from ..anonymous import ANONYMOUS_IDLE_S, ANONYMOUS_MAX


@dataclass(frozen=True, slots=True)
class HttpLimits:
    """Per-connection limits; the defaults suit an API server exposed to untrusted clients."""

    target_bytes_max: int = 64 << 10
    """The maximum request target size; `kubectl exec` puts the whole command into the query."""
    head_bytes_max: int = 128 << 10
    """The maximum combined size of the request line and headers."""
    headers_max: int = 128
    body_bytes_max: int = 3 << 20
    """The maximum body size, as in Kubernetes; a handler may pass its own limit."""
    unread_bytes_max: int = 64 << 10
    """Body bytes buffered before the handler reads them; beyond this, reading pauses."""
    pipelined: int = 16
    """Requests queued on one connection; beyond this, reading pauses."""
    pipelined_max: int = 256
    """The hard limit on queued requests; beyond it, the connection closes after them."""
    connections_max: int = 20_000
    """Open connections across all clients; further ones are closed immediately."""
    handshake_s: float = 10.0
    """The TLS handshake timeout, counted from accept."""
    head_s: float = 10.0
    """The header timeout, from a request's first byte to the end of its headers."""
    body_s: float = 60.0
    """The body timeout, counted from when the handler starts reading the body."""
    idle_s: float = 120.0
    """The idle timeout between requests."""
    stall_s: float = 120.0
    """How long a peer may go without reading a pending response."""
    pause_s: float = 4 * 3600.0
    """Replaces `stall_s` for logs and upgraded connections; the kubelet's idle timeout."""
    linger_s: float = 5.0
    """How long a rejected request is still read, so that the peer can read the error response."""
    anonymous_max: int = ANONYMOUS_MAX
    """Maximum unauthenticated connections; a further one closes the oldest."""
    anonymous_idle_s: float = ANONYMOUS_IDLE_S
    """The idle timeout of an unauthenticated connection."""

    @property
    def sweep_s(self) -> float:
        """The interval of timeout checks; one second is precise enough for the defaults."""
        shortest = min(self.head_s, self.body_s, self.idle_s, self.stall_s, self.linger_s)
        return min(1.0, shortest / 4, self.anonymous_idle_s / 4)
