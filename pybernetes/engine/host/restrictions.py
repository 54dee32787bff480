"""Identifies the host restriction that prevents creating container namespaces."""

import os
from typing import Final

from pybernetes import own_process
from pybernetes.linux import apparmor, namespaces
from pybernetes.linux.files import read_if_present
from pybernetes.linux.machine import is_gvisor
from pybernetes.machinery import host_restrictions
from pybernetes.machinery.host_restrictions import Restriction

from ..shim import namespace_probe
from .privileges import is_root

CONTAINER_MARKERS: Final = ("/.dockerenv", "/run/.containerenv", "/run/secrets/kubernetes.io")


def restriction(*, network: bool) -> Restriction | None:
    """Return what forbids the namespaces, if anything. A fork tries to create them."""
    return explain(
        namespace_probe.probe(is_root=is_root(), extra_flags=namespaces.NET if network else 0)
    )


def can_trace() -> bool:
    """Return whether containers that cannot get namespaces can run under a tracer."""
    from ..shim.traced import tracer  # few hosts need it

    return tracer.is_allowed()


def explain(result: int) -> Restriction | None:
    """Return the restriction behind a result of the probe."""
    if result == namespace_probe.ALLOWED:
        return None
    if is_gvisor():
        return host_restrictions.SANDBOX
    if result == namespace_probe.LIMIT_REACHED:
        return host_restrictions.NAMESPACE_LIMIT
    has_seccomp = "Seccomp:\t2" in read_if_present("/proc/self/status")
    if os.geteuid() != 0:
        is_refused = result == namespace_probe.NO_USER_NAMESPACE
        if is_refused and read_if_present("/proc/sys/kernel/unprivileged_userns_clone") == "0":
            return host_restrictions.USER_NAMESPACES_OFF
        is_restricted = (
            read_if_present("/proc/sys/kernel/apparmor_restrict_unprivileged_userns") == "1"
        )
        if is_restricted and not (is_refused and has_seccomp):
            return with_profile(host_restrictions.APPARMOR)
        has_apparmor = read_if_present("/sys/module/apparmor/parameters/enabled") == "Y"
        if result == namespace_probe.NO_CAPABILITIES and has_apparmor:
            return with_profile(host_restrictions.APPARMOR)
    if os.geteuid() == 0 or has_seccomp or any(map(os.path.exists, CONTAINER_MARKERS)):
        return host_restrictions.UNPRIVILEGED_CONTAINER
    return host_restrictions.NAMESPACES_DENIED


def with_profile(found: Restriction) -> Restriction:
    """Replace the fix that lifts AppArmor's restriction for all programs, if a profile will do."""
    is_possible = own_process.is_claimed and os.path.exists(f"{apparmor.PROFILES}/{apparmor.ABI}")
    if found == host_restrictions.APPARMOR and is_possible and (script := own_process.script()):
        return found._replace(fix=apparmor.command_for(script) + host_restrictions.THEN_RESTART)
    return found
