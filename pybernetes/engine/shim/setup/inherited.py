"""Resets the settings that a process inherits, so that those of the user's shell end here.

A container descends from the shell that ran `pybernetes up`, through the fork server and its own
shim, the process that watches it.

The priority, the CPU affinity and hard limits stay. With these, a host restricts the whole cluster,
as it would containerd.
"""

import os
import resource
import signal
from contextlib import suppress

from pybernetes.linux import keyrings, reserved_signals

UMASK = 0o022
IGNORED_BY_PYTHON = frozenset({signal.SIGPIPE, signal.SIGXFSZ})
"""A shim keeps ignoring these, so that a failed write is an error and not its end."""
LIMIT_KINDS = range(16)
"""All of Linux's resource limits; Python has no name for RLIMIT_LOCKS."""
SOFT_LIMITS = {
    resource.RLIMIT_STACK: 8 << 20,
    resource.RLIMIT_CORE: 0,
    resource.RLIMIT_NOFILE: 1 << 16,
}
"""Linux's defaults, with more files for servers. Any other soft limit equals its hard limit."""


def forget_shell() -> None:
    """In the fork server: reset what neither it nor a shim changes again."""
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    for number in signal.valid_signals() - IGNORED_BY_PYTHON:
        if signal.getsignal(number) == signal.SIG_IGN:
            signal.signal(number, signal.SIG_DFL)
    reserved_signals.stop_ignoring()
    for kind in LIMIT_KINDS:
        _reset_soft_limit(kind)
    with suppress(OSError):  # a sandbox that forbids keyrings forbids them to containers too
        keyrings.leave_session_keyring()


def reset_umask() -> None:
    os.umask(UMASK)


def reset_signals() -> None:
    """Stop ignoring the signals that `forget_shell` has left. An exec resets handlers itself."""
    for number in IGNORED_BY_PYTHON:
        signal.signal(number, signal.SIG_DFL)


def _reset_soft_limit(kind: int) -> None:
    soft, hard = resource.getrlimit(kind)
    wanted = SOFT_LIMITS.get(kind, hard)
    if hard != resource.RLIM_INFINITY:
        wanted = min(wanted, hard)
    if soft != wanted:
        with suppress(ValueError):  # gVisor refuses to change the limits that it does not enforce
            resource.setrlimit(kind, (wanted, hard))
