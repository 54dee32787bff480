"""The HPA replica calculator: the desired replicas for one metric.

The formula is `ceil(replicas * current / target)`. Unready pods and pods without metrics get an
assumed usage that dampens the change but never reverses it.

Source: Kubernetes pkg/controller/podautoscaler/replica_calculator.go, metrics/utilization.go.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Protocol

from pybernetes.api.core_v1 import Container, Pod
from pybernetes.machinery import quantity
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import pod_resources

from .. import pods

REPLICAS_MAX = 2**31 - 1
VALUE_MAX = 2**63 - 1


class MetricError(Exception):
    """The replica count cannot be computed; the message matches Kubernetes'."""


@dataclass(frozen=True, slots=True)
class Sample:
    """One pod's metric value."""

    milli: int
    """The metric value, in milli-units."""
    at: datetime
    window_s: float


Samples = Mapping[str, Sample]
"""Metric samples by pod name."""


@dataclass(frozen=True, slots=True)
class Tolerance:
    """The relative deviation from the target within which the HPA does not scale."""

    down: float
    up: float

    def contains(self, ratio: float) -> bool:
        """Whether the usage ratio is within the tolerance."""
        return 1.0 - self.down <= ratio <= 1.0 + self.up


@dataclass(frozen=True, slots=True)
class ReadinessDelays:
    """How long the CPU samples of a starting pod are ignored."""

    cpu_initialization_s: float
    initial_readiness_delay_s: float


@dataclass(frozen=True, slots=True)
class PodGroups:
    """The target's pods, grouped by readiness and availability of metrics."""

    samples: Samples
    """The samples, excluding those of unready, failed and terminating pods."""
    ready: int
    unready: frozenset[str]
    missing: frozenset[str]
    """Running pods without metrics."""


class UsageTarget(Protocol):
    """Compares usage with a metric's target."""

    def ratio(self, milli_by_pod: Mapping[str, int]) -> float:
        """Return current / target, given each pod's usage in milli-units. Raises MetricError."""
        ...

    def fallback_usage(self, pod: str) -> int:
        """Return the usage assumed for a pod without metrics on scale-down."""
        ...


@dataclass(frozen=True, slots=True)
class Average:
    """An AverageValue target."""

    target_milli: int

    def ratio(self, milli_by_pod: Mapping[str, int]) -> float:
        return self.average(milli_by_pod) / self.target_milli

    def fallback_usage(self, pod: str) -> int:
        return self.target_milli

    @staticmethod
    def average(milli_by_pod: Mapping[str, int]) -> int:
        return sum(milli_by_pod.values()) // len(milli_by_pod)


@dataclass(frozen=True, slots=True)
class Utilization:
    """A Utilization target: a percentage of the pods' requests."""

    target_percent: int
    requests_milli: Mapping[str, int]

    def ratio(self, milli_by_pod: Mapping[str, int]) -> float:
        return self.percent(milli_by_pod) / self.target_percent

    def fallback_usage(self, pod: str) -> int:
        """Return the pod's request, scaled up if the target is above 100 %."""
        return self.requests_milli[pod] * max(100, self.target_percent) // 100

    def percent(self, milli_by_pod: Mapping[str, int]) -> int:
        """Return usage as a percentage of requests. Raises MetricError.

        Kubernetes: `GetResourceUtilizationRatio`.
        """
        matched = [pod for pod in milli_by_pod if pod in self.requests_milli]
        requested = sum(self.requests_milli[pod] for pod in matched)
        if not requested:
            raise MetricError("no metrics returned matched known pods")
        return sum(milli_by_pod[pod] for pod in matched) * 100 // requested


def group_pods(
    selected: Sequence[Pod], samples: Samples, resource: str, delays: ReadinessDelays, now: datetime
) -> PodGroups:
    """Group pods into ready, unready and missing. Raises MetricError if no sample is usable.

    Kubernetes: `groupPods`.
    """
    if not selected:
        raise MetricError("no pods returned by selector while calculating replica count")
    ready_count = 0
    unready = set[str]()
    missing = set[str]()
    ignored = set[str]()
    for pod in selected:
        name = pod.metadata.name
        sample = samples.get(name)
        if pod.metadata.deletion_timestamp is not None or pod.status.phase == "Failed":
            ignored.add(name)
        elif pod.status.phase == "Pending":
            unready.add(name)
        elif sample is None:
            missing.add(name)
        elif resource == "cpu" and _is_starting(pod, sample, delays, now):
            unready.add(name)
        else:
            ready_count += 1
    excluded = ignored | unready
    usable = {pod: sample for pod, sample in samples.items() if pod not in excluded}
    if not usable:
        raise MetricError("did not receive metrics for targeted pods (pods might be unready)")
    return PodGroups(
        samples=usable, ready=ready_count, unready=frozenset(unready), missing=frozenset(missing)
    )


def _is_starting(pod: Pod, sample: Sample, delays: ReadinessDelays, now: datetime) -> bool:
    """Whether the pod's CPU sample may still reflect its startup."""
    ready = pods.condition(pod, "Ready")
    started = pod.status.start_time
    if ready is None or started is None:
        return True
    is_unready = ready.status == "False"
    readiness_changed_at = ready.last_transition_time or started
    if started + timedelta(seconds=delays.cpu_initialization_s) > now:
        window = timedelta(seconds=sample.window_s)
        sample_began_before_ready = sample.at < readiness_changed_at + window
        return is_unready or sample_began_before_ready
    # An older pod is still starting only if it has never been ready. That is assumed if its Ready
    # condition last changed within the initial readiness delay.
    initial_delay_end = started + timedelta(seconds=delays.initial_readiness_delay_s)
    return is_unready and readiness_changed_at < initial_delay_end


def for_pods(current: int, groups: PodGroups, target: UsageTarget, tolerance: Tolerance) -> int:
    """Return the replica count that brings per-pod usage to the target. Raises MetricError.

    Kubernetes: `GetResourceReplicas`, `calcPlainMetricReplicas`.
    """
    milli_by_pod = {pod: sample.milli for pod, sample in groups.samples.items()}
    ratio = target.ratio(milli_by_pod)
    scales_up_with_unready = bool(groups.unready) and ratio > 1.0
    if not scales_up_with_unready and not groups.missing:
        return current if tolerance.contains(ratio) else _ceil(ratio * groups.ready)
    # Compute the ratio again, assuming for the pods without a usable sample a usage that works
    # against the change: a high one on scale-down, and none on scale-up.
    if ratio < 1.0:
        milli_by_pod |= {pod: target.fallback_usage(pod) for pod in groups.missing}
    elif ratio > 1.0:
        milli_by_pod |= dict.fromkeys(groups.missing, 0)
    if scales_up_with_unready:
        milli_by_pod |= dict.fromkeys(groups.unready, 0)
    adjusted_ratio = target.ratio(milli_by_pod)
    has_crossed_target = ratio < 1.0 < adjusted_ratio or adjusted_ratio < 1.0 < ratio
    if tolerance.contains(adjusted_ratio) or has_crossed_target:
        return current
    desired = _ceil(adjusted_ratio * len(milli_by_pod))
    grows_despite_low_usage = adjusted_ratio < 1.0 and desired > current
    shrinks_despite_high_usage = adjusted_ratio > 1.0 and desired < current
    return current if grows_despite_low_usage or shrinks_despite_high_usage else desired


def for_value(current: int, selected: Sequence[Pod], ratio: float, tolerance: Tolerance) -> int:
    """Return the replica count for a Value target. Raises MetricError.

    Kubernetes: `getUsageRatioReplicaCount`, `GetObjectMetricReplicas`, `GetExternalMetricReplicas`.
    """
    if current == 0:
        return _ceil(ratio)
    if tolerance.contains(ratio):
        return current
    if not selected:
        text = "no pods returned by selector while calculating replica count"
        raise MetricError(f"unable to calculate ready pods: {text}")
    ready_count = sum(pod.status.phase == "Running" and pods.is_ready(pod) for pod in selected)
    return _ceil(ratio * ready_count)


def for_average_value(
    running_count: int, total_milli: int, target_milli: int, tolerance: Tolerance
) -> int:
    """Return the replica count for an AverageValue target of an Object or External metric.

    Kubernetes: `GetObjectPerPodMetricReplicas`, `GetExternalPerPodMetricReplicas`.
    """
    if running_count and tolerance.contains(total_milli / (target_milli * running_count)):
        return running_count
    return _ceil(total_milli / target_milli)


def requests(selected: Iterable[Pod], resource: str, container: str) -> dict[str, int]:
    """Return each pod's request, or one container's. Raises MetricError if one is missing.

    Kubernetes: `calculateRequests`.
    """
    return {pod.metadata.name: _request(pod, resource, container) for pod in selected}


def _request(pod: Pod, resource: str, container_name: str) -> int:
    """Return a pod's request in milli-units; only one container's if `container_name` is set.

    Kubernetes: `calculatePodRequestsFromContainers`.
    """
    name = pod.metadata.name
    if pod.spec.resources and pod.spec.resources.requests and not container_name:
        amount = pod_resources.requested(pod.spec).get(resource)
        if amount is None:
            raise MetricError(f"missing pod-level request for {resource} in Pod {name}")
        # `requested` returns CPU in milli-units, and other resources in whole units.
        return amount if resource == pod_resources.CPU else amount * 1000
    containers = [
        container
        for container in _long_running_containers(pod)
        if not container_name or container.name == container_name
    ]
    if container_name and not containers:
        raise MetricError(f"container {container_name} not found in Pod {name}")
    for container in containers:
        if resource not in container.resources.requests:
            text = f"missing request for {resource} in container {container.name} of Pod {name}"
            raise MetricError(text)
    return sum(quantity.milli(container.resources.requests[resource]) for container in containers)


def _long_running_containers(pod: Pod) -> list[Container]:
    """Return the regular containers and the sidecars (restartable init containers)."""
    sidecars = [
        container for container in pod.spec.init_containers if container.restart_policy == "Always"
    ]
    return [*pod.spec.containers, *sidecars]


def _ceil(replicas: float) -> int:
    return min(math.ceil(replicas), REPLICAS_MAX)
