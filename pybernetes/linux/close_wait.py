"""How long conntrack remembers a half-closed TCP connection.

Each network namespace has its own timeout, of one minute by default. After it, NAT no longer
translates the connection, so a response that takes longer is lost.
"""

from pathlib import Path
from typing import Final

from pybernetes.uninterrupted import in_own_thread

from . import namespaces

SYSCTL: Final = Path("/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close_wait")
"""Exists only once the kernel has loaded conntrack, as it does for the first rule that needs it."""
TIMEOUT_S: Final = 3600
"""As kube-proxy sets it."""


def extend_timeout() -> None:
    """Raise the timeout to `TIMEOUT_S` in this thread's network namespace. Raises OSError."""
    if int(SYSCTL.read_text()) < TIMEOUT_S:
        SYSCTL.write_text(str(TIMEOUT_S))


def extend_timeout_inside(namespace: Path) -> None:
    """Like `extend_timeout`, in another network namespace. Blocks. Raises OSError."""

    def enter_and_extend() -> None:
        namespaces.enter(namespace)
        extend_timeout()

    in_own_thread(enter_and_extend)
