"""Resets the settings that a process inherits, so that those of the user's shell end here."""

import os
import signal

UMASK = 0o022
CATCHABLE_SIGNALS = signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}


def reset() -> None:
    """Give this process the umask that every container has."""
    os.umask(UMASK)


def reset_signals() -> None:
    """Stop ignoring signals. Python itself ignores SIGPIPE, so this comes just before the exec."""
    for number in CATCHABLE_SIGNALS:
        signal.signal(number, signal.SIG_DFL)
