"""Undoes the proxy's changes to the host: with its configuration, or else by its claims.

`pybernetes.linux.network_claims` describes the claims, and `network/claims.py` makes them.
"""

from pybernetes.linux import network_claims
from pybernetes.linux.network_claims import Claim, Purpose

from .config import Config, cluster_networks, has_host_bridge
from .core.firewall import isolation_table
from .faults import trigger as faults
from .firewall.nftables import Nftables
from .firewall.pod_network import Firewall
from .network import anyip, machines, routing_rules
from .network.port_rules import PortRules
from .network.service_networks import ServiceNetworks
from .policy import trigger as policies
from .sync import snapshot


def remove_all(config: Config) -> None:
    """Remove the proxy's files, kernel routes and firewall rules. Raises OSError."""
    if config.data_dir is not None:
        snapshot.remove(config.data_dir)
    if config.handover_socket is not None:
        config.handover_socket.unlink(missing_ok=True)
    _remove_for_services(config)
    _remove_for_pods(config)
    if config.data_dir is not None and has_host_bridge(config):
        for claim in network_claims.of(config.data_dir):
            network_claims.release(claim)


def remove_claimed(claim: Claim, local_bridge: str) -> None:
    """Remove the routes and rules that a claim stands for. Raises OSError.

    `local_bridge` is the value that the proxy had for the flag of that name.
    """
    cidr = str(claim.network)
    match claim.purpose:
        case Purpose.SERVICES:
            _remove_for_services(Config(service_cidr=cidr))
        case Purpose.PODS:
            _remove_for_pods(Config(cluster_cidr=cidr, local_bridge=local_bridge))
        case Purpose.ISOLATION:
            Nftables().remove(isolation_table(local_bridge))


def _remove_for_services(config: Config) -> None:
    """Remove what is named after the Service network."""
    if has_host_bridge(config):
        networks = cluster_networks(config)
        ServiceNetworks(networks, Firewall(config), PortRules(networks.services)).remove()
    anyip.remove(config.service_cidr)


def _remove_for_pods(config: Config) -> None:
    """Remove what is named after the pod network or its bridge."""
    if has_host_bridge(config):
        routing_rules.set_pod_rules(cluster_networks(config).pods, are_wanted=False)
    if anyip.is_needed(config.service_cidr):
        machines.KernelRoutes(config).remove()
    Firewall(config).remove()
    policies.remove(config)
    faults.remove(config)
