"""Wires up the pod garbage collector (PodGC), whose decisions are in `core/nodes/pod_gc.py`.

The pods of a node are deleted once it has been missing for QUARANTINE. The cache may be stale, so
the API server is asked before that happens. A missing node is forgotten when it returns, or when
its last pod is gone.
"""

from datetime import datetime, timedelta

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.client.kinds import Key, key_of
from pybernetes.machinery import errors

from ...config import Config
from ...core import pods
from ...core.nodes import pod_gc
from ...shell import Controller
from ..parts import ControllerContext, Loop

SWEEP_AFTER_S = 20.0
"""The delay between a pod's termination and the next sweep. Source: gcCheckPeriod."""


SWEEP: Key = ("", "")
"""The queue key for the sweep of all terminated pods."""


def pod_garbage(context: ControllerContext, _: Config) -> Loop:
    """Delete the pods of deleted nodes, and the oldest terminated pods above the threshold."""
    caches = context.caches
    clock = context.clock
    missing_nodes: dict[str, datetime] = {}  # when each node's absence was first noticed

    async def observe(key: Key) -> pod_gc.Observation | None:
        if key == SWEEP:
            return pod_gc.TerminatedPods(tuple(caches.pods.by_index("terminal", "")))
        pod = caches.pods.get(*key)
        if pod is None:
            return None
        node = caches.nodes.get("", pod.spec.node_name)
        missing = await missing_since(pod.spec.node_name)
        return pod_gc.Observed(pod, node, missing, clock.now())

    async def missing_since(node_name: str) -> datetime | None:
        """Return since when a node is missing; None if it exists, or the name is empty.

        Kubernetes: `discoverDeletedNodes`.
        """
        if not node_name or caches.nodes.get("", node_name) is not None:
            return None
        since = missing_nodes.setdefault(node_name, clock.now())
        # The margin is needed because the reconciler gets a slightly later time than this one.
        if clock.now() - since >= pod_gc.QUARANTINE - timedelta(seconds=1):
            try:
                await context.client.get(Node, node_name)
            except errors.NotFound:
                return since
            missing_nodes.pop(node_name, None)
            return None
        return since

    controller: Controller[Key, pod_gc.Observation] = context.controller(
        "pod-garbage-collector",
        observe=observe,
        reconcile=pod_gc.reconcile,
        keys=lambda: [SWEEP, *(key_of(pod) for pod in caches.pods.list() if needs_reconcile(pod))],
        needs=(caches.pods, caches.nodes),
    )

    def needs_reconcile(pod: Pod) -> bool:
        is_terminating = pod.metadata.deletion_timestamp is not None
        if not pod.spec.node_name:
            return is_terminating
        node = caches.nodes.get("", pod.spec.node_name)
        return node is None or (is_terminating and pod_gc.is_out_of_service(node))

    def pod_changed(old: Pod | None, new: Pod | None) -> None:
        if new is None:
            if missing_nodes and old and not caches.pods.by_index("node", old.spec.node_name):
                missing_nodes.pop(old.spec.node_name, None)
            return
        if needs_reconcile(new):
            controller.queue.add(key_of(new))
        if pods.is_terminal(new) and (old is None or not pods.is_terminal(old)):
            controller.queue.recheck_after(SWEEP, SWEEP_AFTER_S)

    def node_changed(old: Node | None, new: Node | None) -> None:
        if new is not None:
            missing_nodes.pop(new.metadata.name, None)
        if old is not None and (new is None or pod_gc.is_out_of_service(new)):
            for pod in caches.pods.by_index("node", old.metadata.name):
                if needs_reconcile(pod):
                    controller.queue.add(key_of(pod))

    caches.pods.add_handler(pod_changed)
    caches.nodes.add_handler(node_changed)
    return controller
