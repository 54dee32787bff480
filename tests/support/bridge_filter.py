"""Makes a cluster's bridge behave as on a kernel without br_netfilter. Needs root."""

from pybernetes.cluster import run_dir
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.linux.bridge_filter import BRIDGE_SYSCTLS, is_bridge_filtered

from .local_cluster import run


def in_bridge_namespace(spec: ClusterSpec, *command: str) -> str:
    """Run a command in the network namespace of a cluster's bridge."""
    holder = run_dir.pid_of(spec.run, "network")
    return run(*(["nsenter", f"--net=/proc/{holder}/ns/net"] if holder else []), *command)


def turn_off_bridge_filter(spec: ClusterSpec, *, is_in_own_network: bool = False) -> None:
    """Keep bridged packets from the firewall, until one of root's node agents starts.

    The sysctl for all bridges stays as it is in the machine's own network.
    """
    if not is_bridge_filtered():
        return
    in_bridge_namespace(
        spec, "ip", "link", "set", spec.bridge, "type", "bridge", "nf_call_iptables", "0"
    )
    if is_in_own_network or run_dir.pid_of(spec.run, "network"):
        in_bridge_namespace(spec, "sh", "-c", f"echo 0 >{BRIDGE_SYSCTLS}/bridge-nf-call-iptables")
