"""The Node authorizer: grants node agents access based on the pods bound to their node.

This module keeps a graph of what each node's pods refer to in step with the watch caches. The
decisions are in `core/auth/node_authorizer.py`.
"""

import asyncio
from collections.abc import Callable
from functools import partial

from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.machinery.resource import Json, Resource

from ..core import trees
from ..core.auth import grants, node_authorizer
from ..core.auth.default_roles import node_rules
from ..core.auth.grants import Access, Verdict
from ..core.auth.node_graph import NodeGraph
from ..core.resource import Requester
from ..storage.cache import Caches
from ..storage.feed import Feed, ObjectChange
from .authz import Permissions, refresh_caches

GROUP = "system:nodes"
PREFIX = "system:node:"
_PODS = Resource("", "v1", "Pod", "pods", namespaced=True)
_VOLUMES = Resource("", "v1", "PersistentVolume", "persistentvolumes", namespaced=False)
_ATTACHMENTS = Resource(
    "storage.k8s.io", "v1", "VolumeAttachment", "volumeattachments", namespaced=False
)
_SLICES = Resource("resource.k8s.io", "v1", "ResourceSlice", "resourceslices", namespaced=False)
POD_CERTIFICATES = Resource(
    "certificates.k8s.io", "v1", "PodCertificateRequest", "podcertificaterequests", namespaced=True
)
_MUTABLE_REFERENCES = (
    b'"ephemeralContainers"',
    b'"resourceClaims"',
    b'"extendedResourceClaimStatus"',
)
"""Pod fields that can add references after the pod is bound to a node."""
BATCH_DELAY_S = 0.1
"""Delay for batching graph updates, which is cheaper than applying each alone."""
_NO_OPINION = Verdict(allowed=False)


def node_name_of(user: Requester) -> str | None:
    """Return the name of the node that a user is, which can be empty; None for other users.

    A node has both the group and the prefix. Kubernetes: `NodeIdentity`.
    """
    if GROUP not in user.groups or not user.name.startswith(PREFIX):
        return None
    return user.name.removeprefix(PREFIX)


class Nodes:
    """The Node authorizer."""

    def __init__(self, caches: Caches, release: Release = DEFAULT) -> None:
        self._release = release
        self._caches = caches
        self._graph = NodeGraph()
        self._rules = tuple(grants.of_rules(node_rules(release)))
        self._has_changes = True
        handlers: dict[Resource, Callable[[ObjectChange], None]] = {
            _PODS: self._on_pod,
            _VOLUMES: self._on_volume,
            _ATTACHMENTS: partial(self._on_node_owned_object, _ATTACHMENTS.plural),
            _SLICES: partial(self._on_node_owned_object, _SLICES.plural),
        }
        if not release.disables("PodCertificateRequest"):
            handlers[POD_CERTIFICATES] = partial(
                self._on_node_owned_object, POD_CERTIFICATES.plural
            )
        self._feeds = [
            (Feed(caches, resource, self._schedule_update), handle)
            for resource, handle in handlers.items()
        ]

    async def authorize(self, user: Requester, access: Access) -> Verdict:
        """Authorize a node. Before refusing, it waits for the caches to catch up with the store."""
        node = node_name_of(user)
        if node is None:
            return _NO_OPINION
        if not node:
            return Verdict(allowed=False, reason=f'unknown node for user "{user.name}"')
        verdict = node_authorizer.authorize(
            node, access, self._update_graph(), self._rules, self._release
        )
        if not verdict.allowed and await refresh_caches(self._caches):
            verdict = node_authorizer.authorize(
                node, access, self._update_graph(), self._rules, self._release
            )
        return verdict

    def rules_for(self, user: Requester, namespace: str) -> Permissions:
        """Return no rules: a node's permissions depend on its pods and cannot be listed."""
        gap = "node authorizer does not support user rule resolution"
        return Permissions(gap="" if node_name_of(user) is None else gap)

    def _update_graph(self) -> NodeGraph:
        """Apply the pending changes to the graph, and return it."""
        if self._has_changes:
            self._has_changes = False
            if any(feed.needs_resync for feed, _ in self._feeds):
                self._graph = NodeGraph()
                for feed, _ in self._feeds:
                    feed.resync()
            for feed, handle in self._feeds:
                for change in feed.take():
                    handle(change)
        return self._graph

    def _schedule_update(self) -> None:
        """Schedule a graph update, unless one is pending. The feeds call this on each change."""
        if not self._has_changes:
            self._has_changes = True
            asyncio.get_running_loop().call_later(BATCH_DELAY_S, self._apply_pending)

    def _apply_pending(self) -> None:
        """Apply pending changes even without requests from nodes, so that they do not pile up."""
        # A full rebuild is left to the next request from a node.
        if not any(feed.needs_resync for feed, _ in self._feeds):
            self._update_graph()

    def _on_pod(self, change: ObjectChange) -> None:
        """Update a pod's references. Its JSON is searched first, to skip most changes unparsed."""
        entry = change.entry
        if not change.is_gone:
            is_known = bool(self._graph.node_of(entry.namespace, entry.name))
            if is_known and not any(field_name in entry.raw for field_name in _MUTABLE_REFERENCES):
                return  # the pod's other references are immutable
            if b'"nodeName"' not in entry.raw:
                return  # the pod is not bound to a node yet
        self._graph.set_pod(entry.namespace, entry.name, _tree(change))

    def _on_volume(self, change: ObjectChange) -> None:
        self._graph.set_volume(change.entry.name, _tree(change))

    def _on_node_owned_object(self, plural: str, change: ObjectChange) -> None:
        """Record the node that an object belongs to through its `spec.nodeName`."""
        node = trees.text_at(_tree(change), "spec.nodeName")
        self._graph.set_owned(plural, change.entry.name, node, change.entry.namespace)


def _tree(change: ObjectChange) -> Json | None:
    """Return the changed object as JSON; None if it was deleted."""
    return None if change.is_gone else change.entry.tree()
