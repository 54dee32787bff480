"""A pod's hostname and its /etc/hosts. Pure.

Source: kubelet, pkg/kubelet/kubelet_pods.go (GeneratePodHostNameAndDomain, ensureHostsFile).
"""

from pybernetes.api.core_v1 import Pod
from pybernetes.contracts.dns_names import HOST_NAMES
from pybernetes.primitives.dataclass import dataclass

HOSTNAME_MAX = 63
KERNEL_NAME_MAX = 64
MANAGED = """\
# Kubernetes-managed hosts file.
127.0.0.1\tlocalhost
::1\tlocalhost ip6-localhost ip6-loopback
fe00::0\tip6-localnet
fe00::0\tip6-mcastprefix
fe00::1\tip6-allnodes
fe00::2\tip6-allrouters
"""
MANAGED_HOST_NETWORK = "# Kubernetes-managed hosts file (host network).\n"


@dataclass(frozen=True, slots=True)
class Name:
    """A pod's hostname, and the domain given by its subdomain."""

    host: str
    domain: str = ""

    @property
    def full(self) -> str:
        """The FQDN, or only the hostname if there is no domain."""
        return f"{self.host}.{self.domain}" if self.domain else self.host


def name_of(pod: Pod, cluster_domain: str) -> Name:
    """Return a pod's hostname and domain.

    Kubernetes: `GeneratePodHostNameAndDomain`.
    """
    spec = pod.spec
    if spec.hostname_override:
        return Name(_truncate(spec.hostname_override))
    domain = f"{spec.subdomain}.{pod.metadata.namespace}.svc.{cluster_domain}"
    return Name(_truncate(spec.hostname or pod.metadata.name), domain if spec.subdomain else "")


def kernel_name(pod: Pod, name: Name) -> str:
    """Return the pod's kernel hostname. Raises ValueError if the FQDN is too long."""
    if not pod.spec.set_hostname_as_fqdn:
        return name.host
    if len(name.full) > KERNEL_NAME_MAX:
        raise ValueError(
            "failed to construct FQDN from pod hostname and cluster domain, FQDN"
            f" {name.full} is too long ({KERNEL_NAME_MAX} characters is the max,"
            f" {len(name.full)} characters requested)"
        )
    return name.full


def hosts(pod: Pod, name: Name, ip: str, node_hosts: str, *, shares_network: bool) -> str:
    """Return a pod's /etc/hosts; `node_hosts` is the node's file, for hostNetwork pods.

    `shares_network` means that the runtime puts even ordinary pods in the host's network. They
    lack cluster DNS, so unlike in Kubernetes the file also has the names for the machine itself
    (`HOST_NAMES`, such as `host.docker.internal`).
    """
    if pod.spec.host_network:
        text = MANAGED_HOST_NETWORK + node_hosts
    else:
        names = f"{name.full}\t{name.host}" if name.domain else name.host
        text = f"{MANAGED}{ip}\t{names}\n"
    aliases = pod.spec.host_aliases
    if shares_network:
        aliased = {hostname for alias in aliases for hostname in alias.hostnames}
        text += "".join(f"127.0.0.1\t{host}\n" for host in HOST_NAMES if host not in aliased)
    if aliases:
        text += "\n# Entries added by HostAliases.\n"
    return text + "".join("\t".join((alias.ip, *alias.hostnames)) + "\n" for alias in aliases)


def node_hostname(node_name: str) -> str:
    """Return the hostname of a node's hostNetwork pods."""
    return _truncate(node_name)


def with_node_names(machine_hosts: str, hostname: str, node_ip: str, gateway_ip: str) -> str:
    """Return the /etc/hosts of a node that has its own hostname: the machine's, and that name.

    A node with its own network reaches the host at `gateway_ip`, which is otherwise empty.
    """
    text = machine_hosts.removesuffix("\n") + f"\n{node_ip}\t{hostname}\n"
    if gateway_ip:
        text += "".join(f"{gateway_ip}\t{name}\n" for name in HOST_NAMES)
    return text


def _truncate(name: str) -> str:
    return name if len(name) <= HOSTNAME_MAX else name[:HOSTNAME_MAX].rstrip("-.")
