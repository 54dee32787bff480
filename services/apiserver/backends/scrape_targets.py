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
    """Return the Prometheus scrape targets, omitting simulated nodes, which have no kubelet API."""
    real = Selection(by_labels=labels.parse(f"!{node_labels.SIMULATED}"))
    nodes = caches.of(NODES).select(paths.prefix(NODES), real)
    return orjson.dumps(list(groups(local, (node.tree() for node in nodes))))
