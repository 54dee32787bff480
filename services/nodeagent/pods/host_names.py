"""A pod's hostname and /etc/hosts, which with hostNetwork depend on the machine and runtime."""

from pathlib import Path
from socket import gethostname

from pybernetes.api.core_v1 import Pod
from pybernetes.linux.files import read_host_text

from ..config import Config
from ..core.pods import hosts
from ..runtime.protocol import ContainerRuntime

HOSTS = Path("/etc/hosts")


def hostname(pod: Pod, config: Config, runtime: ContainerRuntime) -> str:
    """Return a pod's hostname. Raises ValueError if it is too long."""
    if not pod.spec.host_network:
        return hosts.kernel_name(pod, hosts.name_of(pod, config.cluster_domain))
    return hosts.node_hostname(config.node_name) if _names_node(runtime) else gethostname()


def hosts_file(pod: Pod, ip: str, config: Config, runtime: ContainerRuntime) -> str:
    """Return a pod's /etc/hosts."""
    node_hosts = read_host_text(HOSTS) if pod.spec.host_network else ""
    if pod.spec.host_network and _names_node(runtime):
        node_hosts = hosts.with_node_names(
            node_hosts,
            hostname=hosts.node_hostname(config.node_name),
            node_ip=config.node_ip,
            gateway_ip=config.gateway_ip if runtime.has_node_network else "",
        )
    name = hosts.name_of(pod, config.cluster_domain)
    return hosts.hosts(pod, name, ip, node_hosts, shares_network=runtime.shares_network)


def _names_node(runtime: ContainerRuntime) -> bool:
    """Other runtimes put a hostNetwork pod into the machine's UTS namespace."""
    return runtime.name == "process"
