"""Identifies the host restriction that prevents creating container namespaces."""

import os
from typing import Final

from pybernetes import own_process
from pybernetes.linux import apparmor, is_gvisor
from pybernetes.linux.files import read_if_present
from pybernetes.linux.pids import read_status
from pybernetes.machinery import host_restrictions
from pybernetes.machinery.host_restrictions import Restriction

from ..shim import namespace_probe
from . import probes

USERNS_ALLOWED: Final = "/proc/sys/kernel/unprivileged_userns_clone"
APPARMOR_RESTRICTS: Final = "/proc/sys/kernel/apparmor_restrict_unprivileged_userns"
APPARMOR_ENABLED: Final = "/sys/module/apparmor/parameters/enabled"
CONTAINER_MARKERS: Final = ("/.dockerenv", "/run/.containerenv", "/run/secrets/kubernetes.io")


def restriction(*, network: bool) -> Restriction | None:
    """Return what forbids the namespaces, if anything.

    The probe tries to create them, with a network namespace if `network` is set.
    """
    return explain(probes.run(probes.NAMESPACES_WITH_NETWORK if network else probes.NAMESPACES))


def can_trace() -> bool:
    """Return whether containers that cannot get namespaces can run under a tracer."""
    return bool(probes.run(probes.TRACER))


def explain(probe_result: int) -> Restriction | None:
    """Return the restriction behind a result of the probe."""
    if probe_result == namespace_probe.ALLOWED:
        return None
    if is_gvisor():
        return host_restrictions.SANDBOX
    if probe_result == namespace_probe.LIMIT_REACHED:
        return host_restrictions.NAMESPACE_LIMIT
    if os.geteuid() == 0:
        return host_restrictions.UNPRIVILEGED_CONTAINER
    if probe_result == namespace_probe.NO_USER_NAMESPACE and read_if_present(USERNS_ALLOWED) == "0":
        return host_restrictions.USER_NAMESPACES_OFF
    if _is_due_to_apparmor(probe_result):
        return with_profile(host_restrictions.APPARMOR)
    if _has_seccomp_filter() or any(os.path.exists(path) for path in CONTAINER_MARKERS):
        return host_restrictions.UNPRIVILEGED_CONTAINER
    return host_restrictions.NAMESPACES_DENIED


def _has_seccomp_filter() -> bool:
    return read_status("self").get("Seccomp") == "2"  # 2 is SECCOMP_MODE_FILTER


def _is_due_to_apparmor(probe_result: int) -> bool:
    if probe_result == namespace_probe.NO_USER_NAMESPACE and _has_seccomp_filter():
        # Inside a container, the host's AppArmor settings are visible, but it is the container's
        # seccomp filter that refused the call.
        return False
    if read_if_present(APPARMOR_RESTRICTS) == "1":
        return True
    # Ubuntu's AppArmor allows creating a user namespace, but grants no capabilities in it.
    lacks_capabilities = probe_result == namespace_probe.NO_CAPABILITIES
    return lacks_capabilities and read_if_present(APPARMOR_ENABLED) == "Y"


def with_profile(cause: Restriction) -> Restriction:
    """Return `cause` with a narrower fix, an AppArmor profile for us alone, where that works.

    The default fix lifts AppArmor's restriction for all programs.

    A profile is tied to the `pybernetes` script, so it helps only a process that runs that script
    (`own_process.is_claimed`), and not a program that imports this package.
    """
    if cause != host_restrictions.APPARMOR or not own_process.is_claimed:
        return cause
    if apparmor.supports_profile() and (script := own_process.script()):
        return cause._replace(fix=apparmor.command_for(script) + host_restrictions.THEN_RESTART)
    return cause
