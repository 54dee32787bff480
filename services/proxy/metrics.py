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

FAMILY: Final = (("IPv4",), ("ip_family",))
"""The only IP family served, as label value and label name."""


class ProxyMetrics:
    """The proxy's metrics, collected on each scrape."""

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
        self._gateway = gateway

    def collect(self) -> "Iterator[Metric]":
        """Yield every metric."""
        yield from self._gateway()
        syncs = self._syncs
        prefix = "kubeproxy_sync_proxy_rules"
        family, label = FAMILY
        yield labelled_histogram(
            f"{prefix}_duration_seconds",
            "Time to apply a new routing table.",
            label,
            [(family, syncs.duration_s)],
        )
        yield labelled_histogram(
            "kubeproxy_network_programming_duration_seconds",
            "Time from a pod change until the proxy applies it.",
            label,
            [(family, syncs.latency_s)],
        )
        wall_s = self._clock.now().timestamp() - self._clock.monotonic_s()
        for name, help, at_s in (
            ("last_timestamp_seconds", "Time of the last routing table sync.", syncs.synced_at_s),
            (
                "last_queued_timestamp_seconds",
                "Time when a sync was last queued.",
                syncs.queued_at_s,
            ),
        ):
            if at_s:
                yield labelled(f"{prefix}_{name}", help, label, [(family, wall_s + at_s)])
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
        yield from self._client.requests.metrics(self._apiserver)
