"""Reads the Nodes for /metrics/targets from the watch cache, so it works without the store."""

from collections.abc import Sequence

import orjson

from pybernetes.contracts.metrics_targets import Target
from pybernetes.machinery import labels
from pybernetes.rules import node_labels

from ..core.scrape_targets import groups
from ..core.watching.selection import Selection
from ..storage import paths
from ..storage.cache import Caches
from .resource_metrics import NODES


def scrape_targets(local: Sequence[Target], caches: Caches) -> bytes:
    """Return the targets as JSON, for Prometheus' HTTP service discovery.

    They are the `local` components, each Node's kubelet, and the components whose metrics a kubelet
    relays. Simulated nodes are omitted, because they have no kubelet API.
    """
    not_simulated = Selection(by_labels=labels.parse(f"!{node_labels.SIMULATED}"))
    nodes = caches.of(NODES).select(paths.prefix(NODES), not_simulated)
    decoded_nodes = (node.tree() for node in nodes)
    return orjson.dumps(list(groups(local, decoded_nodes)))
