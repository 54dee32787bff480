"""What this host or an explicit setting keeps a cluster from doing as Kubernetes does.

`up`, `pybernetes kind` and the pytest plugin name each such limit once, with its fix. A gap
(`contracts/gaps.py`) is not among them, because the cluster refuses what relies on it.
"""

from collections.abc import Iterator
from typing import Final

from pybernetes.cluster.settings import LOOPBACK
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.machinery.host_restrictions import (
    FIXES_IN_PYTEST,
    NEW_CLUSTER,
    NO_RAW_SOCKETS,
    NO_RAW_SOCKETS_MARKER,
    ON_HOST_NETWORK,
    REFUSE_GAPS,
    RESTART,
    USE_ROOT,
    Restriction,
)

PREFIX: Final = "Not strict: "
"""The start of each line. The pytest plugin finds the lines in the output of `up` by it."""
SHARED_PORTS: Final = "hostNetwork pods share the machine's ports"
NO_CLUSTER_NETWORK: Final = "reach no cluster DNS, pod IP or private ClusterIP"
EARLY_ACCEPT: Final = "connect() to a Service succeeds even if its pod refuses"
EARLY_ACCEPT_ON_HOST: Final = (
    "connect() from the host to a Service succeeds even if its pod refuses"
)
NO_CPU_LIMITS: Final = "CPU limits are not enforced"
NO_ISOLATION: Final = "pods have only partial isolation, and no CPU limit or size limit on /dev/shm"
ONE_USER: Final = "a container can read the private files of its image's other users"
HOST_NETWORK_EFFECT: Final = "pods have no cluster DNS, and other machines can reach their ports"


def limits(spec: ClusterSpec, *, for_pytest: bool = False) -> list[str]:
    """Return one line for each limit of a running cluster."""
    if not spec.nodes or spec.runtime == "fake":  # no container runs
        return []
    restrictions = _restrictions(spec, to_restart=None if for_pytest else spec)
    format_line = _format_for_pytest if for_pytest else str
    return [PREFIX + format_line(restriction) for restriction in restrictions]


def _format_for_pytest(restriction: Restriction) -> str:
    fix = FIXES_IN_PYTEST.get(restriction.fix, restriction.fix)
    return str(restriction._replace(fix=fix)) if fix else f"{restriction.cause}."


def _restrictions(spec: ClusterSpec, to_restart: ClusterSpec | None) -> Iterator[Restriction]:
    """Yield the limits. A fix that changes the host ends by restarting `to_restart`, if given."""
    # These modules work only on Linux.
    from pybernetes.cluster import host_isolation
    from pybernetes.linux import rootless_network

    if spec.accept_gaps:
        accepted = Restriction(f"the cluster accepts the gaps {spec.accept_gaps}", REFUSE_GAPS)
        yield accepted.with_effect("a field that this host cannot enforce may be ignored")
    if not (spec.privileged or spec.has_rootless_network):
        yield from _restrictions_on_host_network(spec, to_restart)
        return
    if not spec.privileged and not spec.has_private_cluster_ips:
        cause = f"this cluster has the Service range {spec.service_cidr}, which cannot change"
        yield Restriction(cause, NEW_CLUSTER).with_effect("pods see loopback ClusterIPs")
    if not spec.privileged and rootless_network.failure(spec.run):
        effect = f"{NO_ISOLATION}; pod IPs are not private, {SHARED_PORTS}, and {EARLY_ACCEPT}"
        yield _why_no_namespaces(spec, to_restart).with_effect(effect)
        return
    if no_cgroups := host_isolation.cgroup_restriction():
        yield no_cgroups.with_effect(NO_CPU_LIMITS)
    if spec.is_rootless_full and (no_user_ids := host_isolation.user_id_restriction(to_restart)):
        yield no_user_ids.with_effect(ONE_USER)
    if early_accept := connect_restriction(spec):
        yield early_accept
    if not spec.has_node_networks:
        unreachable = "" if spec.privileged else f", and {NO_CLUSTER_NETWORK}"
        yield _why_no_node_networks(spec).with_effect(SHARED_PORTS + unreachable)
    if not spec.privileged:
        yield Restriction("the cluster is rootless", USE_ROOT).with_effect(EARLY_ACCEPT_ON_HOST)


def _restrictions_on_host_network(
    spec: ClusterSpec, to_restart: ClusterSpec | None
) -> Iterator[Restriction]:
    from pybernetes.cluster import host_isolation

    yield ON_HOST_NETWORK.with_effect(HOST_NETWORK_EFFECT)
    restriction: Restriction | None
    if forbidden := host_isolation.namespace_restriction():
        restriction = host_isolation.with_restart(forbidden, to_restart)
    else:  # the cluster may have started before the host allowed namespaces
        restriction = host_isolation.restart_restriction(spec)
    if restriction:
        yield restriction.with_effect(NO_ISOLATION)
    elif no_cgroups := host_isolation.cgroup_restriction():
        yield no_cgroups.with_effect(NO_CPU_LIMITS)


def _why_no_node_networks(spec: ClusterSpec) -> Restriction:
    """Return why the nodes of a cluster with a pod network have no networks of their own."""
    from pybernetes.cluster import host_isolation, preflight

    if spec.machine or spec.api_address != LOOPBACK:
        cause = "other machines can join this cluster"
        return Restriction(cause, NEW_CLUSTER)
    if spec.privileged and preflight.known_runtime(spec) != "process":
        cause = "only the process runtime gives each node a network"
        return Restriction(cause, "pybernetes up --runtime process --name other")
    if no_routing := host_isolation.routing_restriction():
        return no_routing
    if spec.keeps_shared_network:
        cause = "this cluster keeps the network settings of an earlier version"
        return Restriction(cause, f"{RESTART} --strict")
    return Restriction("an earlier version has started this cluster", RESTART)


def _why_no_namespaces(spec: ClusterSpec, to_restart: ClusterSpec | None) -> Restriction:
    """Return why a rootless cluster has failed to set up its pod network."""
    from pybernetes.cluster import host_isolation
    from pybernetes.linux import rootless_network

    if forbidden := host_isolation.namespace_restriction():
        return host_isolation.with_restart(forbidden, to_restart)
    other_failure = Restriction(rootless_network.failure(spec.run), USE_ROOT)
    return host_isolation.restart_restriction(spec) or other_failure


def connect_restriction(spec: ClusterSpec) -> Restriction | None:
    """Return why a pod can connect to a Service before any of the Service's pods has accepted."""
    from pybernetes.linux import rootless_network

    if not (spec.privileged or spec.has_rootless_network):
        return ON_HOST_NETWORK.with_effect(EARLY_ACCEPT)
    if not spec.privileged and rootless_network.failure(spec.run):
        return _why_no_namespaces(spec, to_restart=spec).with_effect(EARLY_ACCEPT)
    if (spec.data_dir / "proxy" / NO_RAW_SOCKETS_MARKER).exists():
        return NO_RAW_SOCKETS.with_effect(EARLY_ACCEPT)
    return None
