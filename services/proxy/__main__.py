"""Start pybernetes-proxy, or undo its changes to the host (`--cleanup true`)."""

import os
import sys

from pybernetes.component.config import ConfigError, parse
from pybernetes.component.run import run
from pybernetes.linux.descriptors import raise_descriptor_limit

from .app import start
from .config import Config, cluster_networks, has_host_bridge, with_node_settings
from .faults import trigger as faults
from .firewall.pod_network import Firewall
from .network import anyip, machines, routing_rules
from .network.port_rules import PortRules
from .network.service_networks import ServiceNetworks
from .policy import trigger as policies
from .sync import snapshot

PROGRAM = "pybernetes-proxy"


def main() -> int:
    """Run until SIGTERM; return the exit code."""
    try:
        config = parse(Config, PROGRAM, sys.argv[1:], os.environ)
    except ConfigError as error:
        sys.stderr.write(f"{PROGRAM}: {error}\n")
        return 2
    if config.cleanup:
        _clean_up(with_node_settings(config))
        return 0
    raise_descriptor_limit()  # each relayed connection takes two file descriptors
    return run(PROGRAM, Config, start)


def _clean_up(config: Config) -> None:
    """Remove the proxy's files, kernel routes and firewall rules."""
    if config.data_dir is not None:
        snapshot.remove(config.data_dir)
    if config.handover_socket is not None:
        config.handover_socket.unlink(missing_ok=True)
    if has_host_bridge(config):
        networks = cluster_networks(config)
        ServiceNetworks(networks, Firewall(config), PortRules(networks.services)).remove()
        routing_rules.set_pod_rule(networks.pods, is_wanted=False)
    anyip.remove(config.service_cidr)  # the route that makes all cluster IPs local addresses
    if anyip.is_needed(config.service_cidr):  # the Service network is outside 127.0.0.0/8
        machines.KernelRoutes(config).remove()  # the routes to pods on other machines
    Firewall(config).remove()
    policies.remove(config)
    faults.remove(config)


if __name__ == "__main__":
    sys.exit(main())
