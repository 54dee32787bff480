"""Follows the dependencies between objects, for `pybernetes why`.

An Ingress depends on its Services, a Service on its pods, and a workload on the objects that it
owns. A diagnosis walks down to find the objects that may explain a problem, and up to find those
that a fault affects.
"""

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
"""The objects that lead down to an object, outermost first, without that object itself."""


def dependencies_of(inquiry: Inquiry, obj: Any) -> dict[Ref, Path]:
    """Return an object and its transitive dependencies, each with its path."""
    paths_by_ref: dict[Ref, Path] = {Ref.of(obj): ()}
    stack = [obj]
    while stack:
        parent = stack.pop()
        parent_ref = Ref.of(parent)
        path = (*paths_by_ref[parent_ref], parent_ref)
        for child in _direct_dependencies(inquiry, parent):
            if Ref.of(child) not in paths_by_ref:
                # A Service leads to a pod through the pod's owners.
                owners = inquiry.owners(child) if isinstance(parent, Service) else ()
                paths_by_ref[Ref.of(child)] = (*path, *owners)
                stack.append(child)
    return paths_by_ref


def _direct_dependencies(inquiry: Inquiry, obj: Any) -> Iterable[Any]:
    """Return the objects in the snapshot on which `obj` depends directly."""
    snapshot = inquiry.snapshot
    if isinstance(obj, Ingress):
        names = (backend.name for backend in backends_of(obj))
        return filter(None, (snapshot.get(Service, obj.metadata.namespace, name) for name in names))
    if isinstance(obj, GatewayObject):
        gateways = (
            Ref(GATEWAYS, "Gateway", namespace, name)
            for namespace, name in gateway_objects.gateways_of(obj)
        )
        backends = (
            snapshot.get(Service, namespace, name)
            for namespace, name in gateway_objects.backend_services_of(obj)
        )
        return filter(None, (*map(snapshot.find, gateways), *backends))
    if isinstance(obj, Service):
        # A Service without pods depends on the workloads that should create them.
        return [*snapshot.pods_behind(obj)] or services.workloads_of(inquiry, obj)
    if isinstance(obj, HorizontalPodAutoscaler):
        target = autoscalers.target_of(obj)
        return filter(None, [target and snapshot.find(target)])
    owned = snapshot.owned_by(obj) if type(obj) in (Pod, *WORKLOADS) else ()
    return (child for child in owned if isinstance(child, (Pod, *WORKLOADS)))


def dependents_of(inquiry: Inquiry, ref: Ref) -> tuple[Path, frozenset[Ref]]:
    """Return the longest path that leads to an object, and all objects that depend on it."""
    if (obj := inquiry.snapshot.find(ref)) is None:
        return (), frozenset()
    meta = obj.metadata
    if not isinstance(obj, Pod):
        return _find_dependents(inquiry, obj)
    # The pods of one workload have the same dependents, so these are computed only once.
    is_serving = meta.deletion_timestamp is None and obj.status.phase != "Failed"
    cache_key = (meta.namespace, meta.owner_references, is_serving, *meta.labels.items())
    return inquiry.cached(cache_key, lambda: _find_dependents(inquiry, obj))


def _find_dependents(inquiry: Inquiry, obj: Any) -> tuple[Path, frozenset[Ref]]:
    """Compute the result of `dependents_of`.

    The path has the frontends first, and then the owners. For a pod, it may be: Ingress, Service,
    Deployment, ReplicaSet.
    """
    snapshot = inquiry.snapshot
    meta = obj.metadata
    owners = inquiry.owners(obj)
    # A terminating object gets no traffic, but it holds up the deletion of its namespace.
    if meta.deletion_timestamp is not None:
        namespace = snapshot.get(Namespace, "", meta.namespace)
        if namespace is not None and namespace.metadata.deletion_timestamp is not None:
            owners = (Ref.of(namespace), *owners)
        return owners, frozenset(owners)
    frontends = [*_frontends(inquiry, obj)]
    # Of equally long paths, take the one that sorts first.
    longest = min(frontends, key=lambda path: (-len(path), path), default=())
    return (*longest, *owners), frozenset(owners).union(*frontends)


def _frontends(inquiry: Inquiry, obj: Any) -> Iterator[Path]:
    """Yield the paths of Ingresses, routes and Services that lead to an object."""
    snapshot = inquiry.snapshot
    if isinstance(obj, Service):
        yield from ((Ref.of(route),) for route in snapshot.routes_to(obj))
        return
    if isinstance(obj, GatewayObject):
        if obj.resource.kind == "Gateway":
            key = (obj.metadata.namespace, obj.metadata.name)
            for route in snapshot.gateway_objects():
                if key in gateway_objects.gateways_of(route):
                    yield (Ref.of(route),)
        return
    if isinstance(obj, WORKLOADS):
        labels = template_of(obj).metadata.labels
    elif isinstance(obj, Pod) and obj.status.phase != "Failed":
        labels = obj.metadata.labels
    else:
        return
    for service in snapshot.services_selecting(obj.metadata.namespace, labels):
        yield (Ref.of(service),)
        yield from ((*path, Ref.of(service)) for path in _frontends(inquiry, service))
