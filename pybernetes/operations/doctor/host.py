"""The checks of `pybernetes doctor` for this Linux host and the current user.

They need no cluster, and change nothing.
"""

import os
import resource
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from typing import Final

from pybernetes import own_process
from pybernetes.cluster import (
    data_dirs,
    file_systems,
    host_isolation,
    host_network,
    preflight,
    rootless,
)
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.linux import apparmor
from pybernetes.linux.bridge_filter import is_bridge_filtered
from pybernetes.linux.libc import libc
from pybernetes.machinery.host_restrictions import (
    APPARMOR,
    NO_BRIDGE_FILTER,
    SANDBOX,
    UNPRIVILEGED_CONTAINER,
    WITHOUT_PRIVILEGES,
    Restriction,
)

from .checks import ERROR, OK, WARNING, Check, check

OPEN_FILES_MIN: Final = 4096
"""The minimum open file limit; the proxy needs two to six descriptors per Service connection."""
INOTIFY_FREE_MIN: Final = 16
"""Free inotify instances. A node needs up to three, as do many pods; the limit is per user."""
IN_DELETE_SELF: Final = 0x400
AFFECTS_ONLY_LIMITS: Final = "this affects only CPU limits, and pods run without them"


def checks(spec: ClusterSpec | None, *, is_up: bool) -> Iterator[Check]:
    """Yield the checks for a cluster; if `spec` is None, for one that is yet to be created."""
    running_spec = spec if is_up else None
    namespace_problem = host_isolation.namespace_restriction()
    is_traced = bool(namespace_problem) and host_isolation.is_traced()
    yield _check_namespaces(namespace_problem, running_spec, is_traced=is_traced)
    # In an unprivileged container or a sandbox, not even sudo can lift a restriction.
    is_confined = namespace_problem in (UNPRIVILEGED_CONTAINER, SANDBOX)
    is_privileged = preflight.is_privileged()
    if not is_privileged and not is_confined:
        yield _check_user_ids(spec, is_traced=is_traced)
    yield _check_cgroups(confinement=namespace_problem if is_confined else None)
    yield check("logout", host_isolation.linger_restriction(), "clusters keep running", WARNING)
    # Only a privileged cluster connects its pods to a bridge in the host's network.
    is_bridged = spec.privileged if spec else is_privileged
    yield from _check_firewall(running_spec, is_bridged=is_bridged)
    if not is_confined:
        yield _check_network_policies(spec, up_may_load=is_bridged and not is_up)
    yield from _check_routes(spec, is_privileged=is_privileged)
    yield from _check_file_systems(spec)
    yield file_limit()
    yield check("inotify", _inotify_restriction(), "instances and watches are free", WARNING)


def _check_user_ids(spec: ClusterSpec | None, *, is_traced: bool) -> Check:
    restriction = host_isolation.user_id_restriction(spec)
    if restriction and is_traced:
        restriction = restriction._replace(cause=f"{restriction.cause} once pods are isolated")
    return check("user-ids", restriction, "images can switch users", WARNING)


def _check_cgroups(confinement: Restriction | None) -> Check:
    """Check that cgroups work. If not, blame the `confinement`: a container or sandbox, if any."""
    restriction = host_isolation.cgroup_restriction()
    if restriction:
        cause, fix = confinement or restriction
        restriction = Restriction(f"{cause}; {AFFECTS_ONLY_LIMITS}", fix)
    return check("cgroups", restriction, "limits are enforced", WARNING)


def _check_namespaces(
    restriction: Restriction | None, running_spec: ClusterSpec | None, *, is_traced: bool
) -> Check:
    """Check that namespaces are allowed.

    For a running cluster, a restriction is only a warning, because a separate check examines its
    pods.
    """
    if restriction is None:
        # The cluster needs a restart if it started before namespaces were allowed.
        outdated = host_isolation.restart_restriction(running_spec) if running_spec else None
        return check("namespaces", outdated, "available", WARNING)
    cause, fix = host_isolation.with_restart(restriction, running_spec)
    if cause == APPARMOR.cause:
        profile = apparmor.file_for(own_process.script())
        if os.path.exists(profile):
            cause += f", and the profile {profile} is not in effect"
    if is_traced:
        return Check("namespaces", WARNING, f"{cause}, so pods are only partly isolated", fix)
    return Check(
        "namespaces", WARNING if running_spec else ERROR, f"{cause}. {WITHOUT_PRIVILEGES}", fix
    )


def _check_firewall(running_spec: ClusterSpec | None, *, is_bridged: bool) -> list[Check]:
    if running_spec and (restrictions := host_network.firewall_restrictions(running_spec)):
        return [Check("firewall", ERROR, *restriction) for restriction in restrictions]
    names = ", ".join(host_network.firewalls())
    if not names:
        return [Check("firewall", OK, "none found")]
    if not is_bridged:
        return [Check("firewall", OK, f"{names}; a rootless cluster needs no rules")]
    state = "open for pods" if running_spec else "`up` opens it for pods, or prints the rule to add"
    return [Check("firewall", OK, f"{names}; {state}")]


def _check_network_policies(spec: ClusterSpec | None, *, up_may_load: bool) -> Check:
    """Check for the kernel module that a cluster without node networks needs."""
    from pybernetes.services.proxy.firewall import host_firewall

    if spec:
        has_node_networks = spec.has_node_networks
    else:  # root's `up` may choose Docker
        has_node_networks = not up_may_load and host_isolation.routing_restriction() is None
    if has_node_networks:
        return Check("policies", OK, "node networks need no br_netfilter")
    if is_bridge_filtered():
        return Check("policies", OK, "br_netfilter is loaded")
    if up_may_load:
        with suppress(OSError):  # no modprobe, or no such module
            host_firewall.modprobe("--dry-run", "br_netfilter")
            return Check("policies", OK, "`up` loads br_netfilter")
    cause, fix = NO_BRIDGE_FILTER
    effect = "NetworkPolicies and node faults need it without node networks"
    return Check("policies", WARNING, f"{cause}; {effect}", fix)


def _check_routes(spec: ClusterSpec | None, *, is_privileged: bool) -> list[Check]:
    if spec:
        route_checks = [
            Check("routes", ERROR, *restriction)
            for restriction in host_network.route_restrictions(spec)
        ]
        return route_checks or [
            Check("routes", OK, f"pods {rootless.pod_cidr(spec)}, Services {spec.service_cidr}")
        ]
    try:
        pods, services = host_network.free_cidrs(privileged=is_privileged)
    except ClusterError as error:
        fix = "disconnect a VPN, or give `up` two unused /16 ranges: --pod-cidr and --service-cidr"
        return [Check("routes", ERROR, str(error), fix)]
    return [Check("routes", OK, f"a new cluster gets {pods} and {services}")]


def _check_file_systems(spec: ClusterSpec | None) -> list[Check]:
    try:
        problems = file_systems.cluster_problems(spec or _new_cluster())
    except (ClusterError, OSError) as error:  # no home directory, or another user's cluster
        return [Check("filesystem", WARNING, f"not checked: {error}")]
    if not problems:
        return [Check("filesystem", OK, "the data directory and the image store are suitable")]
    return [
        Check("filesystem", ERROR if problem.is_fatal else WARNING, *problem.restriction)
        for problem in problems
    ]


def _new_cluster() -> ClusterSpec:
    """Return the cluster that `up` would create."""
    return ClusterSpec(data_dirs.home(), privileged=preflight.is_privileged())


def file_limit() -> Check:
    """Check the hard limit on open files; services raise their soft limit themselves."""
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    if limit >= OPEN_FILES_MIN:
        return Check("open-files", OK, f"the limit is {limit}")
    cause = f"the limit of {limit} open files allows only a few connections through Services"
    return Check("open-files", WARNING, cause, "sudo prlimit --pid $$ --nofile=1024:524288")


def _inotify_restriction() -> Restriction | None:
    """Try to get some instances and a watch: the kernel does not report how many are in use."""
    with ExitStack() as instances:
        for _ in range(INOTIFY_FREE_MIN):
            instance = libc.inotify_init1(os.O_CLOEXEC)
            if instance < 0:
                return _low_inotify_limit("instances")
            instances.callback(os.close, instance)
        if libc.inotify_add_watch(instance, b"/", IN_DELETE_SELF) < 0:
            return _low_inotify_limit("watches")
    return None


def _low_inotify_limit(limit_name: str) -> Restriction:
    with open(f"/proc/sys/fs/inotify/max_user_{limit_name}") as file:
        limit = int(file.read())
    return Restriction(
        f"this user is running out of inotify {limit_name}, so pods may fail to watch files",
        f"sudo sysctl fs.inotify.max_user_{limit_name}={max(4 * limit, 512)}",
    )
