"""Runs admission plugins without an API server, on given objects and requests.

Example: `await admitted(Priority(Objects(cls)), "Pod", spec={"priorityClassName": "high"})`
"""

import itertools
from typing import Any

import orjson

from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema import scheme
from pybernetes.services.apiserver.core.watching.entry import Entry
from pybernetes.services.apiserver.core.watching.watch_cache import WatchCache
from pybernetes.services.apiserver.storage import paths
from pybernetes.services.apiserver.writing.admission_chain import Attributes


class Objects:
    """Watch caches that the test populates."""

    def __init__(self, *trees: Json) -> None:
        self._caches: dict[tuple[str, str], WatchCache] = {}
        self._revisions = itertools.count(1)
        for tree in trees:
            self.put(tree)

    def of(self, resource: Resource) -> WatchCache:
        """Return the cache of a resource."""
        return self._caches.setdefault((resource.group, resource.plural), WatchCache())

    async def catch_up(self) -> int:
        """Return immediately: these caches are never stale."""
        return 0

    def put(self, tree: Json) -> None:
        """Add or replace an object."""
        resource = resource_of(tree["apiVersion"], tree["kind"])
        meta = tree["metadata"]
        namespace = meta.get("namespace", "")
        key = paths.key(resource, namespace, meta["name"])
        revision = next(self._revisions)
        entry = Entry(key, namespace, orjson.dumps(tree), revision, lambda _: {})
        self.of(resource).apply(key, entry, revision)


def resource_of(api_version: str, kind: str) -> Resource:
    """Return the resource of a built-in kind."""
    group, _, version = api_version.rpartition("/")
    resource_type = scheme.load().by_kind(group, version, kind)
    assert resource_type is not None, f"{api_version} {kind}"
    return resource_type.resource


def admission_attributes(
    kind: str, api_version: str = "v1", *, old: Json | None = None, **parts: Any
) -> Attributes:
    """Return the attributes of a create in namespace `default`, or of an update of `old`."""
    resource = resource_of(api_version, kind)
    metadata = {"name": "web", **parts.pop("metadata", {})}
    return Attributes(
        user=None,
        verb="create" if old is None else "update",
        resource=resource,
        subresource=parts.pop("subresource", ""),
        namespace="default" if resource.namespaced else "",
        name=metadata["name"],
        new={"apiVersion": api_version, "kind": kind, "metadata": metadata, **parts},
        old=old,
    )


async def admitted(plugin: Any, kind: str, api_version: str = "v1", **parts: Any) -> Json:
    """Return an object as mutated by the plugin."""
    attributes = admission_attributes(kind, api_version, **parts)
    assert attributes.new is not None
    if plugin.handles(attributes.verb, attributes.resource, attributes.subresource):
        await plugin.admit(attributes)
    return attributes.new


async def rejection_message(plugin: Any, kind: str, api_version: str = "v1", **parts: Any) -> str:
    """Return the plugin's rejection message, or "" if it admits the request."""
    attributes = admission_attributes(kind, api_version, **parts)
    if not plugin.handles(attributes.verb, attributes.resource, attributes.subresource):
        return ""
    try:
        for step in ("admit", "validate"):
            if hasattr(plugin, step):
                await getattr(plugin, step)(attributes)
    except ApiError as error:
        return error.message
    return ""
