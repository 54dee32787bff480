"""Holds a client's SYN until a backend has answered, so that `connect()` has the backend's outcome.

The kernel would complete the handshake as soon as the SYN reaches a listener. So:

1. The listener's socket filter drops the SYN, and the `Wire` receives a copy. Firewalls and
   NetworkPolicies have checked the packet by then.
2. The engine dials a backend. The client's retransmissions find that dial, and start no other.
3. If the backend accepts, the SYN is *released*: sent again, with a mark that passes the filter.
   The kernel completes the handshake, and the accepted socket is paired with the backend's.
   Otherwise the client gets what the backend has answered: a reset, an ICMP error, or nothing.

Holding costs CPU time. So on a default cluster, a listener is *exempt* while backends accept more
than BUSY_COUNT of its connections per second, and until a dial fails. A client that is accepted
without a held SYN sees a failed dial as a reset.
"""

import errno
from collections import Counter
from collections.abc import Iterable
from typing import Final

from . import packets, syn_filters
from .deadlines import CallLater
from .dialer import NO_BACKEND, Dialer
from .packets import Address, Syn
from .sides import Dial, Listener
from .sockets import Network

HELD_MAX: Final = 4_096
"""The most SYNs that are held. One more drops the oldest, whose client will resend it."""
SYNS_PER_TURN: Final = 64
BUSY_COUNT: Final = 200
REVIEW_S: Final = 1.0
"""The interval in which a listener's connections are counted."""
EXEMPT_MAX: Final = 32
"""The most exempt listeners; each lengthens the filter that every SYN of the host passes."""

_ICMP_CODES: Final = {
    errno.ENETUNREACH: packets.NETWORK_UNREACHABLE,
    errno.EHOSTUNREACH: packets.HOST_UNREACHABLE,
}


class Handshakes:
    """The held SYNs, and the listeners that hold them."""

    def __init__(self, network: Network, dialer: Dialer, call_later: CallLater) -> None:
        wire = network.wire
        assert wire is not None
        self.are_listeners_shared = False
        """Whether another proxy accepts from them too; see `share_listeners`."""
        self.fd = wire.fileno()
        """The descriptor that is readable when `read_syns` has work."""
        self._network = network
        self._wire = wire
        self._dialer = dialer
        self._call_later = call_later
        self._listeners: dict[Address, Listener] = {}
        self._listener_counts: Counter[int] = Counter()  # by port
        self._exempt: dict[Address, Listener] = {}
        self._counted: set[Listener] = set()  # those whose `accepted_count` is not 0
        self._is_review_scheduled = False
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
        if self._exempt.pop(listener.address, None) is not None:
            self._update_copies()
        if not self._listener_counts[port]:
            del self._listener_counts[port]
            self._update_copies(is_for_one_port=True)

    def share_listeners(self, are_shared: bool) -> None:
        """Stop holding SYNs while another proxy accepts from the same listeners, or resume.

        The other proxy might accept the connection for which this one has dialed.
        """
        self.are_listeners_shared = are_shared
        self._exempt.clear()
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

    def end_exemptions(self) -> None:
        """Hold the SYNs of all listeners. A node fault needs that, to ignore those that it cuts."""
        for listener in list(self._exempt.values()):
            self._end_exemption(listener)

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
        is_exempt = self.are_listeners_shared or listener.address in self._exempt
        return listener.address is not None and not is_exempt

    def on_connected(self, dial: Dial) -> None:
        """Let the client in, now that a backend has accepted."""
        if dial.client is None:
            assert dial.syn is not None
            self._wire.release(dial.syn)
        listener = dial.listener
        listener.accepted_count += 1
        if listener.accepted_count == 1:
            self._count(listener)
        elif listener.accepted_count == BUSY_COUNT and not dial.balancer.is_strict:
            self._start_exemption(listener)

    def on_failed(self, dial: Dial, error_number: int) -> None:
        """Answer a held SYN as its backend has."""
        dial.listener.accepted_count = 0
        if dial.client is not None:
            self._end_exemption(dial.listener)
            return
        syn = dial.syn
        assert syn is not None
        del self._dials[dial.listener, syn.client]
        # Differs: unless the balancer is strict, a client that may reach no backend is refused.
        would_drop = dial.balancer.is_strict and dial.balancer.route.has_endpoints
        is_dropped = error_number == NO_BACKEND and would_drop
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

    # -- exemptions
    #
    # The two filters cannot change at the same instant. In between, a SYN is both accepted and
    # copied, rather than lost. Its copy is read before the next accept, which so finds its dial.

    def _start_exemption(self, listener: Listener) -> None:
        address = listener.address
        if address is None or self._listeners.get(address) is not listener:
            return
        if self.are_listeners_shared or address in self._exempt or len(self._exempt) >= EXEMPT_MAX:
            return
        if self._network.judge is not None:
            return
        self._exempt[address] = listener
        syn_filters.accept_all_syns(listener.sock)
        self._update_copies()
        self.read_syns()

    def _end_exemption(self, listener: Listener) -> None:
        if listener.address is not None and self._exempt.get(listener.address) is listener:
            del self._exempt[listener.address]
            self._update_copies()
            syn_filters.drop_new_syns(listener.sock)

    def _count(self, listener: Listener) -> None:
        self._counted.add(listener)
        self._schedule_review()

    def _schedule_review(self) -> None:
        if not self._is_review_scheduled:
            self._is_review_scheduled = True
            self._call_later(REVIEW_S, self._review)

    def _review(self) -> None:
        """End the exemptions of listeners that are no longer busy, and start a new count."""
        self._is_review_scheduled = False
        for listener in list(self._exempt.values()):
            if listener.accepted_count < BUSY_COUNT:
                self._end_exemption(listener)
        for listener in self._counted:
            listener.accepted_count = 0
        self._counted.clear()
        if self._exempt:
            self._schedule_review()

    def _update_copies(self, *, is_for_one_port: bool = False) -> None:
        """Make the wire copy the SYNs that the listeners drop."""
        ports = () if self.are_listeners_shared else self._listener_counts
        if is_for_one_port and len(ports) > syn_filters.PORTS_MAX + 1:
            return  # the SYNs to all ports are copied, before and after this change
        self._wire.copy_syns(ports, self._exempt)
