"""What this host or an explicit setting keeps a cluster from doing as Kubernetes does.

`up`, `pybernetes kind` and the pytest plugin name each such limit once, with its fix.
"""

from collections.abc import Iterator
from typing import Final

from pybernetes.cluster.settings import LOOPBACK
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.linux.bridge_filter import is_bridge_filtered
from pybernetes.machinery.host_restrictions import (
    NO_BRIDGE_FILTER,
    NO_RAW_SOCKETS,
    NO_RAW_SOCKETS_MARKER,
    RESTART,
    USE_POD_NETWORK,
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
NO_LIMITS: Final = "CPU and memory limits are not enforced"
HOST_NETWORK_EFFECT: Final = (
    "pods have no cluster DNS or NetworkPolicies, and other machines can reach their ports"
)
ON_HOST_NETWORK: Final = Restriction("pods share the host's network", USE_POD_NETWORK)


def limits(spec: ClusterSpec) -> list[str]:
    """Return one line for each limit of a running cluster."""
    if not spec.nodes or spec.runtime == "fake":  # no container runs
        return []
    return [f"{PREFIX}{restriction}" for restriction in _restrictions(spec)]


def _restrictions(spec: ClusterSpec) -> Iterator[Restriction]:
    # These modules work only on Linux.
    from pybernetes.cluster import host_isolation
    from pybernetes.linux import rootless_network

    if not (spec.privileged or spec.has_rootless_network):
        yield from _restrictions_on_host_network(spec)
        return
    if not spec.privileged and not spec.has_private_cluster_ips:
        cause = f"this cluster has the Service range {spec.service_cidr}, which cannot change"
        new_cluster = Restriction(cause, "pybernetes up --name other")
        yield new_cluster.with_effect("pods see loopback ClusterIPs")
    if not spec.privileged and rootless_network.failure(spec.run):
        lacks = "pods have no isolation, resource limits, NetworkPolicies or private pod IPs"
        kept_volumes = "an image's VOLUME below a mount keeps its files"
        effect = f"{lacks}, {SHARED_PORTS}, {kept_volumes}, and {EARLY_ACCEPT}"
        yield _why_no_namespaces(spec).with_effect(effect)
        return
    if no_cgroups := host_isolation.cgroup_restriction():
        yield no_cgroups.with_effect(NO_LIMITS)
    if spec.is_rootless_full and (no_user_ids := host_isolation.user_id_restriction(spec)):
        yield no_user_ids.with_effect("pods have no real user IDs")
    if not is_bridge_filtered():
        yield NO_BRIDGE_FILTER.with_effect("NetworkPolicies are not enforced")
    if early_accept := connect_restriction(spec):
        yield early_accept
    if not spec.has_node_networks:
        unreachable = "" if spec.privileged else f", and {NO_CLUSTER_NETWORK}"
        yield _why_no_node_networks(spec).with_effect(SHARED_PORTS + unreachable)
    if not spec.privileged:
        yield Restriction("the cluster is rootless", USE_ROOT).with_effect(EARLY_ACCEPT_ON_HOST)


def _restrictions_on_host_network(spec: ClusterSpec) -> Iterator[Restriction]:
    from pybernetes.cluster import host_isolation

    yield ON_HOST_NETWORK.with_effect(HOST_NETWORK_EFFECT)
    restriction: Restriction | None
    if forbidden := host_isolation.namespace_restriction():
        restriction = host_isolation.with_restart(forbidden, spec)
    else:  # the cluster may have started before the host allowed namespaces
        restriction = host_isolation.restart_restriction(spec)
    if restriction:
        yield restriction.with_effect("pods have no isolation or resource limits")
    elif no_cgroups := host_isolation.cgroup_restriction():
        yield no_cgroups.with_effect(NO_LIMITS)


def _why_no_node_networks(spec: ClusterSpec) -> Restriction:
    """Return why the nodes of a cluster with a pod network have no networks of their own."""
    from pybernetes.cluster import host_isolation, preflight

    if spec.machine or spec.api_address != LOOPBACK:
        cause = "other machines can join this cluster"
        return Restriction(cause, "pybernetes up --name other")
    if spec.privileged and preflight.known_runtime(spec) != "process":
        cause = "only the process runtime gives each node a network"
        return Restriction(cause, "pybernetes up --runtime process --name other")
    if no_routing := host_isolation.routing_restriction():
        return no_routing
    if spec.keeps_shared_network:
        cause = "this cluster keeps the network settings of an earlier version"
        return Restriction(cause, f"{RESTART} --strict")
    return Restriction("an earlier version has started this cluster", RESTART)


def _why_no_namespaces(spec: ClusterSpec) -> Restriction:
    """Return why a rootless cluster has failed to set up its pod network."""
    from pybernetes.cluster import host_isolation
    from pybernetes.linux import rootless_network

    if forbidden := host_isolation.namespace_restriction():
        return host_isolation.with_restart(forbidden, spec)
    other_failure = Restriction(rootless_network.failure(spec.run), USE_ROOT)
    return host_isolation.restart_restriction(spec) or other_failure


def connect_restriction(spec: ClusterSpec) -> Restriction | None:
    """Return why a pod can connect to a Service before any of the Service's pods has accepted."""
    from pybernetes.linux import rootless_network

    if not (spec.privileged or spec.has_rootless_network):
        return ON_HOST_NETWORK.with_effect(EARLY_ACCEPT)
    if not spec.privileged and rootless_network.failure(spec.run):
        return _why_no_namespaces(spec).with_effect(EARLY_ACCEPT)
    if (spec.data_dir / "proxy" / NO_RAW_SOCKETS_MARKER).exists():
        return NO_RAW_SOCKETS.with_effect(EARLY_ACCEPT)
    return None
