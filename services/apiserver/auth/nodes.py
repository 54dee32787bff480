"""The Node authorizer: grants node agents access based on the pods bound to their node."""

import asyncio
from collections.abc import Callable, Mapping
from functools import partial

from pybernetes.machinery.resource import Json, Resource

from ..core import trees
from ..core.auth import grants, node_authorizer
from ..core.auth.default_roles import node_rules
from ..core.auth.grants import Access, Verdict
from ..core.auth.node_graph import NodeGraph
from ..core.resource import Requester
from ..storage.cache import Caches
from ..storage.feed import Feed, ObjectChange
from .authz import Permissions, refreshed

GROUP, PREFIX = "system:nodes", "system:node:"
_PODS = Resource("", "v1", "Pod", "pods", namespaced=True)
_VOLUMES = Resource("", "v1", "PersistentVolume", "persistentvolumes", namespaced=False)
_ATTACHMENTS = Resource(
    "storage.k8s.io", "v1", "VolumeAttachment", "volumeattachments", namespaced=False
)
_SLICES = Resource("resource.k8s.io", "v1", "ResourceSlice", "resourceslices", namespaced=False)
_GROWING = (b'"ephemeralContainers"', b'"resourceClaims"', b'"extendedResourceClaimStatus"')
"""Pod fields that can add references after the pod is bound to a node."""
NEWS_S = 0.1
"""Delay for batching graph updates, which is cheaper than applying each alone."""
_NONE = Verdict(False)


def name_of(user: Requester) -> str | None:
    """Return a user's node name; "" if it cannot be determined, None for non-nodes."""
    if GROUP not in user.groups:
        return None
    return user.name.removeprefix(PREFIX) if user.name.startswith(PREFIX) else ""


class Nodes:
    """The Node authorizer."""

    def __init__(self, caches: Caches) -> None:
        self._caches = caches
        self._graph = NodeGraph()
        self._rules = tuple(grants.of_rules(node_rules()))
        self._has_news = True
        takers: Mapping[Resource, Callable[[ObjectChange], None]] = {
            _PODS: self._take_pod,
            _VOLUMES: self._take_volume,
            _ATTACHMENTS: partial(self._take_owned, _ATTACHMENTS.plural),
            _SLICES: partial(self._take_owned, _SLICES.plural),
        }
        self._feeds = [(Feed(caches, kind, self._wake), take) for kind, take in takers.items()]

    async def judge(self, user: Requester, access: Access) -> Verdict:
        node = name_of(user)
        if node is None:
            return _NONE
        if not node:
            return Verdict(False, f'unknown node for user "{user.name}"')
        verdict = node_authorizer.authorize(node, access, self._current(), self._rules)
        if not verdict.allowed and await refreshed(self._caches):
            verdict = node_authorizer.authorize(node, access, self._current(), self._rules)
        return verdict

    def held(self, user: Requester, namespace: str) -> Permissions:
        """Return no rules: a node's permissions depend on its pods and cannot be listed."""
        gap = "node authorizer does not support user rule resolution"
        return Permissions(gap="" if name_of(user) is None else gap)

    def _current(self) -> NodeGraph:
        if self._has_news:
            self._has_news = False
            if any(feed.begins_anew for feed, _ in self._feeds):
                self._graph = NodeGraph()
                for feed, _ in self._feeds:
                    feed.begin_anew()
            for feed, take in self._feeds:
                for news in feed.take():
                    take(news)
        return self._graph

    def _wake(self) -> None:
        if not self._has_news:
            self._has_news = True
            asyncio.get_running_loop().call_later(NEWS_S, self._keep_up)

    def _keep_up(self) -> None:
        """Apply pending changes even without requests from nodes, so that they do not pile up."""
        if not any(feed.begins_anew for feed, _ in self._feeds):
            self._current()

    def _take_pod(self, news: ObjectChange) -> None:
        entry = news.entry
        if not news.is_gone:
            is_known = bool(self._graph.node_of(entry.namespace, entry.name))
            if is_known and not any(mark in entry.raw for mark in _GROWING):
                return  # the pod's other references are immutable
            if b'"nodeName"' not in entry.raw:
                return
        self._graph.set_pod(entry.namespace, entry.name, _tree(news))

    def _take_volume(self, news: ObjectChange) -> None:
        self._graph.set_volume(news.entry.name, _tree(news))

    def _take_owned(self, plural: str, news: ObjectChange) -> None:
        node = trees.text(_tree(news), "spec.nodeName")
        self._graph.set_owned(plural, news.entry.name, node)


def _tree(news: ObjectChange) -> Json | None:
    return None if news.is_gone else news.entry.tree()
