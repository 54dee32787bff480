"""Evaluates each metric of an HPA to a replica count, or to the reason why it has none.

The module `replicas` does the arithmetic.

Source: Kubernetes pkg/controller/podautoscaler/horizontal.go (computeStatusFor...).
"""

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from decimal import Decimal

from pybernetes.api.autoscaling_v2 import (
    ContainerResourceMetricSource,
    ContainerResourceMetricStatus,
    ExternalMetricSource,
    ExternalMetricStatus,
    MetricSpec,
    MetricStatus,
    MetricTarget,
    MetricValueStatus,
    ObjectMetricSource,
    ObjectMetricStatus,
    PodsMetricSource,
    PodsMetricStatus,
    ResourceMetricSource,
    ResourceMetricStatus,
)
from pybernetes.api.core_v1 import Pod
from pybernetes.api.meta_v1 import LabelSelector
from pybernetes.api.metrics_v1beta1 import PodMetrics
from pybernetes.machinery import durations, quantity, releases
from pybernetes.primitives.dataclass import dataclass

from . import replicas
from .replicas import MetricError, ReadinessDelays, Sample, Samples, Tolerance

_NS_PER_S = 1_000_000_000
_WHOLE_POD = ""
"""The container name of a metric that covers all containers."""
_NO_RESOURCE = ""
"""The resource name of a custom or external metric."""


@dataclass(frozen=True, slots=True)
class Reading:
    """The metrics API response for one metric."""

    samples: Samples | None = None
    """Per-pod samples, for Resource, ContainerResource and Pods metrics."""
    values_milli: Sequence[int] = ()
    """The values of an Object or External metric, in milli-units."""
    error: str = ""
    """Why the metric could not be fetched."""


@dataclass(frozen=True, slots=True)
class Workload:
    """The state of the scale target that metrics are evaluated against."""

    namespace: str
    spec_replicas: int
    status_replicas: int
    pods: Sequence[Pod]
    tolerance: Tolerance
    readiness_delays: ReadinessDelays
    now: datetime
    release: releases.Release


@dataclass(frozen=True, slots=True)
class Proposal:
    """The replica count that one metric proposes."""

    replicas: int
    name: str
    """The metric's description for Events and conditions."""
    status: MetricStatus


@dataclass(frozen=True, slots=True)
class Failure:
    """Why a metric gives no replica count."""

    reason: str
    message: str
    context: str
    """A message prefix that identifies the metric."""


def propose(metric: MetricSpec, reading: Reading, workload: Workload) -> Proposal | Failure:
    """Return the replica count that one metric proposes, or the failure.

    Kubernetes: `computeReplicasForMetric`.
    """
    match metric:
        case MetricSpec(type="Resource", resource=ResourceMetricSource(name=name)):
            reason = "FailedGetResourceMetric"
            context = f"failed to get {name} resource"
        case MetricSpec(
            type="ContainerResource",
            container_resource=ContainerResourceMetricSource(container=name),
        ):
            reason = "FailedGetContainerResourceMetric"
            context = f"failed to get {name} container"
        case MetricSpec(type="Pods"):
            reason = "FailedGetPodsMetric"
            context = "failed to get pods"
        case MetricSpec(type="Object"):
            reason = "FailedGetObjectMetric"
            context = "failed to get object"
        case MetricSpec(type="External", external=ExternalMetricSource() as source):
            reason = "FailedGetExternalMetric"
            context = f"failed to get {source.metric.name} external"
        case _:
            text = f'unknown metric source type "{metric.type}"'
            return Failure("InvalidMetricSourceType", text, context="")
    try:
        return _propose_or_raise(metric, reading, workload)
    except MetricError as error:
        return Failure(reason, str(error), f"{context} metric value: {_extra_error_prefix(metric)}")


def _extra_error_prefix(metric: MetricSpec) -> str:
    """Return the additional prefix that Kubernetes puts before the error."""
    if metric.external is not None:
        name = metric.external.metric.name
        if metric.external.target.average_value is not None:
            return f"failed to get {name} external metric: "
        return f"failed to get external metric {name}: "
    source = metric.object
    if source is not None and source.target.type == "AverageValue" and source.target.average_value:
        return f"failed to get {source.metric.name} object metric: "
    return ""


def _propose_or_raise(metric: MetricSpec, reading: Reading, workload: Workload) -> Proposal:
    if metric.resource is not None:
        source = metric.resource
        desired, description, current = _propose_resource(
            source.name, _WHOLE_POD, source.target, reading, workload
        )
        status = ResourceMetricStatus(name=source.name, current=current)
        return Proposal(desired, description, MetricStatus(type=metric.type, resource=status))
    if metric.container_resource is not None:
        container_source = metric.container_resource
        desired, description, current = _propose_resource(
            container_source.name,
            container_source.container,
            container_source.target,
            reading,
            workload,
        )
        container_status = ContainerResourceMetricStatus(
            name=container_source.name, container=container_source.container, current=current
        )
        return Proposal(
            desired,
            description,
            MetricStatus(type=metric.type, container_resource=container_status),
        )
    if metric.pods is not None:
        return _propose_pods(metric.pods, reading, workload)
    if metric.object is not None:
        return _propose_object(metric.object, reading, workload)
    assert metric.external is not None
    return _propose_external(metric.external, reading, workload)


def _propose_resource(
    resource: str, container: str, metric_target: MetricTarget, reading: Reading, workload: Workload
) -> tuple[int, str, MetricValueStatus]:
    """Return the replica count, the metric's description and its value. Raises MetricError.

    Kubernetes: `computeStatusForResourceMetricGeneric`.
    """
    is_utilization = metric_target.average_value is None
    error_prefix = f"failed to get {resource} {'utilization' if is_utilization else 'usage'}: "
    try:
        if reading.samples is None:
            raise MetricError(f"unable to get metrics for resource {resource}: {reading.error}")
        groups = replicas.group_pods(
            workload.pods, reading.samples, resource, workload.readiness_delays, workload.now
        )
        milli_by_pod = {pod: sample.milli for pod, sample in groups.samples.items()}
        if metric_target.average_value is not None:
            average_target = replicas.Average(quantity.milli(metric_target.average_value))
            desired = replicas.for_pods(
                workload.spec_replicas, groups, average_target, workload.tolerance
            )
            value = MetricValueStatus(
                average_value=_format_quantity(resource, replicas.Average.average(milli_by_pod))
            )
            return desired, f"{resource} resource", value
        requested = replicas.requests(workload.pods, resource, container)
        utilization = replicas.Utilization(metric_target.average_utilization or 0, requested)
        desired = replicas.for_pods(workload.spec_replicas, groups, utilization, workload.tolerance)
        matched = {pod: used for pod, used in milli_by_pod.items() if pod in requested}
        value = MetricValueStatus(
            average_utilization=utilization.percent(milli_by_pod),
            average_value=_format_quantity(resource, replicas.Average.average(matched)),
        )
    except MetricError as error:
        raise MetricError(f"{error_prefix}{error}") from None
    source_kind = "container resource" if container else "resource"
    return desired, f"{resource} {source_kind} utilization (percentage of request)", value


def _propose_pods(source: PodsMetricSource, reading: Reading, workload: Workload) -> Proposal:
    """Evaluate a metric of type Pods. Raises MetricError.

    Kubernetes: `computeStatusForPodsMetric`.
    """
    if reading.samples is None:
        raise MetricError(f"unable to get metric {source.metric.name}: {reading.error}")
    groups = replicas.group_pods(
        workload.pods, reading.samples, _NO_RESOURCE, workload.readiness_delays, workload.now
    )
    average_target = replicas.Average(quantity.milli(source.target.average_value or "0"))
    desired = replicas.for_pods(workload.spec_replicas, groups, average_target, workload.tolerance)
    used = replicas.Average.average({pod: sample.milli for pod, sample in groups.samples.items()})
    current = MetricValueStatus(average_value=_format_quantity(_NO_RESOURCE, used))
    status = PodsMetricStatus(metric=source.metric, current=current)
    name = f"pods metric {source.metric.name}"
    return Proposal(desired, name, MetricStatus(type="Pods", pods=status))


def _propose_object(source: ObjectMetricSource, reading: Reading, workload: Workload) -> Proposal:
    """Evaluate a metric of type Object. Raises MetricError.

    Kubernetes: `computeStatusForObjectMetric`.
    """
    name = source.metric.name
    object_ref = source.described_object
    is_average = source.target.type == "AverageValue"
    target_by_type = {"Value": source.target.value, "AverageValue": source.target.average_value}
    if target_by_type.get(source.target.type) is None:
        text = "neither a value target nor an average value target was set"
        raise MetricError(f"invalid object metric source: {text}")
    if reading.error:
        # Before 1.37, Kubernetes had the separators of this message in the wrong places.
        text = "unable to get metric {} on {} {}/{}: {}"
        if workload.release.predates("1.37"):
            text = "unable to get metric {}: {} on {} {}/{}"
        where = (object_ref.kind, workload.namespace, object_ref.name)
        raise MetricError(text.format(name, *where, reading.error))
    desired, current = _propose_single_value(source.target, reading, workload)
    status = ObjectMetricStatus(metric=source.metric, described_object=object_ref, current=current)
    description = f"{object_ref.kind} metric {name}"
    if is_average:  # Kubernetes, too, calls such a metric external
        description = f"external metric {name}({_format_selector(source.metric.selector)})"
    return Proposal(desired, description, MetricStatus(type="Object", object=status))


def _propose_external(
    source: ExternalMetricSource, reading: Reading, workload: Workload
) -> Proposal:
    """Evaluate a metric of type External. Raises MetricError.

    Kubernetes: `computeStatusForExternalMetric`.
    """
    name = source.metric.name
    selector = _format_selector(source.metric.selector)
    if reading.error:
        metric_id = f"{workload.namespace}/{name}/{selector}"
        raise MetricError(f"unable to get external metric {metric_id}: {reading.error}")
    desired, current = _propose_single_value(source.target, reading, workload)
    status = ExternalMetricStatus(metric=source.metric, current=current)
    description = f"external metric {name}({selector})"
    return Proposal(desired, description, MetricStatus(type="External", external=status))


def _propose_single_value(
    metric_target: MetricTarget, reading: Reading, workload: Workload
) -> tuple[int, MetricValueStatus]:
    """Evaluate an Object or External metric, which has one value for all pods.

    Return the replica count and the value for the status. Raises MetricError.
    """
    total = min(sum(reading.values_milli), replicas.VALUE_MAX)
    has_value_target = metric_target.type == "Value" and metric_target.value is not None
    if metric_target.average_value is not None and not has_value_target:
        per_pod = quantity.milli(metric_target.average_value)
        desired = replicas.for_average_value(
            workload.status_replicas, total, per_pod, workload.tolerance
        )
        mean = -(-total // (workload.status_replicas or 1))  # rounds up
        return desired, MetricValueStatus(average_value=_format_quantity(_NO_RESOURCE, mean))
    ratio = total / quantity.milli(metric_target.value or "0")
    desired = replicas.for_value(workload.spec_replicas, workload.pods, ratio, workload.tolerance)
    return desired, MetricValueStatus(value=_format_quantity(_NO_RESOURCE, total))


def samples_of(metrics: Iterable[PodMetrics], resource: str, container: str) -> dict[str, Sample]:
    """Return the resource usage of each pod, or of one container; skip incomplete metrics.

    Kubernetes: `getPodMetrics`, `getContainerMetrics`.
    """
    samples: dict[str, Sample] = {}
    for pod_metrics in metrics:
        usages = [
            part.usage for part in pod_metrics.containers if container in (_WHOLE_POD, part.name)
        ]
        if usages and pod_metrics.timestamp and all(resource in usage for usage in usages):
            milli = sum(quantity.milli(usage[resource]) for usage in usages)
            window_s = durations.parse(pod_metrics.window or "0s") / _NS_PER_S
            samples[pod_metrics.metadata.name] = Sample(milli, pod_metrics.timestamp, window_s)
    return samples


def _format_quantity(resource: str, milli: int) -> str:
    """Format milli-units as a Kubernetes quantity, with binary suffixes for memory."""
    return quantity.format_like(Decimal(milli) / 1000, "1Ki" if resource == "memory" else "1")


def _format_selector(selector: LabelSelector | None) -> str:
    """Format a selector as Go prints it."""
    if selector is None:
        return "nil"
    parts = (
        f"LabelSelectorRequirement{{Key:{requirement.key},Operator:{requirement.operator},"
        f"Values:[{' '.join(requirement.values)}],}},"
        for requirement in selector.match_expressions
    )
    return (
        f"&LabelSelector{{MatchLabels:{_format_map(selector.match_labels)},"
        f"MatchExpressions:[]LabelSelectorRequirement{{{''.join(parts)}}},}}"
    )


def _format_map(labels: Mapping[str, str]) -> str:
    entries = "".join(f"{key}: {labels[key]}," for key in sorted(labels))
    return "map[string]string{" + entries + "}"
