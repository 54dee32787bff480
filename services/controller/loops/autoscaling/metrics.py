"""A client of the metrics APIs: pod CPU and memory, and custom and external metrics.

Custom and external metrics come from user-installed adapters, registered as APIServices.

Source: Kubernetes pkg/controller/podautoscaler/metrics/client.go.
"""

from urllib.parse import quote, urlencode

from pybernetes.api.apiregistration_v1 import APIService
from pybernetes.api.autoscaling_v2 import (
    ExternalMetricSource,
    HorizontalPodAutoscaler,
    MetricIdentifier,
    MetricSpec,
    ObjectMetricSource,
    PodsMetricSource,
)
from pybernetes.api.metrics_v1beta1 import PodMetrics
from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery import errors, labels, quantity, timestamps
from pybernetes.machinery.resource import Json

from ...core.autoscaling.metrics import Reading, samples_of
from ...core.autoscaling.replicas import Sample
from .scales import Scales

CUSTOM_GROUP = "custom.metrics.k8s.io"
CUSTOM_VERSIONS = ("v1beta2", "v1beta1")
EXTERNAL_API_VERSION = "external.metrics.k8s.io/v1beta1"
DEFAULT_WINDOW_S = 60.0
"""The default window for samples that have none. Source: metricServerDefaultMetricWindow."""


class MetricsClient:
    """Reads metrics through the API server."""

    def __init__(self, client: ObjectsClient, scales: Scales) -> None:
        self._client = client
        self._scales = scales

    async def read(self, hpa: HorizontalPodAutoscaler, pod_selector: str) -> list[Reading]:
        """Return a reading for each of an HPA's metrics."""
        namespace = hpa.metadata.namespace
        # CPU and memory are fetched once for all metrics.
        usage_or_error: list[PodMetrics] | str = ""
        if any(metric.resource or metric.container_resource for metric in hpa.spec.metrics):
            usage_or_error = await self._fetch_usage(namespace, pod_selector)
        return [
            await self._read_metric(metric, usage_or_error, namespace, pod_selector)
            for metric in hpa.spec.metrics
        ]

    async def _fetch_usage(self, namespace: str, pod_selector: str) -> list[PodMetrics] | str:
        """Return the PodMetrics of the selected pods, or an error message."""
        try:
            pod_metrics = await self._client.list(
                PodMetrics, namespace, label_selector=pod_selector
            )
        except errors.ApiError as error:
            return f"unable to fetch metrics from resource metrics API: {error.message}"
        return pod_metrics.items or "no metrics returned from resource metrics API"

    async def _read_metric(
        self,
        metric: MetricSpec,
        usage_or_error: list[PodMetrics] | str,
        namespace: str,
        pod_selector: str,
    ) -> Reading:
        """Fetch one metric. CPU and memory metrics are taken from `usage_or_error`.

        Kubernetes: `GetResourceMetric`, `GetRawMetric`, `GetObjectMetric`, `GetExternalMetric`.
        """
        source = metric.resource or metric.container_resource
        if source is not None:
            if isinstance(usage_or_error, str):
                return Reading(error=usage_or_error)
            container = metric.container_resource.container if metric.container_resource else ""
            return Reading(samples=samples_of(usage_or_error, source.name, container))
        api = "external" if metric.external else "custom"
        error_prefix = f"unable to fetch metrics from {api} metrics API"
        try:
            if metric.external is not None:
                items = await self._external_metric(metric.external, namespace)
            elif metric.pods is not None:
                items = await self._pods_metric(metric.pods, namespace, pod_selector)
            elif metric.object is not None:
                items = await self._object_metric(metric.object, namespace)
            else:
                return Reading()  # the metric names no source
        except errors.ApiError as error:
            return Reading(error=f"{error_prefix}: {error.message}")
        if metric.object is not None and len(items) != 1:
            text = f"server returned {len(items)} results when we asked for exactly one"
            return Reading(error=f"{error_prefix}: the custom metrics API {text}")
        if not items:
            return Reading(error=f"no metrics returned from {api} metrics API")
        if metric.pods is not None:
            return Reading(
                samples={item["describedObject"]["name"]: _parse_sample(item) for item in items}
            )
        return Reading(values_milli=[quantity.milli(item["value"]) for item in items])

    async def _pods_metric(
        self, source: PodsMetricSource, namespace: str, pod_selector: str
    ) -> list[Json]:
        path = f"namespaces/{namespace}/pods/*/{quote(source.metric.name)}"
        return await self._query_custom_api(path, source.metric, labelSelector=pod_selector)

    async def _object_metric(self, source: ObjectMetricSource, namespace: str) -> list[Json]:
        object_ref = source.described_object
        metric_name = quote(source.metric.name)
        if object_ref.kind == "Namespace":
            return await self._query_custom_api(
                f"namespaces/{namespace}/metrics/{metric_name}", source.metric
            )
        resource = await self._scales.resource(object_ref)  # the API resource of the object's kind
        # For example, "deployments.apps".
        qualified_plural = errors.qualified(resource.group, resource.plural)
        path = f"namespaces/{namespace}/{qualified_plural}/{quote(object_ref.name)}/{metric_name}"
        return await self._query_custom_api(path, source.metric)

    async def _external_metric(self, source: ExternalMetricSource, namespace: str) -> list[Json]:
        metric = source.metric
        path = f"{EXTERNAL_API_VERSION}/namespaces/{namespace}/{quote(metric.name)}"
        return await self._get_items(path, labelSelector=_metric_selector(metric))

    async def _query_custom_api(
        self, path: str, metric: MetricIdentifier, **query: str
    ) -> list[Json]:
        """Query the newest registered version of the custom metrics API.

        Raises NotFound if no version is registered.
        """
        registered = {
            service.metadata.name for service in (await self._client.list(APIService)).items
        }
        for version in CUSTOM_VERSIONS:
            if f"{version}.{CUSTOM_GROUP}" in registered:
                query["metricLabelSelector"] = _metric_selector(metric)
                return await self._get_items(f"{CUSTOM_GROUP}/{version}/{path}", **query)
        raise errors.NotFound(f"no custom metrics API ({CUSTOM_GROUP}) registered")

    async def _get_items(self, path: str, **query: str) -> list[Json]:
        query_string = urlencode({key: value for key, value in query.items() if value})
        url = f"/apis/{path}?{query_string}" if query_string else f"/apis/{path}"
        response = await self._client.ask(url)
        items: list[Json] = response.get("items") or []
        return items


def _parse_sample(item: Json) -> Sample:
    # The field is `windowSeconds` in v1beta2, and `window` in v1beta1.
    window_s = item.get("windowSeconds", item.get("window"))
    return Sample(
        quantity.milli(item["value"]),
        timestamps.parse(item["timestamp"]),
        DEFAULT_WINDOW_S if window_s is None else float(window_s),
    )


def _metric_selector(metric: MetricIdentifier) -> str:
    return str(labels.from_label_selector(metric.selector)) if metric.selector else ""
