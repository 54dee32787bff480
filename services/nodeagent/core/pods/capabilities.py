"""The Linux capabilities of a container, by the names that pod specs use. Pure.

Source: capabilities(7); https://docs.docker.com/engine/containers/run (runtime privilege).
"""

from collections.abc import Iterable
from dataclasses import replace

from .security import Security

_ALL = """
CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID KILL SETGID SETUID SETPCAP LINUX_IMMUTABLE
NET_BIND_SERVICE NET_BROADCAST NET_ADMIN NET_RAW IPC_LOCK IPC_OWNER SYS_MODULE SYS_RAWIO SYS_CHROOT
SYS_PTRACE SYS_PACCT SYS_ADMIN SYS_BOOT SYS_NICE SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG MKNOD LEASE
AUDIT_WRITE AUDIT_CONTROL SETFCAP MAC_OVERRIDE MAC_ADMIN SYSLOG WAKE_ALARM BLOCK_SUSPEND AUDIT_READ
PERFMON BPF CHECKPOINT_RESTORE
"""
_DEFAULT = """
AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE NET_RAW SETFCAP SETGID
SETPCAP SETUID SYS_CHROOT
"""
NAMES = _ALL.split()
"""Capability names in kernel order: a capability's index is its number."""
DEFAULT = frozenset(_DEFAULT.split())
"""The default capabilities of Docker and containerd."""


def capabilities(security: Security) -> frozenset[str]:
    """Return a container's capability set."""
    if security.privileged:
        return frozenset(NAMES)
    known = as_in_containerd(security)
    added = frozenset(map(str.upper, known.add))
    dropped = frozenset(map(str.upper, known.drop))
    base: frozenset[str]
    if "ALL" in dropped:
        base = frozenset()
    elif "ALL" in added:
        base = frozenset(NAMES)
    else:
        base = DEFAULT
    return (base | added) - dropped - {"ALL"}


def as_in_containerd(security: Security) -> Security:
    """Return the settings without the names that containerd ignores: unknown or prefixed ones."""

    def known(names: Iterable[str]) -> tuple[str, ...]:
        return tuple(name for name in names if name.upper() in ("ALL", *NAMES))

    return replace(security, add=known(security.add), drop=known(security.drop))


def numbers(names: Iterable[str]) -> list[int]:
    """Return the kernel's numbers of capabilities."""
    return sorted(map(NAMES.index, names))
