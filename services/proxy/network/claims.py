"""Claims the proxy's address ranges, so that its routes and rules are found without any file."""

from pybernetes.linux import network_claims
from pybernetes.linux.fib_rules import list_rules
from pybernetes.linux.netlink import Netlink
from pybernetes.linux.network_claims import Claim, Purpose
from pybernetes.logs import get_logger

from ..config import Config, cluster_networks, has_host_bridge

log = get_logger("claims")


def add(config: Config) -> None:
    """Claim the ranges. This must precede the first change to the host. Blocks briefly."""
    if config.data_dir is None or not has_host_bridge(config):
        return
    table = network_claims.table_of(config.data_dir)
    networks = cluster_networks(config)
    claims = [
        Claim(table, Purpose.PODS, networks.pods),
        Claim(table, Purpose.SERVICES, networks.services),
    ]
    if config.local_bridge:
        claims.insert(0, Claim(table, Purpose.ISOLATION, networks.pods))
    try:
        with Netlink() as kernel:
            has_policy_routing = bool(list_rules(kernel))
        if has_policy_routing:
            network_claims.add(claims)
    except OSError as error:
        log.warning("cannot mark the cluster's routes and rules as its own", error=str(error))
