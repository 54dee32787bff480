"""A pod's default sysctls, and those that it may set. Pure.

Source: kubelet, pkg/kubelet/sysctl; Linux' namespaces(7).
"""

from collections.abc import Iterable
from typing import Final

from pybernetes.api.core_v1 import Pod
from pybernetes.formats import proc_files

SAFE: Final = frozenset(
    (
        "kernel.shm_rmid_forced",
        "net.ipv4.ip_local_port_range",
        "net.ipv4.ip_local_reserved_ports",
        "net.ipv4.ip_unprivileged_port_start",
        "net.ipv4.ping_group_range",
        "net.ipv4.tcp_fin_timeout",
        "net.ipv4.tcp_keepalive_intvl",
        "net.ipv4.tcp_keepalive_probes",
        "net.ipv4.tcp_keepalive_time",
        "net.ipv4.tcp_rmem",
        "net.ipv4.tcp_syncookies",
        "net.ipv4.tcp_wmem",
    )
)
"""Sysctls that cannot affect other pods."""
SAFE_SINCE_37: Final = ("net.ipv4.tcp_notsent_lowat", "net.ipv4.tcp_slow_start_after_idle")
"""Sysctls that Kubernetes 1.37 adds to the safe ones."""
IPC: Final = ("kernel.shm", "kernel.msg", "kernel.sem", "fs.mqueue.")
"""Prefixes of the sysctls that belong to an IPC namespace."""
NETWORK: Final = ("net.",)
"""Prefixes of the sysctls that belong to a network namespace."""
PING_GROUPS: Final = "net.ipv4.ping_group_range"
PING_GROUPS_END: Final = 1 << 31
"""One more than the highest group ID that the ping range may include."""


def network_defaults(gid_map: str) -> dict[str, str]:
    """Return containerd 2's defaults for a pod's own network: anyone may bind low ports and ping.

    `gid_map` is the content of /proc/self/gid_map, because the kernel refuses unmapped groups.
    """
    ends = (mapped.first + mapped.length for mapped in proc_files.parse_id_map(gid_map))
    mapped_end = max(ends, default=PING_GROUPS_END)
    last_gid = min(mapped_end, PING_GROUPS_END) - 1
    return {"net.ipv4.ip_unprivileged_port_start": "0", PING_GROUPS: f"0 {last_gid}"}


def namespace_of(name: str) -> str:
    """Return a sysctl's namespace, `ipc` or `net`; empty if it is not namespaced."""
    if name.startswith(IPC):
        return "ipc"
    return "net" if name.startswith(NETWORK) else ""


def forbidden_reason(pod: Pod, allowed: Iterable[str]) -> str:
    """Return why a pod's sysctls are forbidden, or "".

    `allowed` has the names or `prefix*` patterns of the unsafe sysctls that the node permits.

    Kubernetes: `validateSysctl`.
    """
    context = pod.spec.security_context
    if context is None:
        return ""
    uses_host_namespace = {"ipc": pod.spec.host_ipc, "net": pod.spec.host_network}
    allowed = tuple(allowed)
    for sysctl in context.sysctls:
        name = normalize(sysctl.name)
        if name not in SAFE and not any(_matches(name, pattern) for pattern in allowed):
            return f'forbidden sysctl: "{name}" not allowlisted'
        kind = namespace_of(name)
        if uses_host_namespace.get(kind):
            return f'forbidden sysctl: "{name}" not allowed with host {kind} enabled'
    return ""


def normalize(name: str) -> str:
    """Return a sysctl's name with dots as separators, as sysctl(8) does.

    If the first separator is a slash, dots and slashes are swapped:
    `net/ipv4/conf/eth0.1/rp_filter` becomes `net.ipv4.conf.eth0/1.rp_filter`.
    """
    first_separator = next((char for char in name if char in "./"), ".")
    return name if first_separator == "." else name.translate({ord("."): "/", ord("/"): "."})


def _matches(name: str, pattern: str) -> bool:
    pattern = normalize(pattern)
    return name.startswith(pattern[:-1]) if pattern.endswith("*") else name == pattern
