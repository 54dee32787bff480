"""Keeps the nodes and namespaces in the scheduler's cache current."""

from collections.abc import Callable

from pybernetes.api.core_v1 import Namespace, Node
from pybernetes.client.informer import Informers

from ..core.cluster import Cluster
from ..core.framework import Change, Wake

NODES = (Node, Namespace)
"""The kinds that `follow_nodes` watches."""


def follow_nodes(
    informers: Informers,
    cluster: Cluster,
    wake: Wake,
    on_removed: Callable[[str], None] = lambda name: None,
) -> None:
    """Sync `cluster` with the informers.

    Kubernetes: `addNodeToCache`, `updateNodeInCache`, `deleteNodeFromCache`.
    """

    def on_node(old: Node | None, new: Node | None) -> None:
        if new is not None:
            wake(cluster.set_node(new))
        elif old is not None:
            wake(cluster.remove_node(old.metadata.name))
            on_removed(old.metadata.name)

    def on_namespace(old: Namespace | None, new: Namespace | None) -> None:
        if new is not None:
            labels_changed = cluster.counts.set_namespace(new.metadata.name, new.metadata.labels)
            if labels_changed:
                wake(frozenset({Change.NAMESPACE_LABELS}))
        elif old is not None:
            cluster.counts.remove_namespace(old.metadata.name)

    informers.of(Node).add_handler(on_node)
    informers.of(Namespace).add_handler(on_namespace)
