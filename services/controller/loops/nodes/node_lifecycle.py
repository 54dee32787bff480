"""The node lifecycle controller: finds nodes that have stopped sending heartbeats.

The decisions are in `core/nodes/node_lifecycle.py`. A heartbeat is a renewed Lease or a status
report, timed by when it arrives here. An *outage* is a time when no node is ready.

A node is not blamed for heartbeats that this process could not receive: its silence counts at most
from when the API server last became reachable (see `reachability`).
"""

from dataclasses import replace
from datetime import datetime, timedelta

from pybernetes.api.coordination_v1 import Lease
from pybernetes.api.core_v1 import Node, Pod
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.machinery import errors
from pybernetes.machinery.conditions import is_ready

from ...caches import NODE_LEASES
from ...config import Config
from ...core.nodes import node_lifecycle
from ...core.nodes.zones import EXCLUDE_DISRUPTION, Zones
from ...shell import Controller
from ..parts import ControllerContext, Loop
from .reachability import ProbingLoop, Reachability

NODE_WORKERS = 32
"""The minimum number of workers, for when thousands of nodes register together."""

STARTUP_GRACE_S = 60
"""The grace period for a new node's first Lease. Source: --node-startup-grace-period."""


def node_lifecycle_controller(context: ControllerContext, config: Config) -> Loop:
    """Monitor node Leases, and taint the nodes that are not ready.

    Kubernetes: `NewNodeLifecycleController`.
    """
    monitor = _Monitor(context, config)
    return ProbingLoop(monitor.controller, monitor.reachability)


class _Monitor:
    """Tracks each node's last heartbeat, and whether any node is ready."""

    def __init__(self, context: ControllerContext, config: Config) -> None:
        self._context = context
        self._grace_s = config.node_monitor_grace_s
        self._heartbeat_times: dict[str, datetime] = {}
        self._uids: dict[str, str] = {}
        """The uid of each node that has been reconciled, by name."""
        self._not_ready: set[str] = set()
        # Only nodes without the EXCLUDE_DISRUPTION label count towards an outage.
        self._counted_ready: set[str] = set()
        self._counted_not_ready: set[str] = set()
        self._any_ready_since: datetime | None = None
        """When the last outage of all nodes ended; None during one."""
        self._zones = Zones(timedelta(seconds=config.node_taint_period_s))
        self.reachability = Reachability(context, config)
        caches = context.caches
        self.controller: Controller[str, node_lifecycle.Observation] = context.controller(
            "node-lifecycle",
            component="node-controller",
            observe=self._observe,
            reconcile=node_lifecycle.reconcile,
            keys=lambda: [node.metadata.name for node in caches.nodes.list()],
            needs=(caches.nodes, caches.pods, caches.leases),
            workers_min=NODE_WORKERS,
        )
        caches.leases.add_handler(self._lease_changed)
        caches.nodes.add_handler(self._node_changed)
        caches.pods.add_handler(self._pod_changed)

    async def _observe(self, name: str) -> node_lifecycle.Observation | None:
        """Gather a node's inputs. A deleted node is reported once, as `Removed`."""
        caches = self._context.caches
        now = self._context.clock.now()
        node = caches.nodes.get("", name)
        if node is None:
            self._heartbeat_times.pop(name, None)
            if (uid := self._uids.pop(name, None)) is None:
                return None
            return node_lifecycle.Removed(Node(metadata=ObjectMeta(name=name, uid=uid)))
        is_new = name not in self._uids
        self._uids[name] = node.metadata.uid
        lease = caches.leases.get(NODE_LEASES, name)
        node_pods = caches.pods.by_index("node", name) if node_lifecycle.needs_pods(node) else ()
        # A node that has sent no heartbeat yet is timed from its first reconcile.
        last_heartbeat_at = self._heartbeat_times.setdefault(name, now)
        observed = node_lifecycle.Observed(
            node=node,
            heartbeat_at=max(last_heartbeat_at, self.reachability.since()),
            pods=tuple(node_pods),
            grace_s=max(self._grace_s, _lease_duration_s(lease)),
            now=now,
            is_new=is_new,
            any_ready_since=self._any_ready_since,
            # After an outage, this is how long the other nodes may take to reconnect.
            recovery_s=self._grace_s,
        )
        is_suspect = is_ready(node) and node_lifecycle.is_heartbeat_expired(observed)
        if is_suspect and await self._may_be_alive(name, lease):
            self._heartbeat_times[name] = now
            return replace(observed, heartbeat_at=now)
        if node_lifecycle.awaits_no_execute_taint(observed):
            return replace(observed, turn_at=self._zones.take_turn(node, now))
        return observed

    async def _may_be_alive(self, name: str, cached: Lease | None) -> bool:
        """Whether a node whose heartbeat is overdue may be alive all the same.

        It may be if its last reconcile failed, because whatever blocks this controller's writes can
        block heartbeats too. It also may be if the API server has a newer Lease than the cache.
        """
        failure = self.controller.queue.failure(name)
        if failure is not None and not isinstance(failure, errors.Conflict):
            return True
        try:
            lease = await self._context.client.get(Lease, name, NODE_LEASES)
        except errors.NotFound:
            return False
        return cached is None or lease.spec.renew_time != cached.spec.renew_time

    def _lease_changed(self, old: Lease | None, new: Lease | None) -> None:
        if new is None:
            return
        name = new.metadata.name
        if old is None or old.spec.renew_time != new.spec.renew_time:
            self._heartbeat_times[name] = self._context.clock.now()
        if _lease_duration_s(old) != _lease_duration_s(new) or name in self._not_ready:
            self.controller.queue.add(name)

    def _node_changed(self, old: Node | None, new: Node | None) -> None:
        node = new or old
        assert node is not None
        name = node.metadata.name
        if old is not None and new is not None and _has_reported(old, new):
            self._heartbeat_times[name] = self._context.clock.now()
        self._track_readiness(name, new)
        self.controller.queue.add(name)

    def _track_readiness(self, name: str, new: Node | None) -> None:
        """Record a node's readiness; if the pace of evictions changes, requeue unready nodes."""
        for names in (self._not_ready, self._counted_ready, self._counted_not_ready):
            names.discard(name)
        if new is not None and not is_ready(new):
            self._not_ready.add(name)
        if new is not None and EXCLUDE_DISRUPTION not in new.metadata.labels:
            counted = self._counted_ready if is_ready(new) else self._counted_not_ready
            counted.add(name)
        is_outage = bool(self._counted_not_ready) and not self._counted_ready
        was_outage = self._any_ready_since is None
        if is_outage != was_outage:
            self._any_ready_since = None if is_outage else self._context.clock.now()
        has_new_pace = self._zones.update(name, new)
        if is_outage != was_outage or has_new_pace:
            for unready_name in self._not_ready:
                self.controller.queue.add(unready_name)

    def _pod_changed(self, old: Pod | None, new: Pod | None) -> None:
        if new is not None and new.spec.node_name in self._not_ready:
            self.controller.queue.add(new.spec.node_name)


def _has_reported(old: Node, new: Node) -> bool:
    """Whether a node's update is a status report, which counts as a heartbeat."""
    reported_at = node_lifecycle.reported_at(new)
    is_newer = reported_at is not None and reported_at != node_lifecycle.reported_at(old)
    return is_newer or (is_ready(new) and not is_ready(old))


def _lease_duration_s(lease: Lease | None) -> float:
    """Return the node's leaseDurationSeconds, or the startup grace period without a Lease."""
    if lease is None:
        return STARTUP_GRACE_S
    return lease.spec.lease_duration_seconds or 0
