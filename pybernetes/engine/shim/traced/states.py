"""The states of a traced thread, and the events that change them.

A thread is RUNNING until the seccomp filter stops it at a system call. If the tracer answers the
call itself or leaves it alone, the thread stays RUNNING. If the tracer changes the call, it must
also see the call return, to restore the registers. The thread is CALLING until then.

Linux next stops such a thread at the call's return. gVisor first stops it at the call's entry, and
both stops look the same. To learn which kernel it runs on, the tracer makes its first changed call
an mmap, whose result shows whether the call has run yet (PROBING). In gVisor, later changed calls
pass through ENTERING.

`TRANSITIONS` lists every valid transition. Any other event in a state is a bug of the tracer.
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
