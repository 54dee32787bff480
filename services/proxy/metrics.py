"""The proxy's Prometheus metrics, with kube-proxy's names so that its dashboard works.

Source: Kubernetes pkg/proxy/metrics/metrics.go.
"""

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final

from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import Clock
from pybernetes.component.metrics import counter, gauge, labelled, labelled_histogram

from .relay.engine import Engine
from .sync.syncs import Syncs

if TYPE_CHECKING:
    from prometheus_client.core import Metric

FAMILY_LABEL: Final = ("ip_family",)
IPV4: Final = ("IPv4",)
"""The label's value for the only IP family that is served."""


class ProxyMetrics:
    """The proxy's metrics, collected on each scrape.

    `syncs` has the statistics of routing table updates, `engine` relays the connections, and
    `gateway` yields the metrics of Ingresses and Gateways.
    """

    def __init__(
        self,
        syncs: Syncs,
        engine: Engine,
        client: ObjectsClient,
        apiserver: str,
        clock: Clock,
        gateway: "Callable[[], Iterator[Metric]]",
    ) -> None:
        self._syncs = syncs
        self._engine = engine
        self._client = client
        self._apiserver = apiserver
        self._clock = clock
        self._gateway_metrics = gateway

    def collect(self) -> "Iterator[Metric]":
        """Yield every metric."""
        yield from self._gateway_metrics()
        syncs = self._syncs
        prefix = "kubeproxy_sync_proxy_rules"
        yield labelled_histogram(
            f"{prefix}_duration_seconds",
            "Time to apply a new routing table.",
            FAMILY_LABEL,
            [(IPV4, syncs.duration_s)],
        )
        yield labelled_histogram(
            "kubeproxy_network_programming_duration_seconds",
            "Time from a pod change until the proxy applies it.",
            FAMILY_LABEL,
            [(IPV4, syncs.latency_s)],
        )
        monotonic_to_unix_s = self._clock.now().timestamp() - self._clock.monotonic_s()
        if syncs.synced_at_s:
            yield labelled(
                f"{prefix}_last_timestamp_seconds",
                "Time of the last routing table sync.",
                FAMILY_LABEL,
                [(IPV4, monotonic_to_unix_s + syncs.synced_at_s)],
            )
        if syncs.queued_at_s:
            yield labelled(
                f"{prefix}_last_queued_timestamp_seconds",
                "Time when a sync was last queued.",
                FAMILY_LABEL,
                [(IPV4, monotonic_to_unix_s + syncs.queued_at_s)],
            )
        for kind, changes in (("endpoint", syncs.slices), ("service", syncs.services)):
            help = f"Changes of {kind}s"
            yield counter(f"{prefix}_{kind}_changes_total", f"{help}.", changes.total)
            yield gauge(
                f"{prefix}_{kind}_changes_pending",
                f"{help} waiting to be applied.",
                changes.pending,
            )
        yield gauge(
            "pybernetes_proxy_sockets",
            "Open connections of clients and backends.",
            self._engine.connections,
        )
        yield from self._client.metrics(self._apiserver)
