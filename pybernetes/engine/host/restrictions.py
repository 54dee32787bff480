"""Identifies the host restriction that prevents creating container namespaces."""

import os
from pathlib import Path
from typing import Final

from pybernetes.linux import namespaces
from pybernetes.linux.machine import is_gvisor
from pybernetes.machinery import host_restrictions
from pybernetes.machinery.host_restrictions import Restriction

from ..shim import probe
from .privileges import is_root

CONTAINER_MARKERS: Final = ("/.dockerenv", "/run/.containerenv", "/run/secrets/kubernetes.io")


def restriction(*, network: bool) -> Restriction | None:
    """Create the namespaces in a fork, with or without a network; return the restriction,
    if any.
    """
    return explain(probe.probe(is_root=is_root(), extra_flags=namespaces.NET if network else 0))


def can_trace() -> bool:
    """Return whether containers that cannot get namespaces can run under a tracer."""
    from ..shim.traced import tracer  # few hosts need it

    return tracer.is_allowed()


def explain(result: int) -> Restriction | None:
    """Return the restriction behind a result of the probe."""
    if result == probe.ALLOWED:
        return None
    if is_gvisor():
        return host_restrictions.SANDBOX
    if result == probe.LIMIT_REACHED:
        return host_restrictions.NAMESPACE_LIMIT
    has_seccomp = "Seccomp:\t2" in _read("/proc/self/status")
    if os.geteuid() != 0:
        is_refused = result == probe.NO_USER_NAMESPACE
        if is_refused and _read("/proc/sys/kernel/unprivileged_userns_clone") == "0":
            return host_restrictions.USER_NAMESPACES_OFF
        is_restricted = _read("/proc/sys/kernel/apparmor_restrict_unprivileged_userns") == "1"
        if is_restricted and not (is_refused and has_seccomp):
            return host_restrictions.APPARMOR
        has_apparmor = _read("/sys/module/apparmor/parameters/enabled") == "Y"
        if result == probe.NO_CAPABILITIES and has_apparmor:
            return host_restrictions.APPARMOR
    if os.geteuid() == 0 or has_seccomp or any(map(os.path.exists, CONTAINER_MARKERS)):
        return host_restrictions.UNPRIVILEGED_CONTAINER
    return host_restrictions.NAMESPACES_DENIED


def _read(path: str) -> str:
    try:
        return Path(path).read_text().strip()
    # not every kernel has this file, or lets users read it
    except (FileNotFoundError, PermissionError):
        return ""
