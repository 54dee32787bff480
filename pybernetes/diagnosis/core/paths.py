"""Paths between objects: down to their dependencies, and up to the objects that a fault affects."""

from collections.abc import Iterable, Iterator
from typing import Any

from pybernetes.api.autoscaling_v2 import HorizontalPodAutoscaler
from pybernetes.api.core_v1 import Namespace, Pod, Service
from pybernetes.api.networking_v1 import Ingress

from . import autoscalers, gateway_objects, services
from .findings import Ref
from .gateway_objects import GATEWAYS, GatewayObject
from .inquiry import Inquiry
from .snapshot import WORKLOADS, backends_of, template_of

Path = tuple[Ref, ...]


def below(inquiry: Inquiry, obj: Any) -> dict[Ref, Path]:
    """Return an object and its transitive dependencies, each with its path."""
    paths_by_ref: dict[Ref, Path] = {Ref.of(obj): ()}
    stack = [obj]
    while stack:
        parent = stack.pop()
        path = (*paths_by_ref[ref := Ref.of(parent)], ref)
        for child in _dependencies(inquiry, parent):
            if Ref.of(child) not in paths_by_ref:
                # A Service leads to a pod through the pod's owners.
                owners = inquiry.owners(child) if isinstance(parent, Service) else ()
                paths_by_ref[Ref.of(child)] = (*path, *owners)
                stack.append(child)
    return paths_by_ref


def _dependencies(inquiry: Inquiry, obj: Any) -> Iterable[Any]:
    snapshot = inquiry.snapshot
    if isinstance(obj, Ingress):
        names = (each.name for each in backends_of(obj))
        return filter(None, (snapshot.get(Service, obj.metadata.namespace, name) for name in names))
    if isinstance(obj, GatewayObject):
        gateways = (Ref(GATEWAYS, "Gateway", *each) for each in gateway_objects.gateways_of(obj))
        backends = (snapshot.get(Service, *each) for each in gateway_objects.services_of(obj))
        return filter(None, (*map(snapshot.find, gateways), *backends))
    if isinstance(obj, Service):
        return [*snapshot.backing(obj)] or services.workloads_of(inquiry, obj)
    if isinstance(obj, HorizontalPodAutoscaler):
        target = autoscalers.target_of(obj)
        return filter(None, [target and snapshot.find(target)])
    owned = snapshot.owned_by(obj) if type(obj) in (Pod, *WORKLOADS) else ()
    return (each for each in owned if isinstance(each, (Pod, *WORKLOADS)))


def above(inquiry: Inquiry, ref: Ref) -> tuple[Path, frozenset[Ref]]:
    """Return the longest path that leads to an object, and all objects that depend on it."""
    if (obj := inquiry.snapshot.find(ref)) is None:
        return (), frozenset()
    meta = obj.metadata
    if not isinstance(obj, Pod):
        return _above(inquiry, obj)
    is_serving = meta.deletion_timestamp is None and obj.status.phase != "Failed"
    cache_key = (meta.namespace, meta.owner_references, is_serving, *meta.labels.items())
    return inquiry.once(cache_key, lambda: _above(inquiry, obj))


def _above(inquiry: Inquiry, obj: Any) -> tuple[Path, frozenset[Ref]]:
    snapshot = inquiry.snapshot
    meta = obj.metadata
    owners = inquiry.owners(obj)
    if meta.deletion_timestamp is not None:
        namespace = snapshot.get(Namespace, "", meta.namespace)
        if namespace is not None and namespace.metadata.deletion_timestamp is not None:
            owners = (Ref.of(namespace), *owners)
        return owners, frozenset(owners)
    frontends = [*_frontends(inquiry, obj)]
    path = min(frontends, key=lambda each: (-len(each), each), default=())
    return (*path, *owners), frozenset((*owners, *(ref for each in frontends for ref in each)))


def _frontends(inquiry: Inquiry, obj: Any) -> Iterator[Path]:
    """Yield the paths of Ingresses, routes and Services that lead to an object."""
    snapshot = inquiry.snapshot
    if isinstance(obj, Service):
        yield from ((Ref.of(each),) for each in snapshot.routes_to(obj))
        return
    if isinstance(obj, GatewayObject):
        key = (obj.metadata.namespace, obj.metadata.name)
        for each in snapshot.gateway_objects() if obj.resource.kind == "Gateway" else ():
            if key in gateway_objects.gateways_of(each):
                yield (Ref.of(each),)
        return
    if isinstance(obj, WORKLOADS):
        labels = template_of(obj).metadata.labels
    elif isinstance(obj, Pod) and obj.status.phase != "Failed":
        labels = obj.metadata.labels
    else:
        return
    for service in snapshot.services_of(obj.metadata.namespace, labels):
        yield (Ref.of(service),)
        yield from ((*each, Ref.of(service)) for each in _frontends(inquiry, service))
