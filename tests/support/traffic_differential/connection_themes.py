"""The themes about one open TCP connection or UDP flow."""

from .judge import TIME_TOLERANCE_S
from .script import CLIENT, Script
from .steps import (
    Ask,
    AwaitFailure,
    Behave,
    Behavior,
    Change,
    Close,
    DeleteService,
    End,
    Fill,
    HalfClose,
    Open,
    Protocol,
    Push,
    Reappear,
    Receive,
    Remove,
    Send,
    SetKeepalive,
    SetReady,
    SetSelected,
    SetUserTimeout,
    Terminate,
    Vanish,
    Wait,
)

SERVER = "a"
POD_AT = {End.CLIENT: CLIENT, End.SERVER: SERVER}
SIZES_BYTES = (1, 100, 10_000)
DELIVERY = Wait(2.0)
"""A FIN or RST has arrived after this, even on a busy machine."""
ACKNOWLEDGEMENT = Wait(0.5)
"""A delayed ACK has been sent after this. Keepalive does not start while data lacks its ACK."""
RETRANSMISSION_S = 40.0
"""After a silence, TCP waits up to as long again before it retransmits."""
LATENESS_S = 2 * TIME_TOLERANCE_S
"""How long a timeout may be overdue before it counts as missing."""


def connections(script: Script) -> None:
    """A connection outlasts changes of the Service, and ends in each possible way."""
    script.choose_backends(1, 2)
    script.create_service()
    _open(script, script.any_client())
    changes = script.rng.sample(_departures(), script.rng.randint(0, 2))
    for change in sorted(changes, key=_departures().index):
        script.add(change)
        _exchange(script)
    end = _any_end(script)
    if script.chance(0.4):
        script.add(Fill(end), Receive(end.other, RETRANSMISSION_S))
    ending = script.rng.choice(["half-close", "close", "unread", "reset", "last words", "exit"])
    if ending == "half-close":
        script.add(Send(end), HalfClose(end), Receive(end.other), Receive(end.other))
        script.add(Wait(script.rng.choice([0, 6])), Send(end.other), Receive(end))
        script.add(Close(end.other), Receive(end))
    elif ending == "close":
        script.add(Close(end), Receive(end.other), Send(end.other), DELIVERY, Send(end.other))
    elif ending == "unread":
        script.add(Send(end.other), DELIVERY, Close(end), Receive(end.other))
    elif ending == "reset":
        script.add(Close(end, resets=True), Receive(end.other))
    elif ending == "last words":
        script.add(Send(end), Close(end, resets=True), DELIVERY)
        script.add(Receive(end.other), Receive(end.other))
    else:
        script.add(Remove(SERVER), Receive(End.CLIENT))


def flows(script: Script) -> None:
    """A UDP flow stays with its pod until that pod no longer serves."""
    script.protocol = Protocol.UDP
    script.choose_backends(1, 2)  # a flow that moves has no choice
    script.create_service()
    _open(script, script.any_client())
    script.add(Ask(), Push(SERVER))
    if script.chance(0.3):
        script.add(Behave(SERVER, Behavior.REFUSES), Ask(), Behave(SERVER, Behavior.ANSWERS), Ask())
    elif script.chance(0.3):
        script.add(Vanish(SERVER), Ask(), Reappear(SERVER), Ask())
    departure = script.rng.choice(_departures())
    script.add(departure, Ask())
    if isinstance(departure, SetReady):
        script.add(SetReady(SERVER, True), Ask())
    elif isinstance(departure, SetSelected):
        script.add(SetSelected(SERVER, True), Ask())
    elif isinstance(departure, Terminate) and len(script.backends) > 1:
        script.add(Push(SERVER), Remove(SERVER), Ask())


def silence(script: Script) -> None:
    """A peer vanishes for a while. The connection goes on, unless the peer has forgotten it."""
    script.choose_backends(1, 1)
    script.create_service()
    end = _any_end(script)
    absent = POD_AT[end.other]
    client = script.any_client() if absent == SERVER else CLIENT
    if script.chance(0.3):
        script.add(Vanish(SERVER, for_s=2.0))  # a retransmitted SYN gets through
    _open(script, client)
    if script.chance(0.3):
        script.add(SetKeepalive(end, idle_s=2, interval_s=5, probes=9))
    script.add(ACKNOWLEDGEMENT, Vanish(absent))
    duration_s = script.rng.choice([3, 8, 15])
    ending = script.rng.choice(["idle", "sending", "closing", "reboot"])
    if ending == "idle":
        script.add(Receive(end, duration_s), Reappear(absent))
        script.add(Send(end), Receive(end.other, RETRANSMISSION_S))
    elif ending == "sending":
        script.add(Send(end), Receive(end, duration_s), Reappear(absent))
        script.add(Receive(end.other, RETRANSMISSION_S))
    elif ending == "closing":
        script.add(Send(end), HalfClose(end), Receive(end, duration_s), Reappear(absent))
        script.add(Receive(end.other, RETRANSMISSION_S), Receive(end.other, RETRANSMISSION_S))
    else:
        script.add(Close(end.other, resets=True), Receive(end, duration_s), Reappear(absent))
        script.add(Send(end), Receive(end, RETRANSMISSION_S))
        return
    script.add(Send(end.other), Receive(end, RETRANSMISSION_S))


def timeouts(script: Script) -> None:
    """Keepalive or TCP_USER_TIMEOUT ends a connection whose peer has vanished or stalled."""
    script.choose_backends(1, 1)
    script.create_service()
    end = _any_end(script)
    absent = POD_AT[end.other]
    _open(script, script.any_client() if absent == SERVER else CLIENT)
    cause = script.rng.choice(["keepalive", "keepalive", "unacknowledged", "zero window"])
    if cause == "keepalive":
        keepalive = SetKeepalive(
            end,
            idle_s=script.rng.randint(1, 6),
            interval_s=script.rng.randint(1, 3),
            probes=script.rng.randint(2, 3),
        )
        due_s = keepalive.idle_s + keepalive.interval_s * keepalive.probes
        script.add(keepalive)
        if script.chance(0.3):
            script.add(AwaitFailure(end, due_s + 1))  # a peer that is only idle answers the probes
        _exchange(script)
        script.add(ACKNOWLEDGEMENT, Vanish(absent), AwaitFailure(end, due_s + LATENESS_S))
        return
    due_s = script.rng.randint(4, 10)
    script.add(SetUserTimeout(end, due_s))
    if cause == "unacknowledged":
        script.add(ACKNOWLEDGEMENT, Vanish(absent), Wait(script.rng.choice([0, 0, 1, 6])))
        script.add(Send(end, script.rng.choice(SIZES_BYTES)))
    else:
        script.add(Fill(end))
    script.add(AwaitFailure(end, due_s + LATENESS_S))


def _open(script: Script, client: str) -> None:
    script.add(Open(client, script.any_front(client), SERVER))


def _any_end(script: Script) -> End:
    return script.rng.choice([End.CLIENT, End.SERVER])


def _exchange(script: Script) -> None:
    for end in End:
        script.add(Send(end, script.rng.choice(SIZES_BYTES)), Receive(end.other))


def _departures() -> list[Change]:
    """Return the ways in which the server stops being a ready endpoint, in a possible order."""
    return [SetReady(SERVER, False), SetSelected(SERVER, False), Terminate(SERVER), DeleteService()]
