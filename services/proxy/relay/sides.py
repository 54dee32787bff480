"""The state that the parts of the TCP relay share."""

import socket
from collections.abc import Callable

from msgspec import Struct

from ..core.balancer import Balancer
from ..core.table import Backend, Route
from .packets import Address, Syn
from .pipes import Pipe

BalancerOf = Callable[[socket.socket | Syn], Balancer | None]
"""Returns the balancer for an accepted socket or a held SYN; None if it cannot be found."""


class Listener(Struct, eq=False):
    """A listening socket."""

    sock: socket.socket
    balancer_of: BalancerOf
    address: Address | None = None
    """The destination of its clients' packets; None if the `Wire` does not see them."""
    fixed_client_ip: str = ""
    """See `Place.fixed_client_ip`."""


class Doubt(Struct):
    """What `Silences` knows about a remote end that has not answered a probe."""

    segment_count: int
    """The segments that the socket had received before the first probe."""
    since_s: float
    probe_count: int = 1
    is_owed_data: bool = False
    """Whether data was relayed to it that it has not acknowledged."""
    is_silent: bool = False
    peer_received_bytes: int = 0
    """What the other end of the connection had sent when this one was found silent."""
    is_from_sibling: bool = False
    """Whether another connection to the same IP has fallen silent, and all were probed then."""


class Side(Struct, eq=False):
    """One of the two sockets of a relayed connection: the client's or the backend's."""

    sock: socket.socket
    fd: int
    is_on_wire: bool = False  # the `Wire` can probe its remote end
    peer: "Side | None" = None  # the other side; None before both exist, and once this is closed
    pending: memoryview | None = None  # data to be written to this socket
    pipe: Pipe | None = None  # holds that data instead, when it is moved with splice(2)
    piped_bytes: int = 0  # how much is in the pipe
    is_at_eof: bool = False  # EOF has been read
    has_received_fin: bool = False  # perhaps behind unread bytes
    is_shut_down: bool = False  # for writing
    is_bulk: bool = False  # it sends enough for splice(2) to pay off
    is_cut: bool = False  # a node fault cuts the connection; see `cuts`
    doubt: Doubt | None = None
    has_answered_probe: bool = False

    # Only on a backend's side.
    backend: Backend | None = None
    dial: "Dial | None" = None  # set until the side is paired with a client's

    # Only on a client's side.
    balancer: Balancer | None = None
    client_ip: str = ""


class Dial(Struct, eq=False):
    """The attempt to connect one client to a backend."""

    listener: Listener
    balancer: Balancer
    route: Route  # the balancer's at the start, which still lists a backend that leaves meanwhile
    client_ip: str
    client: Side | None = None  # None while the client's SYN is held
    syn: Syn | None = None
    backend_side: Side | None = None  # None once the dial has ended
    started_s: float = 0.0  # when the attempt began
    served_count: int = 0  # the balancer's count at that time
    is_connected: bool = False  # the backend has accepted
    connected_s: float = 0.0  # when it did, if the SYN was held
    has_early_events: bool = False  # it has sent something before the client was accepted
    is_reported: bool = False
    was_cut: bool = False  # a node fault has silenced the attempt
