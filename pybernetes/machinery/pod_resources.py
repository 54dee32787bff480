"""A pod's resource requests and a node's allocatable resources, as integers.

CPU counts in thousandths of a core, memory and storage in bytes, everything else in units.
Source: Kubernetes staging/src/k8s.io/component-helpers/resource/helpers.go.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Protocol

from . import quantity

Amounts = dict[str, int]
"""Resource name to amount; what is absent is zero."""

CPU = "cpu"
MEMORY = "memory"
PODS = "pods"
ALWAYS_SCORED = frozenset({CPU, MEMORY, "ephemeral-storage"})
"""What counts when nodes are compared for a pod, whether it asks for it or not."""

UNSTATED: Mapping[str, int] = {CPU: 100, MEMORY: 200 << 20}
"""What a container that states no request counts for in scores: pods without requests spread too.

Source: kube-scheduler util/pod_resources.go (DefaultMilliCPURequest, DefaultMemoryRequest).
"""

_POD_LEVEL = (CPU, MEMORY)


def amounts(quantities: Mapping[str, str]) -> Amounts:
    """Return quantities as whole numbers, rounded up."""
    return {
        name: quantity.milli(text) if name == CPU else quantity.value(text)
        for name, text in quantities.items()
    }


def plus(one: Mapping[str, int], other: Mapping[str, int]) -> Amounts:
    """Return the sum of two amounts."""
    total = dict(one)
    for name, amount in other.items():
        total[name] = total.get(name, 0) + amount
    return total


def minus(one: Mapping[str, int], other: Mapping[str, int]) -> Amounts:
    """Return the difference of two amounts; what comes to zero is left out."""
    total = dict(one)
    for name, amount in other.items():
        total[name] = total.get(name, 0) - amount
        if not total[name]:
            del total[name]
    return total


def most(one: Mapping[str, int], other: Mapping[str, int]) -> Amounts:
    """Return the larger amount of each resource."""
    return {name: max(one.get(name, 0), other.get(name, 0)) for name in {**one, **other}}


class Resources(Protocol):
    """What is asked for, and how much it may become."""

    @property
    def requests(self) -> Mapping[str, str]: ...  # noqa: D102
    @property
    def limits(self) -> Mapping[str, str]: ...  # noqa: D102


class Container(Protocol):
    """A container of a pod."""

    @property
    def resources(self) -> Resources: ...  # noqa: D102
    @property
    def restart_policy(self) -> str | None: ...  # noqa: D102


class PodSpec(Protocol):
    """A pod, as far as its resources go."""

    @property
    def containers(self) -> Sequence[Container]: ...  # noqa: D102
    @property
    def init_containers(self) -> Sequence[Container]: ...  # noqa: D102
    @property
    def resources(self) -> Resources | None: ...  # noqa: D102
    @property
    def overhead(self) -> Mapping[str, str]: ...  # noqa: D102


def requested(spec: PodSpec, unstated: Mapping[str, int] | None = None) -> Amounts:
    """Return what a pod must be given.

    `unstated` is what a container counts for where it requests nothing.
    """
    total = _peak(
        [_requests(each, unstated) for each in spec.containers],
        [(_requests(each, unstated), is_sidecar(each)) for each in spec.init_containers],
    )
    if spec.resources is not None:
        total |= _pod_level(spec.resources.requests)
    return plus(total, amounts(spec.overhead)) if spec.overhead else total


def limited(spec: PodSpec, *, partly: bool = False) -> Amounts:
    """Return what a pod may use of each resource: none is limited of which a container is not.

    With `partly` such a container counts for nothing.
    """
    every = (*spec.containers, *spec.init_containers)
    limits = [amounts(each.resources.limits) for each in every]
    first, later = limits[: len(spec.containers)], limits[len(spec.containers) :]
    sidecars = map(is_sidecar, spec.init_containers)
    total = _peak(first, list(zip(later, sidecars, strict=True)))
    if not partly:
        total = {name: total[name] for name in total if all(each.get(name) for each in limits)}
    if spec.resources is not None:
        total |= _pod_level(spec.resources.limits)
    more = amounts(spec.overhead)
    return {name: amount + more.get(name, 0) for name, amount in total.items()}


def is_sidecar(container: Container) -> bool:
    """Say whether an init container keeps running beside the others."""
    return container.restart_policy == "Always"


def _peak(together: Iterable[Amounts], before: Iterable[tuple[Amounts, bool]]) -> Amounts:
    """Return the most that containers ever take at one time.

    Ordinary ones run together. Init containers run one after the other, before them, so the largest
    counts; those that restart always (sidecars) stay, and count towards everything after them.
    """
    sidecars: Amounts = {}
    peak: Amounts = {}
    for amount, stays in before:
        if stays:
            sidecars = plus(sidecars, amount)
            peak = most(peak, sidecars)
        else:
            peak = most(peak, plus(amount, sidecars))
    total = sidecars
    for amount in together:
        total = plus(total, amount)
    return most(total, peak)


def _pod_level(given: Mapping[str, str]) -> Amounts:
    found = amounts(given)
    return {name: found[name] for name in _POD_LEVEL if name in found}


def _requests(container: Container, unstated: Mapping[str, int] | None) -> Amounts:
    requests = dict(container.resources.requests)
    for name, limit in container.resources.limits.items():
        requests.setdefault(name, limit)
    stated = amounts(requests)
    return {**unstated, **stated} if unstated else stated
