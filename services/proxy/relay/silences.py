"""Makes a remote end that has fallen silent look silent from the other end of its connection.

The kernel acknowledges data and keepalive probes on behalf of a peer that may be gone. So the relay
probes each side's remote end, and stops the other side from answering while there is no reply:

    trusted --a probe is unanswered--> doubted --PROBES_MAX are unanswered--> silent
       ^----------------------- any packet arrives ---------------------------'

- A connection is probed every SWEEP_S, and right after data that is not acknowledged at once.
- While a side is silent, the other side is *muted*: nftables drops the packets that it sends. It
  still receives, so the relay learns when that end closes.
- A doubted side that is owed data mutes the other side too. That catches the delayed ACK of the
  data, so that the sender's TCP_USER_TIMEOUT can fire.

Nothing is closed, so the connection goes on if the silence ends before a timeout of its own ends.

Differs: noticing takes 1 to 3 s. Until then, keepalive probes are answered, and so is data
of more than one segment, whose ACK the kernel does not delay.
"""

import asyncio
import socket
import struct
import termios
from collections import deque
from typing import Final, NamedTuple

from pybernetes.tasks import until_tick_s

from ..core.firewall import MUTED_PRIORITY
from .cuts import set_deaf
from .deadlines import CallLater
from .sides import Doubt, Side
from .streams import DataAge, Streams
from .wire import Wire, close_silently_later, queued_bytes

SWEEP_S: Final = 1.0
SWEEP_PROBES_MAX: Final = 300
"""The probes of one sweep, at about 25 µs each. They are shared among the remote IPs.

An IP's connections take turns. If one of them falls silent or recovers, all are probed.
"""
CHECK_MS: Final = 10
"""The pause between checks for unacknowledged data. The kernel delays an ACK for 40 ms."""
CHECK_PROBES_MAX: Final = 16
"""The probes of one such check; the other connections are left to the sweep."""
REPEAT_S: Final = 0.25
PROBES_MAX: Final = 4
SILENCE_MAX_S: Final = 86_400.0
"""A connection is reset after so long a silence. kube-proxy's conntrack forgets it then too."""

_ESTABLISHED: Final = 1
_CLOSE_WAIT: Final = 8
_TCP_INFO: Final = struct.Struct("=B23xI28xI68xQ4xI4xI")


class _State(NamedTuple):
    """Some fields of `struct tcp_info`."""

    tcp_state: int
    unacknowledged_count: int
    quiet_ms: int
    """The time since the last ACK arrived."""
    received_bytes: int
    segment_count: int
    """The segments received so far."""
    round_trip_min_us: int


class Silences:
    """Watches the remote ends of all lasting connections."""

    def __init__(self, wire: Wire, streams: Streams, call_later: CallLater) -> None:
        self._loop = asyncio.get_running_loop()
        self._wire = wire
        self._streams = streams
        self._call_later = call_later
        self._sides_by_ip: dict[str, deque[Side]] = {}
        """The watched sides by remote IP, the next to be probed first. Some may be closed."""
        self._doubted: dict[Side, None] = {}  # an ordered set, without the silent sides
        self._is_check_scheduled = False
        self._is_sweep_scheduled = False

    @property
    def watched_count(self) -> int:
        """The number of sides in the sweeps, some of which may have closed."""
        return sum(map(len, self._sides_by_ip.values()))

    @property
    def is_checking(self) -> bool:
        """Whether a check for unacknowledged data is scheduled."""
        return self._is_check_scheduled

    def watch(self, side: Side) -> None:
        """Include a side in the sweeps, for as long as it is open."""
        if not (remote_ip := _remote_ip(side)):
            return
        # The kernel's own keepalive would end a connection that its users want to keep.
        side.sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 0)
        _delay_acks(side)
        self._sides_by_ip.setdefault(remote_ip, deque()).append(side)
        self._schedule_sweep()

    def check_soon(self) -> None:
        """Look at the awaited and the doubted sides: now, or CHECK_MS after the last time."""
        if not self._is_check_scheduled:
            self._check(is_after_pause=True)

    def on_event(self, side: Side, *, is_error: bool) -> None:
        """Handle data, EOF or an error on a side that is doubted or silent."""
        doubt = side.doubt
        peer = side.peer
        assert doubt is not None
        assert peer is not None
        self._trust(side)
        # The remote end has lost the connection, and only our probe has found that out. Over a
        # direct connection, the other end learns of it when it next sends a packet.
        has_peer_sent = _state_of(peer).received_bytes != doubt.peer_received_bytes
        is_found_by_probe = (
            is_error and doubt.is_silent and not (doubt.is_owed_data or has_peer_sent)
        )
        if is_found_by_probe and peer.is_on_wire and not queued_bytes(side.sock, termios.FIONREAD):
            close_silently_later(peer.sock)
            self._streams.close_connection(side)

    def before_cut(self, side: Side) -> None:
        """Forget the doubt about a side. It gets no probes while a node fault cuts it."""
        if side.doubt is not None:
            self._trust(side)

    def after_cut(self, side: Side) -> None:
        """Treat a healed side as silent unless it answers at once: its node may have rebooted."""
        state = _state_of(side)
        if not side.is_on_wire or state.tcp_state != _ESTABLISHED:
            return
        now_s = self._loop.time()
        doubt = Doubt(state.segment_count, since_s=now_s, is_from_sibling=True)
        doubt.is_owed_data = state.unacknowledged_count > 0
        side.doubt = doubt
        self._fall_silent(side, doubt)
        self._probe_silent(side, doubt, now_s)

    # -- the two timers

    def _check(self, *, is_after_pause: bool = False) -> None:
        """Review the doubted sides, and probe those that leave data unacknowledged.

        Checks repeat while there is work. With `is_after_pause`, this is the first of a series.
        """
        self._is_check_scheduled = bool(self._doubted) or self._streams.has_awaited
        if not self._is_check_scheduled:
            return
        self._call_later(CHECK_MS / 1000, self._check)
        now_s = self._loop.time()
        for side in list(self._doubted):
            self._review_doubt(side, now_s)
        probes_left = CHECK_PROBES_MAX
        for side, data_age in self._streams.take_awaited().items():
            if side.peer is None:
                continue
            # Under load, most sides respond before the next check, and so need no system call.
            if data_age is DataAge.NEW and not is_after_pause:
                self._streams.keep_awaiting(side)
                continue
            state = _state_of(side)
            if not state.unacknowledged_count:
                _acknowledge_for(side)
            elif state.quiet_ms <= CHECK_MS:  # it was alive a moment ago, so look again
                self._streams.keep_awaiting(side)
            elif probes_left:
                probes_left -= 1
                self._probe_after_data(side, state, now_s)

    def _schedule_sweep(self) -> None:
        if not self._is_sweep_scheduled:
            self._is_sweep_scheduled = True
            self._call_later(until_tick_s(SWEEP_S), self._sweep)

    def _sweep(self) -> None:
        self._is_sweep_scheduled = False
        probes_per_ip = max(1, SWEEP_PROBES_MAX // max(1, len(self._sides_by_ip)))
        for remote_ip in list(self._sides_by_ip)[:SWEEP_PROBES_MAX]:
            # Reinserting an IP moves it to the end, so that too many IPs take turns as well.
            sides = self._sides_by_ip.pop(remote_ip)
            has_recovered = self._probe_in_turn(sides, probes_per_ip)
            if has_recovered:
                self._probe_in_turn(sides, len(sides))
            if sides:
                self._sides_by_ip[remote_ip] = sides
        if self._sides_by_ip:
            self._schedule_sweep()
        self.check_soon()

    def _probe_in_turn(self, sides: deque[Side], count: int) -> bool:
        """Probe the next open sides of an IP; return whether a silent one has answered."""
        now_s = self._loop.time()
        has_recovered = False
        for _ in range(len(sides)):
            side = sides.popleft()
            if side.peer is None:
                continue
            sides.append(side)
            if side.doubt is None:
                self._probe_if_quiet(side, now_s)
            elif side.doubt.is_silent:
                has_recovered |= self._probe_silent(side, side.doubt, now_s)
            count -= 1
            if not count:
                break
        return has_recovered

    # -- probes

    def _probe_if_quiet(self, side: Side, now_s: float) -> None:
        state = _state_of(side)
        is_quiet = state.quiet_ms >= 1000 * REPEAT_S
        # An end that has sent its FIN may be gone for good, but its data must still arrive.
        has_finished = state.tcp_state == _CLOSE_WAIT
        if is_quiet and not _is_muted(side) and not (has_finished and _has_undelivered_data(side)):
            self._probe_first(side, state, now_s)

    def _probe_after_data(self, side: Side, state: _State, now_s: float) -> None:
        """Acknowledge relayed data only if the side that it was written to is alive."""
        if _is_muted(side):
            return
        if side.doubt is None:
            self._probe_first(side, state, now_s)
        if side.doubt is None:
            _acknowledge_for(side)
            return
        side.doubt.is_owed_data = True
        # A distant end cannot answer before the ACK is due, and dropping that has a cost.
        assert side.peer is not None
        if side.peer.is_on_wire and state.round_trip_min_us < 1000 * CHECK_MS:
            _set_muted(side.peer, True)

    def _probe_first(self, side: Side, state: _State, now_s: float) -> None:
        """Probe a trusted side, and doubt it unless it answers at once, as a local one does."""
        if not self._send_probe(side):
            return
        if _state_of(side).segment_count != state.segment_count:
            side.has_answered_probe = True
            return
        # An end that ignores our probe must get a packet from the kernel that it can answer. On a
        # half-closed connection, the kernel sends only retransmissions.
        has_fallback = state.tcp_state == _ESTABLISHED or state.unacknowledged_count
        if has_fallback or side.has_answered_probe:
            side.doubt = Doubt(state.segment_count, since_s=now_s)
            self._doubted[side] = None

    def _review_doubt(self, side: Side, now_s: float) -> None:
        """Trust a doubted side again, repeat its probe, or find it silent."""
        doubt = side.doubt
        assert doubt is not None
        if side.peer is None or _is_muted(side):
            self._trust(side)
            return
        is_due = now_s >= doubt.since_s + doubt.probe_count * REPEAT_S
        if not (is_due or doubt.is_owed_data):  # nobody waits for the result
            return
        state = _state_of(side)
        if state.segment_count != doubt.segment_count:
            self._trust(side)
        elif is_due and doubt.probe_count < PROBES_MAX:
            doubt.probe_count += 1
            self._send_probe(side, is_repeat=True)
        elif is_due:
            doubt.is_owed_data = state.unacknowledged_count > 0
            self._fall_silent(side, doubt)

    def _probe_silent(self, side: Side, doubt: Doubt, now_s: float) -> bool:
        """Probe a silent side again; return whether it has answered."""
        self._send_probe(side, is_repeat=True)
        has_answered = _state_of(side).segment_count != doubt.segment_count
        # A reset counts as a segment too, but it causes an event, and `on_event` handles that.
        has_recovered = has_answered and bool(_remote_ip(side))
        if has_recovered:
            self._trust(side)
        elif now_s - doubt.since_s > SILENCE_MAX_S:
            self._trust(side)
            self._streams.reset(side)
        return has_recovered

    def _send_probe(self, side: Side, *, is_repeat: bool = False) -> bool:
        """Return False if the connection has ended, for which the engine gets an event."""
        try:
            self._wire.probe(side.sock, is_repeat=is_repeat)
        except OSError:
            return False
        return True

    # -- changes of state

    def _fall_silent(self, side: Side, doubt: Doubt) -> None:
        assert side.peer is not None
        doubt.is_silent = True
        doubt.peer_received_bytes = _state_of(side.peer).received_bytes
        self._doubted.pop(side, None)
        _set_muted(side.peer, True)
        if not doubt.is_from_sibling:
            self._doubt_siblings(side)

    def _doubt_siblings(self, silent_side: Side) -> None:
        """Probe the other connections to an IP that has fallen silent."""
        now_s = self._loop.time()
        for side in self._sides_by_ip.get(_remote_ip(silent_side), ()):
            if side.peer is None:
                continue
            if side.doubt is None:
                self._probe_if_quiet(side, now_s)
            if side.doubt is not None:
                side.doubt.is_from_sibling = True

    def _trust(self, side: Side) -> None:
        doubt = side.doubt
        assert doubt is not None
        side.doubt = None
        self._doubted.pop(side, None)
        if side.peer is not None and (doubt.is_silent or doubt.is_owed_data):
            _set_muted(side.peer, False)
            _acknowledge_for(side)


def _state_of(side: Side) -> _State:
    info = side.sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
    return _State._make(_TCP_INFO.unpack(info))


def _remote_ip(side: Side) -> str:
    """Return the IP of a side's remote end, or "" if the connection has ended."""
    try:
        return str(side.sock.getpeername()[0])
    except OSError:
        return ""


def _is_muted(side: Side) -> bool:
    """Return whether the other side is silent or cut. Probes on this one are lost then."""
    assert side.peer is not None
    return side.is_cut or (side.peer.doubt is not None and side.peer.doubt.is_silent)


def _has_undelivered_data(side: Side) -> bool:
    """Return whether the other end has not yet acknowledged all that a side has sent."""
    assert side.peer is not None
    return not side.is_at_eof or queued_bytes(side.peer.sock, termios.TIOCOUTQ) > 0


def _set_muted(side: Side, is_muted: bool) -> None:
    if side.is_on_wire:
        priority = MUTED_PRIORITY if is_muted else 0
        side.sock.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, priority)
    else:
        # A rootless cluster has no nftables rule on the host. So the socket drops what it receives,
        # until the silence ends or the socket's own keepalive gives up.
        set_deaf(side.sock, is_muted)


def _acknowledge_for(side: Side) -> None:
    """Acknowledge the data that was relayed to a side, and delay the next ACKs again.

    The kernel stops delaying ACKs once it has sent one because of its timer.
    """
    assert side.peer is not None
    side.peer.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
    _delay_acks(side.peer)
    _delay_acks(side)


def _delay_acks(side: Side) -> None:
    side.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
