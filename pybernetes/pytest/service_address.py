"""Finds the address at which a test on the host reaches a port of a Service.

With root, that is the cluster IP and the port itself. Without root, the proxy cannot listen on a
port below 1024 of the host, and each rootless mode has its own way around that.
"""

from pybernetes.cluster.spec import ClusterSpec
from pybernetes.linux import high_ports, rootless_network
from pybernetes.machinery.resource import Json
from pybernetes.testbed.operator import is_listening

FIRST_UNPRIVILEGED_PORT = 1024


def ready_subsets(endpoints: Json) -> list[Json]:
    """Return the subsets of an Endpoints object that have a ready address."""
    return [subset for subset in endpoints.get("subsets") or () if subset.get("addresses")]


async def on_host(
    cluster: ClusterSpec | None, cluster_ip: str, service_port: Json, endpoints: Json
) -> str:
    """Return the `host:port` for a port of a Service that has a ready endpoint."""
    number = service_port["port"]
    run_dir = cluster.run if cluster and cluster.has_rootless_network else None
    if cluster and cluster.has_private_cluster_ips:
        cluster_ip = high_ports.on_loopback(cluster_ip)
    # Without user namespaces, privileged ports are moved to high ones.
    moved_ports = high_ports.of(run_dir)
    real_port = moved_ports.real(cluster_ip, number) if moved_ports else number
    if real_port != number:
        return f"{cluster_ip}:{real_port}"
    # The cluster has its own network namespace, unless creating that failed. The host then reaches
    # a privileged port at that port plus a fixed offset.
    if run_dir and not rootless_network.failure(run_dir):
        return f"{cluster_ip}:{rootless_network.port_on_host(number)}"
    # The proxy may have been unable to open a privileged port.
    if number < FIRST_UNPRIVILEGED_PORT and not await is_listening(cluster_ip, number):
        return _endpoint_address(endpoints, service_port.get("name"))
    return f"{cluster_ip}:{number}"


def _endpoint_address(endpoints: Json, port_name: str | None) -> str:
    """Return the address of a ready pod, which bypasses the proxy."""
    subset = ready_subsets(endpoints)[0]
    number = next(port["port"] for port in subset["ports"] if port.get("name") == port_name)
    return f"{subset['addresses'][0]['ip']}:{number}"
