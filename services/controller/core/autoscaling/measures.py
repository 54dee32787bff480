"""Evaluates each metric of an HPA to a replica count, or to the reason why it has none.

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
from pybernetes.machinery import durations, quantity
from pybernetes.machinery.dataclass import dataclass

from . import replicas
from .replicas import ReadinessDelays, Sample, Samples, Tolerance, Unmeasured

_NANOS = 1_000_000_000


@dataclass(frozen=True, slots=True)
class Reading:
    """The metrics API response for one metric."""

    samples: Samples | None = None
    """Per-pod samples, for Resource, ContainerResource and Pods metrics."""
    values_milli: Sequence[int] = ()
    """For Object and External metrics."""
    error: str = ""
    """Why the metric could not be fetched."""


@dataclass(frozen=True, slots=True)
class Target:
    """The state of the scale target that metrics are evaluated against."""

    namespace: str
    wanted: int
    running: int
    pods: Sequence[Pod]
    tolerance: Tolerance
    patience: ReadinessDelays
    now: datetime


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


def propose(metric: MetricSpec, reading: Reading, target: Target) -> Proposal | Failure:
    """Return the replica count that one metric proposes, or the failure."""
    match metric:
        case MetricSpec(type="Resource", resource=ResourceMetricSource(name=name)):
            reason, context = "FailedGetResourceMetric", f"failed to get {name} resource"
        case MetricSpec(
            type="ContainerResource",
            container_resource=ContainerResourceMetricSource(container=name),
        ):
            reason = "FailedGetContainerResourceMetric"
            context = f"failed to get {name} container"
        case MetricSpec(type="Pods"):
            reason, context = "FailedGetPodsMetric", "failed to get pods"
        case MetricSpec(type="Object"):
            reason, context = "FailedGetObjectMetric", "failed to get object"
        case MetricSpec(type="External", external=ExternalMetricSource() as source):
            reason = "FailedGetExternalMetric"
            context = f"failed to get {source.metric.name} external"
        case _:
            text = f'unknown metric source type "{metric.type}"'
            return Failure("InvalidMetricSourceType", text, "")
    try:
        return _propose(metric, reading, target)
    except Unmeasured as error:
        return Failure(reason, str(error), f"{context} metric value: {_detail(metric)}")


def _detail(metric: MetricSpec) -> str:
    """Return the additional prefix that Kubernetes puts before the error."""
    if metric.external is not None:
        name = metric.external.metric.name
        if metric.external.target.average_value is not None:
            return f"failed to get {name} external metric: "
        return f"failed to get external metric {name}: "
    if metric.object is not None and metric.object.target.type == "AverageValue":
        return f"failed to get {metric.object.metric.name} object metric: "
    return ""


def _propose(metric: MetricSpec, reading: Reading, target: Target) -> Proposal:
    if metric.resource is not None:
        source = metric.resource
        wanted, name, current = _of_resource(source.name, "", source.target, reading, target)
        status = ResourceMetricStatus(name=source.name, current=current)
        return Proposal(wanted, name, MetricStatus(type=metric.type, resource=status))
    if metric.container_resource is not None:
        of_one = metric.container_resource
        wanted, name, current = _of_resource(
            of_one.name, of_one.container, of_one.target, reading, target
        )
        part = ContainerResourceMetricStatus(
            name=of_one.name, container=of_one.container, current=current
        )
        return Proposal(wanted, name, MetricStatus(type=metric.type, container_resource=part))
    if metric.pods is not None:
        return _of_pods(metric.pods, reading, target)
    if metric.object is not None:
        return _of_object(metric.object, reading, target)
    assert metric.external is not None
    return _of_outside(metric.external, reading, target)


def _of_resource(
    resource: str, container: str, wanted: MetricTarget, reading: Reading, target: Target
) -> tuple[int, str, MetricValueStatus]:
    """Return the replica count, the metric's description and its value. Raises MetricError."""
    is_share = wanted.average_value is None
    with_context = f"failed to get {resource} {'utilization' if is_share else 'usage'}: "
    try:
        if reading.samples is None:
            raise Unmeasured(f"unable to get metrics for resource {resource}: {reading.error}")
        counted = replicas.count(
            target.pods, reading.samples, resource, target.patience, target.now
        )
        milli = {pod: sample.milli for pod, sample in counted.samples.items()}
        if wanted.average_value is not None:
            average = replicas.Average(quantity.milli(wanted.average_value))
            found = replicas.for_pods(target.wanted, counted, average, target.tolerance)
            value = MetricValueStatus(average_value=_amount(resource, average.average(milli)))
            return found, f"{resource} resource", value
        requested = replicas.requests(target.pods, resource, container)
        share = replicas.Utilization(wanted.average_utilization or 0, requested)
        found = replicas.for_pods(target.wanted, counted, share, target.tolerance)
        known = {pod: used for pod, used in milli.items() if pod in requested}
        value = MetricValueStatus(
            average_utilization=share.percent(milli),
            average_value=_amount(resource, replicas.Average.average(known)),
        )
    except Unmeasured as error:
        raise Unmeasured(f"{with_context}{error}") from None
    part = "container resource" if container else "resource"
    return found, f"{resource} {part} utilization (percentage of request)", value


def _of_pods(source: PodsMetricSource, reading: Reading, target: Target) -> Proposal:
    if reading.samples is None:
        raise Unmeasured(f"unable to get metric {source.metric.name}: {reading.error}")
    counted = replicas.count(target.pods, reading.samples, "", target.patience, target.now)
    average = replicas.Average(quantity.milli(source.target.average_value or "0"))
    found = replicas.for_pods(target.wanted, counted, average, target.tolerance)
    used = average.average({pod: sample.milli for pod, sample in counted.samples.items()})
    current = MetricValueStatus(average_value=_amount("", used))
    status = PodsMetricStatus(metric=source.metric, current=current)
    name = f"pods metric {source.metric.name}"
    return Proposal(found, name, MetricStatus(type="Pods", pods=status))


def _of_object(source: ObjectMetricSource, reading: Reading, target: Target) -> Proposal:
    name, of = source.metric.name, source.described_object
    is_shared = source.target.type == "AverageValue"
    if reading.error:
        where = f"{of.kind} on {target.namespace} {of.name}"  # in Kubernetes' own order
        raise Unmeasured(f"unable to get metric {name}: {where}/{reading.error}")
    found, current = _of_one_number(source.target, reading, target)
    status = ObjectMetricStatus(metric=source.metric, described_object=of, current=current)
    said = f"{of.kind} metric {name}"
    if is_shared:
        said = f"external metric {name}({_shown(source.metric.selector)})"
    return Proposal(found, said, MetricStatus(type="Object", object=status))


def _of_outside(source: ExternalMetricSource, reading: Reading, target: Target) -> Proposal:
    name, selector = source.metric.name, _shown(source.metric.selector)
    if reading.error:
        which = f"{target.namespace}/{name}/{selector}"
        raise Unmeasured(f"unable to get external metric {which}: {reading.error}")
    found, current = _of_one_number(source.target, reading, target)
    status = ExternalMetricStatus(metric=source.metric, current=current)
    said = f"external metric {name}({selector})"
    return Proposal(found, said, MetricStatus(type="External", external=status))


def _of_one_number(
    wanted: MetricTarget, reading: Reading, target: Target
) -> tuple[int, MetricValueStatus]:
    """Return the replica count and the value for the status. Raises MetricError."""
    total = min(sum(reading.values_milli), replicas.VALUE_MAX)
    if wanted.average_value is not None and (wanted.type != "Value" or wanted.value is None):
        each = quantity.milli(wanted.average_value)
        found = replicas.for_share(target.running, total, each, target.tolerance)
        mean = -(-total // (target.running or 1))
        return found, MetricValueStatus(average_value=_amount("", mean))
    ratio = total / quantity.milli(wanted.value or "0")
    found = replicas.for_value(target.wanted, target.pods, ratio, target.tolerance)
    return found, MetricValueStatus(value=_amount("", total))


def samples_of(metrics: Iterable[PodMetrics], resource: str, container: str) -> dict[str, Sample]:
    """Return the resource usage of each pod, or of one container; skip incomplete metrics."""
    found: dict[str, Sample] = {}
    for each in metrics:
        chosen = [part.usage for part in each.containers if container in ("", part.name)]
        if chosen and each.timestamp and all(resource in usage for usage in chosen):
            milli = sum(quantity.milli(usage[resource]) for usage in chosen)
            window_s = durations.parse(each.window or "0s") / _NANOS
            found[each.metadata.name] = Sample(milli, each.timestamp, window_s)
    return found


def _amount(resource: str, milli: int) -> str:
    """Format milli-units as a Kubernetes quantity, with binary suffixes for memory."""
    return quantity.spelled_like(Decimal(milli) / 1000, "1Ki" if resource == "memory" else "1")


def _shown(selector: LabelSelector | None) -> str:
    """Format a selector as Go prints it."""
    if selector is None:
        return "nil"
    parts = (
        f"LabelSelectorRequirement{{Key:{each.key},Operator:{each.operator},"
        f"Values:[{' '.join(each.values)}],}},"
        for each in selector.match_expressions
    )
    return (
        f"&LabelSelector{{MatchLabels:{_shown_map(selector.match_labels)},"
        f"MatchExpressions:[]LabelSelectorRequirement{{{''.join(parts)}}},}}"
    )


def _shown_map(labels: Mapping[str, str]) -> str:
    return f"map[string]string{{{''.join(f'{key}: {labels[key]},' for key in sorted(labels))}}}"
