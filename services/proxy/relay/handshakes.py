"""Holds a client's SYN until a backend has answered, so that `connect()` has the backend's outcome.

The kernel would complete the handshake as soon as the SYN reaches a listener. So:

1. The listener's socket filter drops the SYN, and the `Wire` receives a copy. Firewalls and
   NetworkPolicies have checked the packet by then.
2. The engine dials a backend. The client's retransmissions find that dial, and start no other.
3. If the backend accepts, the SYN is *released*: sent again, with a mark that passes the filter.
   The kernel completes the handshake, and the accepted socket is paired with the backend's.
   Otherwise the client gets what the backend has answered: a reset, an ICMP error, or nothing.

A client that is accepted without a held SYN, as in a handover, sees a failed dial as a reset.
"""

import errno
from collections import Counter
from collections.abc import Iterable
from typing import Final

from . import packets, syn_filters
from .dialer import NO_BACKEND, Dialer
from .packets import Address, Syn
from .sides import Dial, Listener
from .sockets import Network

HELD_MAX: Final = 4_096
"""The most SYNs that are held. One more drops the oldest, whose client will resend it."""
SYNS_PER_TURN: Final = 64

_ICMP_CODES: Final = {
    errno.ENETUNREACH: packets.NETWORK_UNREACHABLE,
    errno.EHOSTUNREACH: packets.HOST_UNREACHABLE,
}


class Handshakes:
    """The held SYNs, and the listeners that hold them."""

    def __init__(self, network: Network, dialer: Dialer) -> None:
        wire = network.wire
        assert wire is not None
        self.are_listeners_shared = False
        """Whether another proxy accepts from them too; see `share_listeners`."""
        self.fd = wire.fileno()
        """The descriptor that is readable when `read_syns` has work."""
        self._network = network
        self._wire = wire
        self._dialer = dialer
        self._listeners: dict[Address, Listener] = {}
        self._listener_counts: Counter[int] = Counter()  # by port
        self._dials: dict[tuple[Listener, Address], Dial] = {}  # by client, the oldest first

    def add(self, listener: Listener) -> None:
        """Handle the SYNs of a listener, which must drop them already, unless it is shared."""
        assert listener.address is not None
        _, port = listener.address
        self._listeners[listener.address] = listener
        self._listener_counts[port] += 1
        if self._listener_counts[port] == 1:
            self._update_copies(is_for_one_port=True)

    def remove(self, listener: Listener) -> None:
        """Forget a listener that is about to close."""
        assert listener.address is not None
        self.read_syns()  # their clients would otherwise hear nothing until they resend them
        for syn in self._cancel_dials([listener]):
            self._wire.send(packets.refusal(syn), syn.client[0])
        _, port = listener.address
        del self._listeners[listener.address]
        self._listener_counts[port] -= 1
        if not self._listener_counts[port]:
            del self._listener_counts[port]
            self._update_copies(is_for_one_port=True)

    def share_listeners(self, are_shared: bool) -> None:
        """Stop holding SYNs while another proxy accepts from the same listeners, or resume.

        The other proxy might accept the connection for which this one has dialed.
        """
        self.are_listeners_shared = are_shared
        if are_shared:
            for listener in self._listeners.values():
                syn_filters.accept_all_syns(listener.sock)
            self._update_copies()
            self.read_syns()
            for syn in self._cancel_dials(self._listeners.values()):
                self._wire.release(syn)
        else:
            self._update_copies()
            for listener in self._listeners.values():
                syn_filters.drop_new_syns(listener.sock)

    # -- one connection

    def read_syns(self) -> None:
        """Start a dial for each new SYN."""
        for syn in self._wire.syns(SYNS_PER_TURN):
            listener = self._listeners.get(syn.server)
            if listener is None:  # another program's, on the same port
                continue
            dial = self._dials.get((listener, syn.client))
            if dial is None:
                self._hold(listener, syn)
                continue
            dial.syn = syn
            if dial.is_connected:  # the first release, or its answer, was lost
                self._wire.release(syn)

    def take(self, listener: Listener, client: Address) -> Dial | None:
        """Return the dial of an accepted client, or None if its SYN was not held."""
        return self._dials.pop((listener, client), None) if self._dials else None

    def holds(self, listener: Listener) -> bool:
        """Return whether a listener's SYNs are held now."""
        return listener.address is not None and not self.are_listeners_shared

    def on_connected(self, dial: Dial) -> None:
        """Let the client in, now that a backend has accepted."""
        if dial.client is None:
            assert dial.syn is not None
            self._wire.release(dial.syn)

    def on_failed(self, dial: Dial, error_number: int) -> None:
        """Answer a held SYN as its backend has."""
        if dial.client is not None:
            return
        syn = dial.syn
        assert syn is not None
        del self._dials[dial.listener, syn.client]
        # kube-proxy refuses a client only if the Service has no endpoint at all.
        is_dropped = error_number == NO_BACKEND and dial.balancer.route.has_endpoints
        if (code := _ICMP_CODES.get(error_number)) is not None:
            self._wire.send(packets.syn_unreachable(syn, code), dial.client_ip)
        elif error_number != errno.ETIMEDOUT and not is_dropped:
            self._wire.send(packets.refusal(syn), dial.client_ip)

    def _cancel_dials(self, listeners: Iterable[Listener]) -> list[Syn]:
        """End the dials of these listeners, and return the SYNs that they have held."""
        affected = set(listeners)
        syns = []
        for (listener, client), dial in list(self._dials.items()):
            if listener in affected:
                assert dial.syn is not None
                del self._dials[listener, client]
                self._dialer.cancel(dial)
                syns.append(dial.syn)
        return syns

    def _hold(self, listener: Listener, syn: Syn) -> None:
        balancer = listener.balancer_of(syn)
        if balancer is None:  # the accepted socket gets another try
            self._wire.release(syn)
            return
        client_ip, _ = syn.client
        judge = self._network.judge
        if judge is not None and judge.is_entry_cut(client_ip, balancer.route.front):
            return
        if len(self._dials) >= HELD_MAX:
            self._dialer.cancel(self._dials.pop(next(iter(self._dials))))
        dial = Dial(listener, balancer, balancer.route, client_ip, syn=syn)
        self._dials[listener, syn.client] = dial
        self._dialer.connect(dial)

    def _update_copies(self, *, is_for_one_port: bool = False) -> None:
        """Make the wire copy the SYNs that the listeners drop."""
        ports = () if self.are_listeners_shared else self._listener_counts
        if is_for_one_port and len(ports) > syn_filters.PORTS_MAX + 1:
            return  # the SYNs to all ports are copied, before and after this change
        self._wire.copy_syns(ports)
