"""Checks the host for namespaces, routing, subordinate IDs, cgroups and lingering, as this user.

A check changes nothing. It returns a `Restriction`, or None if all is well. Subordinate IDs let
rootless containers have several users, and lingering lets a user's processes outlive the login.
Where namespaces are forbidden, the tracer stands in for them.
"""

import os
import re
import shutil
from typing import Final

from pybernetes.engine.host import restrictions
from pybernetes.engine.host.subordinate_ranges import subordinate_id_restriction
from pybernetes.linux import apparmor_labels, fib_rules, users
from pybernetes.linux.netlink import Netlink
from pybernetes.linux.rootless_network import failure as recorded_network_failure
from pybernetes.machinery.host_restrictions import (
    LIFTABLE,
    RESTART,
    THEN_RESTART,
    UNPRIVILEGED_CONTAINER,
    Restriction,
)
from pybernetes.services.nodeagent.cgroups import delegation

from . import preflight, rootless, run_dir
from .spec import ClusterSpec

LOGIND_TIMEOUT_S: Final = 2
_LOGIN_CGROUP: Final = re.compile(r"/user\.slice/user-(?P<uid>\d+)\.slice/(?P<unit>session-|user@)")
"""Matches the cgroup of a login session, or of a user's systemd instance."""


def namespace_restriction() -> Restriction | None:
    """Return why this user cannot create the namespaces for images, volumes and pod networks."""
    return restrictions.restriction(network=True)


def routing_restriction() -> Restriction | None:
    """Return why a node's own network could not route the node's pods."""
    try:
        is_read_only = os.statvfs("/proc/sys/net").f_flag & os.ST_RDONLY
        with Netlink() as kernel:
            has_policy_routing = bool(fib_rules.list_rules(kernel))
    except OSError as error:  # as in gVisor
        cause = f"the kernel's network settings cannot be read: {error.strerror}"
        return Restriction(cause, "run Pybernetes outside any sandbox")
    if is_read_only:
        return UNPRIVILEGED_CONTAINER._replace(cause="/proc/sys/net is read-only")
    if not has_policy_routing:
        fix = "use a kernel with CONFIG_IP_MULTIPLE_TABLES"
        return Restriction("the kernel has no policy routing", fix)
    return None


def is_traced() -> bool:
    """Return whether this user's pods get their images and volumes from a tracer.

    This can be true for root too. Root's files keep their real owners even under the tracer.
    """
    return bool(restrictions.restriction(network=False)) and restrictions.can_trace()


def with_restart(restriction: Restriction, spec: ClusterSpec | None) -> Restriction:
    """Return a restriction on namespaces whose fix is one complete shell command.

    The command allows the namespaces, adds subordinate IDs if the cluster needs them, and restarts
    the cluster, if there is one. A restriction that no command can lift is returned unchanged.
    """
    if restriction.cause not in LIFTABLE:
        return restriction
    # Drop the fix's closing reminder to restart, since the restart command is appended below.
    commands = [restrictions.with_profile(restriction).fix.removesuffix(THEN_RESTART)]
    # Under the tracer, images could switch users without subordinate IDs. With namespaces they
    # cannot, so that fix is added if it is a command.
    id_restriction = subordinate_id_restriction() if spec and spec.is_rootless_full else None
    if id_restriction and id_restriction.fix.startswith("sudo "):
        commands.append(id_restriction.fix)
    return restriction._replace(fix=" && ".join([*commands, RESTART] if spec else commands))


def restart_restriction(spec: ClusterSpec) -> Restriction | None:
    """Return a restriction if a running cluster lacks the namespaces that it would get now."""
    # Our AppArmor profile allows namespaces. This process may have it, and the supervisor not.
    supervisor = run_dir.supervisor_pid(spec.run) if apparmor_labels.has_own_profile() else None
    lacks_profile = supervisor and not apparmor_labels.has_own_profile(supervisor)
    lacks_namespaces = lacks_profile or recorded_network_failure(spec.run).startswith(LIFTABLE)
    if lacks_namespaces and not namespace_restriction():
        return Restriction("this cluster started before namespaces were allowed", RESTART)
    return None


def has_real_ids(spec: ClusterSpec) -> bool:
    """Return whether a cluster's pods run as subordinate IDs, or will when it starts."""
    return spec.is_rootless_full and os.geteuid() != 0 and not user_id_restriction(spec)


def user_id_restriction(spec: ClusterSpec | None) -> Restriction | None:
    """Return why a rootless cluster's images cannot switch users.

    A running cluster has only the subordinate IDs that the user had when its holder started.
    """
    host_restriction = subordinate_id_restriction()
    if spec is None or preflight.is_privileged() or (holder := rootless.running(spec)) is None:
        return host_restriction
    pid, network = holder
    if users.last_ids(pid).uid == 0:  # only root is mapped
        cause = "this cluster started without subordinate IDs, so images cannot switch users"
        if host_restriction is None:
            return Restriction(cause, RESTART)
        return Restriction(host_restriction.cause, f"{host_restriction.fix} && {RESTART}")
    # Real user IDs require the node agents to run in the holder's namespaces.
    if spec.is_rootless_full and not network.has_agents:
        return Restriction("an older version started the pods, without real user IDs", RESTART)
    return None


def cgroup_restriction() -> Restriction | None:
    """Return why a cluster that this user starts now could not enforce limits."""
    return delegation.restriction(is_privileged=preflight.is_privileged())


def linger_restriction() -> Restriction | None:
    """Return why a cluster that this user starts now would be stopped at logout."""
    login = _LOGIN_CGROUP.match(delegation.own_cgroup())
    if login is None:
        return None
    is_in_session = login["unit"] == "session-"
    if is_in_session and (login["uid"] == "0" or not _logout_kills()):
        return None
    cause = "systemd stops the cluster at logout"
    if os.geteuid() == 0:
        return Restriction(cause, "pybernetes up && pybernetes install")
    if not delegation.is_lingering():
        return Restriction(cause, 'sudo loginctl enable-linger "$USER"')
    # The cluster stays in the login session unless it can get a systemd scope of its own.
    if is_in_session and delegation.scope_restriction():
        return Restriction(cause, "pybernetes down && systemd-run --user --scope pybernetes up")
    return None


def _logout_kills() -> bool:
    """Return whether logind kills a session's processes at logout (KillUserProcesses)."""
    import subprocess

    logind = ("org.freedesktop.login1", "/org/freedesktop/login1", "org.freedesktop.login1.Manager")
    command = ("busctl", f"--timeout={LOGIND_TIMEOUT_S}", "get-property", *logind)
    if shutil.which("busctl") is None:
        return False
    result = subprocess.run([*command, "KillUserProcesses"], capture_output=True, check=False)
    return result.stdout.split() == [b"b", b"true"]  # "b" is D-Bus's boolean type
