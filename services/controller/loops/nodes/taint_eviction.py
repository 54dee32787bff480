"""Wires up the taint eviction controller, whose decisions are in `core/nodes/taint_eviction.py`."""

from datetime import datetime, timedelta

from pybernetes.api.core_v1 import Node, Pod

from ...config import Config
from ...core.nodes import taint_eviction
from ...core.nodes.taint_eviction import TaintKey, no_execute_taints, taint_key
from ..parts import ControllerContext, Loop
from .reachability import ProbingLoop, Reachability


def taint_evictions(context: ControllerContext, config: Config) -> Loop:
    """Evict pods that do not, or no longer, tolerate their node's NoExecute taints."""
    caches = context.caches
    clock = context.clock
    # By node name: when each of its NoExecute taints was first seen.
    first_seen: dict[str, dict[TaintKey, datetime]] = {}
    # By node name: the UIDs of the pods whose eviction was not yet due at the last reconcile.
    pending_evictions: dict[str, frozenset[str]] = {}
    # After an outage of the API server, nodes get a grace period to report before any eviction.
    reachability = Reachability(context, config)

    async def observe(name: str) -> taint_eviction.Observed | None:
        node = caches.nodes.get("", name)
        taints = no_execute_taints(node) if node is not None else []
        previously_seen = first_seen.pop(name, {})  # put back below if taints remain
        pending = pending_evictions.pop(name, frozenset())
        if node is None or not (taints or pending):
            return None
        now = clock.now()
        since = {taint_key(taint): previously_seen.get(taint_key(taint), now) for taint in taints}
        node_pods = tuple(caches.pods.by_index("node", name))
        observed = taint_eviction.Observed(
            node=node,
            pods=node_pods,
            since=since,
            pending_evictions=pending,
            now=now,
            default_toleration_s=config.default_toleration_s,
            controlled_toleration_s=config.controlled_pod_toleration_s,
            not_before=reachability.since() + timedelta(seconds=config.node_monitor_grace_s),
        )
        if taints:
            first_seen[name] = since
            pending_evictions[name] = frozenset(
                uid for uid, end in taint_eviction.deadlines(observed).items() if end > now
            )
        return observed

    controller = context.controller(
        "taint-eviction",
        observe=observe,
        reconcile=taint_eviction.reconcile,
        keys=lambda: [
            node.metadata.name for node in caches.nodes.list() if no_execute_taints(node)
        ],
        needs=(caches.nodes, caches.pods),
    )

    def node_changed(old: Node | None, new: Node | None) -> None:
        """Enqueue a node whose NoExecute taints changed. Kubernetes: `NodeUpdated`."""
        before = no_execute_taints(old) if old else []
        after = no_execute_taints(new) if new else []
        obj = new or old
        if obj is not None and before != after:
            controller.queue.add(obj.metadata.name)

    def pod_changed(old: Pod | None, new: Pod | None) -> None:
        """Enqueue the pod's node if that has a NoExecute taint.

        Kubernetes: `PodUpdated`, `handlePodUpdate`.
        """
        if new is None or not new.spec.node_name:
            return
        node = caches.nodes.get("", new.spec.node_name)
        if node is not None and no_execute_taints(node):
            controller.queue.add(node.metadata.name)

    caches.nodes.add_handler(node_changed)
    caches.pods.add_handler(pod_changed)
    return ProbingLoop(controller, reachability)
