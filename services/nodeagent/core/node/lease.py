"""The Lease that a real or simulated node renews as its heartbeat. Pure."""

from datetime import datetime
from typing import Final

from pybernetes.machinery import timestamps
from pybernetes.machinery.resource import Json

LEASE_NAMESPACE: Final = "kube-node-lease"


def lease_patch(node_name: str, node_uid: str, duration_s: int, now: datetime) -> Json:
    """Return the merge patch that renews a node's Lease.

    With `metadata.name` added, it is also the manifest that creates the Lease.
    """
    owner = {"apiVersion": "v1", "kind": "Node", "name": node_name, "uid": node_uid}
    spec = {
        "holderIdentity": node_name,
        "leaseDurationSeconds": duration_s,
        "renewTime": timestamps.format_micro(now),
    }
    return {"metadata": {"ownerReferences": [owner]}, "spec": spec}
