"""A pod's default sysctls, and those that it may set. Pure.

Source: kubelet, pkg/kubelet/sysctl; Linux' namespaces(7).
"""

from collections.abc import Iterable
from typing import Final

from pybernetes.api.core_v1 import Pod

SAFE: Final = frozenset(
    (
        "kernel.shm_rmid_forced",
        *(f"net.ipv4.ip_{each}" for each in ("local_port_range", "local_reserved_ports")),
        "net.ipv4.ip_unprivileged_port_start",
        "net.ipv4.ping_group_range",
        *(f"net.ipv4.tcp_keepalive_{each}" for each in ("intvl", "probes", "time")),
        *(f"net.ipv4.tcp_{each}" for each in ("fin_timeout", "rmem", "syncookies", "wmem")),
    )
)
"""Sysctls that cannot affect other pods."""
SAFE_SINCE_37: Final = ("net.ipv4.tcp_notsent_lowat", "net.ipv4.tcp_slow_start_after_idle")
IPC: Final = ("kernel.shm", "kernel.msg", "kernel.sem", "fs.mqueue.")
"""Prefixes of the sysctls that belong to an IPC namespace."""
NETWORK: Final = ("net.",)
"""Prefixes of the sysctls that belong to a network namespace."""
PING_GROUPS: Final = "net.ipv4.ping_group_range"
PING_GROUPS_END: Final = 1 << 31


def network_defaults(gid_map: str) -> dict[str, str]:
    """Return containerd 2's defaults for a pod's own network: anyone may bind low ports and ping.

    `gid_map` is the content of /proc/self/gid_map, because the kernel refuses unmapped groups.
    """
    ends = (int(first) + int(count) for first, _, count in map(str.split, gid_map.splitlines()))
    last = min(max(ends, default=PING_GROUPS_END), PING_GROUPS_END) - 1
    return {"net.ipv4.ip_unprivileged_port_start": "0", PING_GROUPS: f"0 {last}"}


def namespace_of(name: str) -> str:
    """Return a sysctl's namespace, `ipc` or `net`; empty if it is not namespaced."""
    return "ipc" if name.startswith(IPC) else "net" if name.startswith(NETWORK) else ""


def forbidden(pod: Pod, allowed: Iterable[str]) -> str:
    """Return why a pod's sysctls are forbidden; `allowed` holds names or `prefix*` patterns."""
    context = pod.spec.security_context
    shared = {"ipc": pod.spec.host_ipc, "net": pod.spec.host_network}
    allowed = tuple(allowed)
    for each in context.sysctls if context else ():
        name = normalize(each.name)
        if name not in SAFE and not any(_matches(name, pattern) for pattern in allowed):
            return f'forbidden sysctl: "{name}" not allowlisted'
        if shared.get(kind := namespace_of(name)):
            return f'forbidden sysctl: "{name}" not allowed with host {kind} enabled'
    return ""


def normalize(name: str) -> str:
    """Normalize a sysctl name to dot separators as sysctl(8) does, swapping dots and slashes."""
    first = next((each for each in name if each in "./"), ".")
    return name if first == "." else name.translate({ord("."): "/", ord("/"): "."})


def _matches(name: str, pattern: str) -> bool:
    pattern = normalize(pattern)
    return name.startswith(pattern[:-1]) if pattern.endswith("*") else name == pattern
