"""The informer caches that the controllers share, and the indexes that keep lookups cheap.

Matching a selector against every object would make each event cost as much as the cluster is large.
So an object is indexed under each of its labels, as `namespace/key=value`, and a selector under
just one of its `matchLabels`. A lookup returns a superset of the matches, to which the reconciler
applies the full selector. An orphan is an object without a controller ownerReference.
"""

import types
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, ClassVar, cast

import msgspec

from pybernetes.api.apps_v1 import ControllerRevision, Deployment, ReplicaSet
from pybernetes.api.coordination_v1 import Lease
from pybernetes.api.core_v1 import (
    ConfigMap,
    Endpoints,
    Namespace,
    Node,
    Pod,
    Service,
    ServiceAccount,
)
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.api.meta_v1 import LabelSelector, ObjectMeta
from pybernetes.api.networking_v1 import IPAddress, ServiceCIDR
from pybernetes.client.informer import Informer, Informers
from pybernetes.client.kinds import Kind
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Resource

from .core.actions import Object
from .core.certificates import root_ca
from .core.networking import endpointslice
from .core.ownership import controller_of
from .core.pods import is_terminal
from .core.storage import consumers

NODE_LEASES = "kube-node-lease"


class Metadata(msgspec.Struct, frozen=True):
    """The metadata of an object of any kind; one subclass per resource."""

    resource: ClassVar[Resource]
    metadata: ObjectMeta = ObjectMeta()


class Caches:
    """The shared informers: attributes for the common kinds, and `of` for any other."""

    def __init__(self, informers: Informers) -> None:
        self._informers = informers
        self._by_kind: dict[type[Kind], Informer[Any]] = {}
        self._unfiltered: dict[tuple[str, str], Informer[Any]] = {}
        self.drop_handlers: list[Callable[[tuple[str, str]], None]] = []
        """Called with the group and plural of each informer that is dropped."""
        self.pods = self.of(Pod)
        self.replicasets = self.of(ReplicaSet)
        self.deployments = self.of(Deployment)
        self.revisions = self.of(ControllerRevision)
        self.services = self.of(Service)
        self.slices = self.of(EndpointSlice)
        self.endpoints = self.of(Endpoints)
        self.nodes = self.of(Node)
        self.namespaces = self.of(Namespace)
        self.accounts = self.of(ServiceAccount)
        self.root_cas = self.of(ConfigMap, field_selector=f"metadata.name={root_ca.NAME}")
        self.cidrs = self.of(ServiceCIDR)
        self.addresses = self.of(IPAddress)
        self.leases = self.of(Lease, namespace=NODE_LEASES)
        self._add_indexes()

    def of[T: Kind](
        self, kind: type[T], *, field_selector: str = "", namespace: str = ""
    ) -> Informer[T]:
        """Return the informer for a kind, and register it for `find`.

        If a kind has several informers, `find` returns the unfiltered one, or else the first.
        """
        informer = self._informers.of(kind, field_selector=field_selector, namespace=namespace)
        is_unfiltered = not field_selector and not namespace
        if is_unfiltered:
            self._by_kind[kind] = informer
            self._unfiltered[kind.resource.group, kind.resource.plural] = informer
        elif kind not in self._by_kind:
            self._by_kind[kind] = informer
        return informer

    def of_resource(self, resource: Resource) -> Informer[Any]:
        """Return the informer for all objects of a resource, in any version.

        It is metadata-only unless a typed informer for the resource exists.
        """
        informer = self._unfiltered.get((resource.group, resource.plural))
        return self.of(metadata_type(resource)) if informer is None else informer

    def drop(self, resource: Resource) -> list[Object]:
        """Stop watching a resource; return the objects left in its cache."""
        informer = self._unfiltered.pop((resource.group, resource.plural))
        del self._by_kind[informer.kind]
        self._informers.drop(informer)
        # Wake those who wait for its first list, which may never come. They check `is_dropped`.
        informer.synced.set()
        for handler in self.drop_handlers:
            handler((resource.group, resource.plural))
        return informer.list()

    def find(self, kind: type[Kind]) -> Informer[Kind] | None:
        """Return the informer for a kind, if there is one."""
        return self._by_kind.get(kind)

    def unfiltered(self) -> dict[tuple[str, str], Informer[Kind]]:
        """Return the unfiltered informers, by (group, plural)."""
        return dict(self._unfiltered)

    def _add_indexes(self) -> None:
        for children in (self.pods, self.replicasets, self.revisions):
            informer = cast("Informer[Any]", children)
            informer.add_index("controller", controller_keys)
            informer.add_index("orphan", _orphan_keys)
        self.pods.add_index("label", label_keys)
        self.pods.add_index("node", lambda pod: (pod.spec.node_name,))
        self.pods.add_index("claim", consumers.claim_keys)
        # All terminal pods share the one key "", so that a single lookup lists them.
        self.pods.add_index("terminal", lambda pod: ("",) if is_terminal(pod) else ())
        self.replicasets.add_index("selector", lambda rs: (selector_key(rs, rs.spec.selector),))
        self.deployments.add_index("selector", lambda d: (selector_key(d, d.spec.selector),))
        self.services.add_index("selector", _service_keys)
        self.slices.add_index("service", _slice_keys)


def metadata_type(resource: Resource) -> type[Metadata]:
    """Return a type that reads the metadata of one resource's objects."""
    class_attributes = {"resource": resource, "metadata_only": True}
    kind = types.new_class(
        f"{resource.kind}Metadata",
        bases=(Metadata,),
        kwds={"frozen": True},
        exec_body=lambda body: body.update(class_attributes),
    )
    return cast("type[Metadata]", kind)


def match_labels_key(namespace: str, labels: Mapping[str, str]) -> str:
    """Return one index key that every object with all these labels has among its `label_keys`."""
    if not labels:
        return f"{namespace}/"
    key, value = min(labels.items())  # any label would do; `min` makes the choice stable
    return f"{namespace}/{key}={value}"


def label_keys(obj: Object) -> Iterator[str]:
    """Yield an object's index keys: one for its namespace, and one for each label."""
    namespace = obj.metadata.namespace
    yield f"{namespace}/"
    for label, value in obj.metadata.labels.items():
        yield f"{namespace}/{label}={value}"


def candidates[T: Kind](
    children: Informer[T], owner: Object, selector: LabelSelector | None
) -> tuple[T, ...]:
    """Return the objects that `owner` controls and the orphans that it might adopt.

    Kubernetes: `FilterPodsByOwner`.
    """
    orphans = children.by_index("orphan", selector_key(owner, selector))
    return (*controlled(children, owner), *orphans)


def controlled[T: Kind](children: Informer[T], owner: Object, index: str = "controller") -> list[T]:
    """Return the objects that `owner` controls, from an index by `controller_keys`."""
    return children.by_index(index, f"{owner.metadata.namespace}/{owner.metadata.uid}")


def owners_of[T: Kind](owners: Informer[T], obj: Object) -> Iterator[T]:
    """Yield the controller of `obj`; for an orphan, all owners whose selector may match.

    Kubernetes: `resolveControllerRef`, `getDeploymentsForReplicaSet`, `getStatefulSetsForPod`.
    """
    meta = obj.metadata
    ref = controller_of(meta)
    if ref is None:
        for key in label_keys(obj):
            yield from owners.by_index("selector", key)
    elif ref.kind == owners.kind.resource.kind:
        owner = owners.get(meta.namespace, ref.name)
        if owner is not None and owner.metadata.uid == ref.uid:
            yield owner


def controller_keys(obj: Object) -> Iterable[str]:
    """Return the index key of an object's controller, if it has one.

    The key includes the namespace, because a copy of the object in another namespace refers to the
    same owner uid.
    """
    ref = controller_of(obj.metadata)
    return () if ref is None else (f"{obj.metadata.namespace}/{ref.uid}",)


def _orphan_keys(obj: Object) -> Iterable[str]:
    return label_keys(obj) if controller_of(obj.metadata) is None else ()


def selector_key(owner: Object, selector: LabelSelector | None) -> str:
    """Return the index key under which `owners_of` finds this owner for an orphan."""
    return match_labels_key(owner.metadata.namespace, selector.match_labels if selector else {})


def _service_keys(service: Service) -> Iterable[str]:
    if not service.spec.selector:
        return ()
    return (match_labels_key(service.metadata.namespace, service.spec.selector),)


def _slice_keys(endpoint_slice: EndpointSlice) -> Iterable[str]:
    meta: ObjectMeta = endpoint_slice.metadata
    if meta.labels.get(endpointslice.MANAGED_BY) != endpointslice.MANAGER:
        return ()
    return (f"{meta.namespace}/{meta.labels.get(well_known.SERVICE_NAME, '')}",)
