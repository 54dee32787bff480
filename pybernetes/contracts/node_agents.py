"""The Node annotations that the node agent shares with other components."""

from typing import Final

ADDRESS: Final = "pybernetes.io/agent"
"""The agent's `host:port`, if the Node's status does not give it: the agent serves several nodes,
or a cloud controller manager owns the addresses."""

# These two are normally the Node's InternalIP and ExternalIP. They are set as annotations only if a
# cloud controller manager owns the Node's addresses.
NODE_IP: Final = "pybernetes.io/node-ip"
"""The node's IP, at which its agent and its node ports listen."""
MACHINE_IP: Final = "pybernetes.io/machine-ip"
"""The IP of the machine that the node runs on."""

OWN_NETWORK: Final = "pybernetes.io/own-network"
"""Set if the node has a network namespace of its own, and so shares no ports with its machine."""

NEIGHBORS: Final = "pybernetes.io/neighbors"
"""The CIDR of the machines that the node's machine reaches without VXLAN."""

REFRESH_TOKENS: Final = "pybernetes.io/refresh-tokens"
"""Setting this annotation to a new value makes the agent refresh its pods' projected ServiceAccount
tokens.
"""
TOKENS_REFRESHED: Final = "pybernetes.io/tokens-refreshed"
"""The agent copies the REFRESH_TOKENS value to this annotation once the tokens are refreshed."""
CA: Final = "pybernetes.io/ca"
"""On a node that joined with a bootstrap kubeconfig: the name of the CA in that kubeconfig."""

SIZE_NOT_ENFORCED: Final = "pybernetes.io/size-not-enforced"
"""Why cgroups do not hold the node's pods to its --node-cpu or --node-memory."""

RELAYED_METRICS: Final = "pybernetes.io/relayed-metrics"
"""The Prometheus jobs on the node's machine, comma-separated.

The agent relays the metrics of each at /metrics/relay/JOB.
"""


def machine_part(boot_id: str) -> str:
    """Return the part of a Node's boot ID that all nodes of a machine share.

    The last group changes when the node alone reboots, after `pybernetes node stop`.
    """
    return boot_id.rpartition("-")[0] or boot_id
