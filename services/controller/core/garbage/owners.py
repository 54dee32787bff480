"""Tells the garbage collector the state of the owner that an ownerReference names.

The graph of cached objects usually tells. If not, the caller reads the owner from the API server,
and passes the result to `record`.

An owner is absent unless kind, name, UID and namespace all fit. A reference may have a live owner's
UID and still be wrong, as in an object that was copied to another namespace. So what is learned
from one reference says nothing about a different one.

Source: Kubernetes pkg/controller/garbagecollector/garbagecollector.go (isDangling).
"""

from pybernetes.api.meta_v1 import OwnerReference
from pybernetes.machinery.resource import Resource

from ..actions import Object
from .garbage import Owner, is_waiting
from .graph import Graph

ABSENT_MAX = 10_000
"""The size of the cache of absent owners, which saves a request per dependent."""


class Owners:
    """The states of owners, as far as the graph and earlier reads tell."""

    def __init__(self, graph: Graph) -> None:
        self._graph = graph
        self._absent: dict[tuple[str, ...], None] = {}
        """The references whose owners are known to be absent: an ordered set, oldest first."""

    def known(self, item: Object, ref: OwnerReference) -> Owner | None:
        """Return the state of an owner of `item`; None if only a live read can tell.

        Kubernetes: `isDangling`.
        """
        if _key(item, ref) in self._absent:
            return Owner.ABSENT
        owner = self._graph.get(ref.uid)
        if owner is None or (owner.resource.kind, owner.metadata.name) != (ref.kind, ref.name):
            return None
        # An owner is either cluster-scoped, or in the namespace of its dependent.
        if owner.metadata.namespace not in ("", item.metadata.namespace):
            return None
        return Owner.WAITING if is_waiting(owner) else Owner.SOLID

    def record(self, item: Object, ref: OwnerReference, live_uid: str | None) -> Owner:
        """Return an owner's state after a read from the API server, and remember it if absent.

        `live_uid` is the UID of the object with the referenced name, or None if there is none.
        """
        if live_uid == ref.uid:
            return Owner.SOLID
        self._absent[_key(item, ref)] = None
        if len(self._absent) > ABSENT_MAX:
            del self._absent[next(iter(self._absent))]
        return Owner.ABSENT


def can_own(resource: Resource, item: Object) -> bool:
    """Whether this resource can own `item`: a cluster-scoped object has no namespaced owners."""
    return not resource.namespaced or bool(item.metadata.namespace)


def _key(item: Object, ref: OwnerReference) -> tuple[str, ...]:
    return item.metadata.namespace, ref.api_version, ref.kind, ref.name, ref.uid
