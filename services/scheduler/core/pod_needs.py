"""What the scheduler derives from a pod, computed once and shared by equal pods.

`PodNeeds` is what the pod takes from a node. Its `Likeness` is what other pods' affinity terms and
spread constraints can see of it.
"""

from typing import Final, NamedTuple

from msgspec import msgpack
from msgspec.structs import replace

from pybernetes.api.core_v1 import Container, Pod, PodSpec, ResourceRequirements
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.machinery import quantity
from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import BoundedCache, size_of
from pybernetes.rules import pod_resources as resources
from pybernetes.rules.host_ports import HostPort, occupied_by
from pybernetes.rules.pod_resources import Amounts


class Likeness(NamedTuple):
    """Everything about a pod that affinity terms and spread constraints can match on."""

    namespace: str
    is_terminating: bool
    labels: frozenset[tuple[str, str]]


AMOUNT_MAX: Final = 1 << 56
"""Larger amounts are capped, so that 100 times an amount still fits in 64 bits."""

_interned: Final[BoundedCache[tuple[object, ...], Likeness]] = BoundedCache()
_needs_cache: Final[BoundedCache[bytes, PodNeeds]] = BoundedCache()
_encode: Final = msgpack.Encoder().encode


@dataclass(frozen=True, slots=True)
class PodNeeds:
    """A pod's requests and hostPorts. Shared, so do not mutate."""

    requests: Amounts
    counted: Amounts
    """The requests for scoring, with non-zero defaults for missing ones."""
    counted_of_containers: Amounts
    """Like `counted`, but without pod-level requests."""
    host_ports: frozenset[HostPort]


def needs_of(spec: PodSpec) -> PodNeeds:
    """Return a pod's requests and hostPorts; cached. Kubernetes: `computePodResourceRequest`."""
    # The cache key has every field on which the result depends.
    parts = [
        (container.resources, container.restart_policy, container.ports)
        for container in (*spec.init_containers, *spec.containers)
    ]
    key = _encode((len(spec.containers), parts, spec.resources, spec.overhead))
    return _needs_cache.get(key) or _needs_cache.put(key, _compute_needs(spec))


def _compute_needs(spec: PodSpec) -> PodNeeds:
    requests = resources.requested(spec)
    defaults = resources.DEFAULT_REQUESTS
    counted_of_containers = resources.requested(replace(spec, resources=None), defaults)
    if spec.resources is not None and spec.resources.requests:
        # With pod-level requests, only a resource that nothing requests gets a default.
        defaults = {name: amount for name, amount in defaults.items() if name not in requests}
    long_running = (*spec.containers, *filter(resources.is_sidecar, spec.init_containers))
    return PodNeeds(
        requests=capped(requests),
        counted=capped(resources.requested(spec, defaults)),
        counted_of_containers=capped(counted_of_containers),
        host_ports=occupied_by(port for container in long_running for port in container.ports),
    )


def held_spec(pod: Pod) -> PodSpec:
    """Return a pod's spec with the requests that it holds on its node during an in-place resize.

    Those are the largest of the desired, the allocated and the applied requests. An infeasible
    resize will never be applied, so its desired requests do not count.
    """
    spec = pod.spec
    status = pod.status
    # First the pod-level requests, then those of each container.
    if spec.resources is not None and status.resources is not None:
        desired = spec.resources.requests
        largest = _largest_requests(
            desired, [status.resources.requests, status.allocated_resources], pod
        )
        requests = {name: largest.get(name, "0") for name in desired}
        spec = replace(spec, resources=ResourceRequirements(requests=requests))
    statuses = (*status.init_container_statuses, *status.container_statuses)
    if not statuses:
        return spec
    resized_containers: dict[str, Container] = {}
    for container in (*spec.containers, *filter(resources.is_sidecar, spec.init_containers)):
        for container_status in statuses:
            if container_status.name == container.name and container_status.resources is not None:
                desired = container.resources.requests
                applied = container_status.resources.requests
                allocated = container_status.allocated_resources
                if applied != desired or (allocated and allocated != desired):
                    largest = _largest_requests(desired, [applied, allocated], pod)
                    resized_containers[container.name] = replace(
                        container, resources=ResourceRequirements(requests=largest)
                    )
    if not resized_containers:
        return spec
    return replace(
        spec,
        containers=tuple(
            resized_containers.get(container.name, container) for container in spec.containers
        ),
        init_containers=tuple(
            resized_containers.get(container.name, container) for container in spec.init_containers
        ),
    )


def _largest_requests(
    desired: dict[str, str], request_maps: list[dict[str, str]], pod: Pod
) -> dict[str, str]:
    """Return each resource's largest request in `request_maps` and, if feasible, in `desired`."""
    conditions = ((condition.type, condition.reason) for condition in pod.status.conditions)
    if ("PodResizePending", "Infeasible") not in conditions:
        request_maps = [*request_maps, desired]
    requests = (request for request_map in request_maps for request in request_map.items())
    # Sorted by amount, so the largest of each name comes last and wins.
    return dict(sorted(requests, key=lambda request: quantity.parse(request[1])))


def capped(amounts: Amounts) -> Amounts:
    """Cap amounts at `AMOUNT_MAX`, because the scheduler computes with 64-bit integers."""
    return {name: min(amount, AMOUNT_MAX) for name, amount in amounts.items()}


def likeness_of(meta: ObjectMeta) -> Likeness:
    """Return a pod's `Likeness`. Equal pods share one instance, which saves memory."""
    key = meta.namespace, meta.deletion_timestamp is not None, frozenset(meta.labels.items())
    return _interned.get(key) or _interned.put(key, Likeness(*key), size_of(key))
