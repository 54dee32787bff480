"""The timeouts and connection limits of the gateway."""

from pybernetes.primitives.dataclass import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayLimits:
    """Limits that apply to every route."""

    connections_max: int = 20_000
    """The most connections from clients, and separately the most connections to backends.

    Each of the two limits is also capped at a quarter of the process's file descriptors.
    """
    handshake_s: float = 10.0
    head_s: float = 10.0
    """The header read timeout, from a request's first byte to the end of its headers."""
    idle_s: float = 75.0
    """The keep-alive timeout between a client's requests."""
    stall_s: float = 60.0
    """The longest pause of a client that is sending a body or reading a response."""
    linger_s: float = 5.0
    """How long a rejected request's body is still read, so that the client gets the response."""
    backend_idle_s: float = 60.0
    """How long a backend connection stays in the pool."""
    sweep_s: float = 1.0
    """How often timeouts are checked. One timer serves all connections."""
