"""The kernel's keyrings. Source: session-keyring(7), keyctl(2)."""

import os

from .libc import call

SYS_KEYCTL = {"x86_64": 250, "aarch64": 219, "riscv64": 219, "ppc64le": 271, "s390x": 280}
JOIN_SESSION_KEYRING = 1


def leave_session_keyring() -> None:
    """Replace the login's keyring, with its secrets, by an empty one. Raises OSError."""
    if number := SYS_KEYCTL.get(os.uname().machine):
        call("syscall", number, JOIN_SESSION_KEYRING, None)
