"""The TTL controller: annotates nodes with how long their agents may trust their caches.

The TTL grows in steps with the number of nodes. While nodes keep joining a large cluster, the
controller waits, so that it does not annotate every node again at each step.
"""

from pybernetes.api.core_v1 import Node

from ...config import Config
from ...core.nodes import ttl
from ..parts import ControllerContext, Loop
from .node_lifecycle import NODE_WORKERS

GROWING_S = 1.0
"""A large cluster's nodes are annotated only after no node has joined for this long."""

ALL = "*"
"""The queue key that enqueues all nodes with an outdated annotation."""


def node_ttls(context: ControllerContext, _: Config) -> Loop:
    """Annotate every node with the TTL for the cluster's size."""
    nodes = context.caches.nodes
    clock = context.clock
    node_count = 0
    step = 0  # the cluster's size class, which sets the TTL; any above 0 counts as large
    last_join_s = clock.monotonic_s()

    async def observe(name: str) -> ttl.Observed | None:
        """Return the input of `ttl.reconcile` for a queue key; None if there is nothing to do."""
        if name == ALL:
            enqueue_outdated()
            return None
        node = nodes.get("", name)
        return None if node is None else ttl.Observed(node, ttl.ttl_s(step))

    def is_growing() -> bool:
        return step > 0 and clock.monotonic_s() - last_join_s < GROWING_S

    def enqueue_outdated() -> None:
        if is_growing():
            controller.queue.add_after(ALL, GROWING_S)
            return
        for node in nodes.list():
            if not ttl.has_ttl(node, ttl.ttl_s(step)):
                controller.queue.add(node.metadata.name)

    controller = context.controller(
        "ttl",
        observe=observe,
        reconcile=ttl.reconcile,
        keys=lambda: [ALL],
        needs=(nodes,),
        workers_min=NODE_WORKERS,
    )

    def node_changed(old: Node | None, new: Node | None) -> None:
        nonlocal node_count, step, last_join_s
        if new is None:
            node_count -= 1
        if old is None:
            node_count += 1
            last_join_s = clock.monotonic_s()
        old_step = step
        step = ttl.next_step(step, node_count)
        is_outdated = new is not None and not ttl.has_ttl(new, ttl.ttl_s(step))
        if step != old_step or (is_outdated and is_growing()):
            controller.queue.add_after(ALL, GROWING_S if step else 0)
        elif new is not None and is_outdated:
            controller.queue.add(new.metadata.name)

    nodes.add_handler(node_changed)
    return controller
