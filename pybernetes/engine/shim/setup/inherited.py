"""Resets inherited process settings, so that containers do not get those of the user's shell.

A container descends from the shell that ran `pybernetes up`, through the fork server and its shim.

The priority, the CPU affinity and the hard limits are not reset. An administrator can use them to
restrict the whole cluster, as they would restrict containerd.
"""

import os
import resource
import signal
from contextlib import suppress

from pybernetes.linux import keyrings, reserved_signals

UMASK = 0o022
IGNORED_BY_PYTHON = frozenset({signal.SIGPIPE, signal.SIGXFSZ})
"""The signals that Python ignores from its start.

A shim keeps ignoring them, so that a failed write raises OSError instead of killing the shim.
"""
LIMIT_KINDS = range(16)
"""All of Linux's resource limits; Python has no name for RLIMIT_LOCKS."""
SOFT_LIMITS = {
    resource.RLIMIT_STACK: 8 << 20,
    resource.RLIMIT_CORE: 0,
    resource.RLIMIT_NOFILE: 1 << 16,
}
"""Linux's defaults, with more files for servers. Any other soft limit equals its hard limit."""


def forget_shell() -> None:
    """Reset the signal mask, ignored signals, soft limits and session keyring.

    The fork server calls this. Neither the fork server nor a shim changes these settings
    afterwards, so every container inherits the clean values.
    """
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    for number in signal.valid_signals() - IGNORED_BY_PYTHON:
        if signal.getsignal(number) == signal.SIG_IGN:
            signal.signal(number, signal.SIG_DFL)
    reserved_signals.stop_ignoring()  # the C library's own signals, which the loop cannot reach
    for kind in LIMIT_KINDS:
        _reset_soft_limit(kind)
    with suppress(OSError):  # a sandbox that forbids keyrings forbids them to containers too
        keyrings.leave_session_keyring()


def reset_umask() -> None:
    os.umask(UMASK)


def reset_signals() -> None:
    """Stop ignoring SIGPIPE and SIGXFSZ, which would otherwise stay ignored after an exec."""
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
