"""A pod's resource requests and a node's allocatable resources, as integers.

CPU counts in thousandths of a core, memory and storage in bytes, everything else in units.
Source: Kubernetes staging/src/k8s.io/component-helpers/resource/helpers.go.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Protocol

from pybernetes.machinery import quantity

Amounts = dict[str, int]
"""Resource name to amount; a missing resource means zero."""

CPU = "cpu"
MEMORY = "memory"
PODS = "pods"
ALWAYS_SCORED = frozenset({CPU, MEMORY, "ephemeral-storage"})
"""Resources that count in node scoring even if the pod does not request them."""

DEFAULT_REQUESTS: Mapping[str, int] = {CPU: 100, MEMORY: 200 << 20}
"""Default requests for scoring, so that pods without requests are spread too.

Source: kube-scheduler util/pod_resources.go (DefaultMilliCPURequest, DefaultMemoryRequest).
"""


def amounts(quantities: Mapping[str, str]) -> Amounts:
    """Return quantities as whole numbers, rounded up."""
    return {
        name: quantity.milli(text) if name == CPU else quantity.value(text)
        for name, text in quantities.items()
    }


def plus(first: Mapping[str, int], second: Mapping[str, int]) -> Amounts:
    """Return the sum of two amounts."""
    total = dict(first)
    for name, amount in second.items():
        total[name] = total.get(name, 0) + amount
    return total


def minus(first: Mapping[str, int], second: Mapping[str, int]) -> Amounts:
    """Return the difference of two amounts, omitting zero results."""
    total = dict(first)
    for name, amount in second.items():
        total[name] = total.get(name, 0) - amount
        if not total[name]:
            del total[name]
    return total


def max_amounts(first: Mapping[str, int], second: Mapping[str, int]) -> Amounts:
    """Return the larger amount of each resource."""
    return {name: max(first.get(name, 0), second.get(name, 0)) for name in {**first, **second}}


class Resources(Protocol):
    """Resource requests and limits."""

    @property
    def requests(self) -> Mapping[str, str]: ...
    @property
    def limits(self) -> Mapping[str, str]: ...


class Container(Protocol):
    """A container of a pod."""

    @property
    def resources(self) -> Resources: ...
    @property
    def restart_policy(self) -> str | None: ...


class PodSpec(Protocol):
    """The parts of a PodSpec that determine its resources."""

    @property
    def containers(self) -> Sequence[Container]: ...
    @property
    def init_containers(self) -> Sequence[Container]: ...
    @property
    def resources(self) -> Resources | None: ...
    @property
    def overhead(self) -> Mapping[str, str]: ...


def requested(spec: PodSpec, unstated: Mapping[str, int] | None = None) -> Amounts:
    """Return a pod's effective requests, including overhead.

    `unstated` gives defaults for resources that a container does not request.

    Kubernetes: `PodRequests`.
    """
    total = _peak(
        [_requests(container, unstated) for container in spec.containers],
        [
            (_requests(container, unstated), is_sidecar(container))
            for container in spec.init_containers
        ],
    )
    if spec.resources is not None:
        total |= _pod_level(spec.resources.requests)
    return plus(total, amounts(spec.overhead)) if spec.overhead else total


def limited(spec: PodSpec, *, partly: bool = False) -> Amounts:
    """Return a pod's effective limits, omitting resources that any container leaves unlimited.

    With `partly`, an unlimited container counts as zero instead.
    """
    all_containers = (*spec.containers, *spec.init_containers)
    limits = [amounts(container.resources.limits) for container in all_containers]
    regular_limits = limits[: len(spec.containers)]
    init_limits = limits[len(spec.containers) :]
    sidecar_flags = map(is_sidecar, spec.init_containers)
    total = _peak(regular_limits, list(zip(init_limits, sidecar_flags, strict=True)))
    if not partly:
        total = {
            name: total[name]
            for name in total
            if all(container_limits.get(name) for container_limits in limits)
        }
    if spec.resources is not None:
        total |= _pod_level(spec.resources.limits)
    overhead = amounts(spec.overhead)
    return {name: amount + overhead.get(name, 0) for name, amount in total.items()}


def is_sidecar(container: Container) -> bool:
    """Whether an init container is a sidecar (`restartPolicy: Always`)."""
    return container.restart_policy == "Always"


def _peak(
    containers: Iterable[Amounts], init_containers: Iterable[tuple[Amounts, bool]]
) -> Amounts:
    """Return the peak combined resources of a pod's containers.

    Regular containers run together. Init containers run one at a time before them, so the largest
    counts. Sidecars keep running and are added to everything that starts after them.
    Each entry of `init_containers` is a container's amounts, and whether it is a sidecar.
    """
    sidecars_total: Amounts = {}
    init_peak: Amounts = {}
    for container_amounts, keeps_running in init_containers:
        if keeps_running:
            sidecars_total = plus(sidecars_total, container_amounts)
            init_peak = max_amounts(init_peak, sidecars_total)
        else:
            init_peak = max_amounts(init_peak, plus(container_amounts, sidecars_total))
    total = sidecars_total
    for container_amounts in containers:
        total = plus(total, container_amounts)
    return max_amounts(total, init_peak)


def _pod_level(quantities: Mapping[str, str]) -> Amounts:
    """Return the amounts in `spec.resources` that take the place of the containers' total."""
    return {
        name: amount
        for name, amount in amounts(quantities).items()
        if name in (CPU, MEMORY) or name.startswith("hugepages-")
    }


def _requests(container: Container, unstated: Mapping[str, int] | None) -> Amounts:
    """Return a container's requests. A missing one defaults to its limit, then to `unstated`."""
    requests = dict(container.resources.requests)
    for name, limit in container.resources.limits.items():
        requests.setdefault(name, limit)
    explicit = amounts(requests)
    return {**unstated, **explicit} if unstated else explicit
