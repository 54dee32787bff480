"""The store's Prometheus metrics, with etcd's names so that its dashboards and alerts work."""

from collections.abc import Iterator
from math import isfinite
from typing import TYPE_CHECKING

from pybernetes.component.metrics import counter, gauge, histogram, labelled
from pybernetes.component.rpc.metrics import call_metrics
from pybernetes.component.rpc.server import RpcServer

from .core.alarms import RaisedAlarm
from .core.mvcc import ALL_FROM, LOWEST_KEY
from .keyspace.store import Store
from .keyspace.watching import Hub
from .raft.journal import Journal
from .servicers.maintenance import ETCD_VERSION

if TYPE_CHECKING:
    from prometheus_client.core import Metric


class StoreMetrics:
    """One member's metrics, collected on each scrape.

    `store.node` is the member's Raft node, and `store.machine` is the state machine that holds the
    keys. `hub` serves the watches, and `journal` is the write-ahead log.
    """

    def __init__(self, store: Store, hub: Hub, journal: Journal, rpc: RpcServer) -> None:
        self._store = store
        self._rpc = rpc
        self._hub = hub
        self._journal = journal

    def collect(self) -> "Iterator[Metric]":
        """Yield every metric."""
        yield from self._server_metrics()
        yield from self._proposal_metrics()
        yield from self._storage_metrics()
        yield from self._key_metrics()
        yield from self._watch_metrics()
        yield from call_metrics(self._rpc.methods())

    def _server_metrics(self) -> "Iterator[Metric]":
        store = self._store
        engine = self._store.node.engine
        yield gauge(
            "etcd_server_has_leader",
            "Whether a leader is known to this member.",
            float(engine.leader is not None),
        )
        yield gauge(
            "etcd_server_is_leader", "Whether this member is the leader.", float(engine.is_leader)
        )
        yield gauge(
            "etcd_server_is_learner",
            "Whether this member is a learner.",
            float(store.is_learner),
        )
        yield counter(
            "etcd_server_leader_changes_seen_total",
            "Leader changes seen by this member.",
            store.node.leader_changes,
        )
        yield labelled(
            "etcd_server_id", "The ID of this member.", ("server_id",), [((self._member_id(),), 1)]
        )
        for name in ("etcd_server_version", "etcd_cluster_version"):
            label = name.removeprefix("etcd_")
            yield labelled(
                name, "The etcd version whose API is served.", (label,), [((ETCD_VERSION,), 1)]
            )
        yield labelled(
            "etcd_debugging_server_alarms",
            "Alarms that are raised.",
            ("server_id", "alarm_type"),
            [(_alarm_labels(active), 1) for active in store.machine.state.alarms.all()],
        )

    def _member_id(self) -> str:
        """Return this member's ID in hexadecimal."""
        return f"{self._store.identity.member_id:x}"

    def _proposal_metrics(self) -> "Iterator[Metric]":
        store = self._store
        engine = self._store.node.engine
        yield gauge(
            "etcd_server_proposals_committed_total",
            "Committed Raft log entries.",
            engine.commit_index,
        )
        yield gauge(
            "etcd_server_proposals_applied_total",
            "Raft log entries applied by this member.",
            engine.applied_index,
        )
        yield gauge(
            "etcd_server_proposals_pending",
            "Pending proposals.",
            store.node.pending,
        )
        yield counter(
            "etcd_server_proposals_failed_total",
            "Failed proposals, including those with an unknown outcome.",
            store.proposals_failed,
        )

    def _storage_metrics(self) -> "Iterator[Metric]":
        store = self._store
        size = store.machine.state.mvcc.size_bytes
        quota = store.limits.stored_bytes_max
        yield histogram(
            "etcd_disk_wal_fsync_duration_seconds",
            "Latency of WAL fsync.",
            self._journal.fsync_s,
        )
        yield gauge(
            "etcd_mvcc_db_total_size_in_bytes",
            "Size of keys and their history, which the quota limits.",
            size,
        )
        yield gauge(
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            "Size of keys and their history in use.",
            size,
        )
        yield gauge(
            "etcd_server_quota_backend_bytes",
            "Size quota for keys and their history; 0 means no limit.",
            quota if isfinite(quota) else 0,
        )
        yield gauge("pybernetes_store_disk_bytes", "Log and snapshots on disk.", store.disk_bytes())

    def _key_metrics(self) -> "Iterator[Metric]":
        state = self._store.machine.state
        mvcc = state.mvcc
        totals = {
            "put": mvcc.puts,
            "delete": mvcc.deletes,
            "txn": state.txns,
            "range": state.ranges,
        }
        for name, value in totals.items():
            for prefix in ("etcd_mvcc", "etcd_debugging_mvcc"):
                yield counter(f"{prefix}_{name}_total", f"{name} operations seen here.", value)
        gauges = {
            "keys_total": (mvcc.count(LOWEST_KEY, ALL_FROM), "Keys."),
            "current_revision": (mvcc.revision, "Revision of the store."),
            "compact_revision": (mvcc.compact_revision, "Revision of the last compaction."),
        }
        for name, (number, help) in gauges.items():
            yield gauge(f"etcd_debugging_mvcc_{name}", help, number)
        yield gauge("etcd_debugging_lease_granted", "Active leases.", len(state.leases.all()))

    def _watch_metrics(self) -> "Iterator[Metric]":
        hub = self._hub
        gauges = {
            "watch_stream_total": (hub.streams, "Watch streams."),
            "watcher_total": (hub.watchers, "Watchers."),
            "slow_watcher_total": (
                hub.slow_watchers,
                "Unsynced watchers, which are still reading history.",
            ),
        }
        for name, (number, help) in gauges.items():
            yield gauge(f"etcd_debugging_mvcc_{name}", help, number)
        yield counter("etcd_debugging_mvcc_events_total", "Events sent to watchers.", hub.events)


def _alarm_labels(active: RaisedAlarm) -> tuple[str, str]:
    return f"{active.member:x}", active.alarm.name
