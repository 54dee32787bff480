"""The states of a traced thread, and the events that change them.

The tracer emulates a container with ptrace where the host forbids namespaces.

A thread is RUNNING until the seccomp filter stops it at a call. If the handler answers the call or
leaves it alone, the thread stays so. If it changes the call, the tracer must also see the call
return, to restore the registers: the thread is CALLING until then.

Linux next stops such a thread at the call's return. gVisor first stops it at the call's entry, and
both stops look the same. So a tracer's first changed call is an mmap, whose result tells them apart
(PROBING). In gVisor, later calls then pass through ENTERING.

Everything that affects transitions is in this table. A missing entry is a bug of the tracer.
"""

from enum import IntEnum, auto


class State(IntEnum):
    RUNNING = auto()
    """No changed call is under way."""
    PROBING = auto()
    """The next stop is the entry or the return of an mmap, depending on the kernel."""
    ENTERING = auto()
    """The next stop is the entry of the changed call."""
    CALLING = auto()
    """The next stop is the return of the changed call."""


class Event(IntEnum):
    FIRST_CHANGE = auto()
    """The tracer has changed a call, and does not know yet how this kernel stops."""
    CHANGE = auto()
    """The tracer has changed a call on Linux."""
    CHANGE_BEFORE_ENTRY = auto()
    """The tracer has changed a call in gVisor."""
    ENTRY = auto()
    RETURN = auto()


TRANSITIONS = {
    State.RUNNING: {
        Event.FIRST_CHANGE: State.PROBING,
        Event.CHANGE: State.CALLING,
        Event.CHANGE_BEFORE_ENTRY: State.ENTERING,
    },
    State.PROBING: {Event.ENTRY: State.CALLING, Event.RETURN: State.RUNNING},
    State.ENTERING: {Event.ENTRY: State.CALLING},
    State.CALLING: {Event.RETURN: State.RUNNING},
}
