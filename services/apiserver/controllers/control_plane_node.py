"""Gives the Node of the API server's machine the control-plane role, which a node may not set.

Like kubeadm, this sets the label only once for each Node object, so users can remove it.
"""

import asyncio
from contextlib import suppress
from typing import Final

from pybernetes.machinery import well_known
from pybernetes.machinery.errors import NotFound
from pybernetes.machinery.resource import Json

from ..core import trees
from ..core.served_resources import ServedResources
from ..storage import paths
from ..storage.cache import Caches
from ..writing.registry import Registry
from .housekeeping import reconcile_on_wake

ROLE_ASSIGNED: Final = "pybernetes.io/role-assigned"
"""The annotation of a Node that has been given the label."""


class ControlPlaneNode:
    """Labels one Node, whenever it registers."""

    def __init__(
        self, name: str, resources: ServedResources, registry: Registry, caches: Caches
    ) -> None:
        self._name = name
        self._registry = registry
        self._nodes = resources.find("", "v1", "nodes")
        self._cache = caches.of(self._nodes.resource)
        self._wake = asyncio.Event()
        self._cache.listen(self._wake.set)

    async def run(self) -> None:
        """Reconcile at the start and whenever a Node changes, until cancelled."""
        self._wake.set()
        await reconcile_on_wake("control-plane-node", self._wake, self._reconcile)

    async def _reconcile(self) -> None:
        entry = self._cache.get(paths.key(self._nodes.resource, "", self._name))
        if entry is None or _has_been_labeled(entry.tree()):
            return
        with suppress(NotFound):
            await self._registry.modify(self._nodes, "", self._name, _with_role)


def _has_been_labeled(node: Json) -> bool:
    return ROLE_ASSIGNED in trees.annotations_of(node)


def _with_role(node: Json) -> Json:
    if _has_been_labeled(node):  # the cache was behind
        return node
    labels = {well_known.CONTROL_PLANE_ROLE: "", **trees.labels_of(node)}
    annotations = {**trees.annotations_of(node), ROLE_ASSIGNED: "true"}
    metadata = {**node["metadata"], "labels": labels, "annotations": annotations}
    return {**node, "metadata": metadata}
