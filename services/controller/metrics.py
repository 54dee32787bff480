"""The controller's Prometheus metrics, with kube-controller-manager's names.

Source: Kubernetes pkg/controller/nodelifecycle/metrics.go, and client-go util/workqueue.
"""

from collections import Counter
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from pybernetes.api.core_v1 import Node
from pybernetes.client.informer import Informer
from pybernetes.client.leader import Elected
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.metrics import labelled
from pybernetes.component.workqueue_metrics import queue_metrics
from pybernetes.machinery import well_known
from pybernetes.machinery.conditions import is_ready

from .shell import controllers_of

if TYPE_CHECKING:
    from prometheus_client.core import Metric

PERCENT: Final = 100


class ControllerMetrics:
    """Collects the controller manager's metrics at scrape time."""

    def __init__(
        self,
        client: ObjectsClient,
        apiserver: str,
        nodes: Informer[Node],
        elected: Elected | None,
    ) -> None:
        """`elected` is None if leader election is disabled."""
        self._client = client
        self._apiserver = apiserver
        self._nodes = nodes
        self._elected = elected

    def collect(self) -> "Iterator[Metric]":
        controllers = controllers_of(self._client.progress)
        yield from queue_metrics((controller.name, controller.queue) for controller in controllers)
        yield from self._zone_metrics()
        yield from self._client.metrics(self._apiserver)
        if self._elected is not None:
            yield from self._elected.metrics()

    def _zone_metrics(self) -> "Iterator[Metric]":
        nodes = self._nodes.list()
        sizes = Counter(map(_zone, nodes))
        unready = dict.fromkeys(sizes, 0)
        for node in nodes:
            if not is_ready(node):
                unready[_zone(node)] += 1
        healths = {zone: PERCENT * (1 - unready[zone] / size) for zone, size in sizes.items()}
        for name, help, values in (
            ("zone_size", "Nodes.", sizes),
            ("unhealthy_nodes_in_zone", "Nodes that are not ready.", unready),
            ("zone_health", "Percentage of nodes that are ready.", healths),
        ):
            samples = [((zone,), float(value)) for zone, value in values.items()]
            yield labelled(f"node_collector_{name}", help, ("zone",), samples)


def _zone(node: Node) -> str:
    """Return a node's zone key in Kubernetes' format; "" without topology labels."""
    region = node.metadata.labels.get(well_known.REGION, "")
    zone = node.metadata.labels.get(well_known.ZONE, "")
    return f"{region}:\0:{zone}" if region or zone else ""
