"""The HPA's client of the custom and external metrics APIs."""

from collections.abc import AsyncIterator
from typing import Any

import msgspec
import pytest

from pybernetes.api.apiregistration_v1 import APIService
from pybernetes.api.autoscaling_v2 import HorizontalPodAutoscaler
from pybernetes.api.core_v1 import Service
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.rpc.channel import dial
from pybernetes.services.controller.core.autoscaling.metrics import Reading
from pybernetes.services.controller.core.autoscaling.replicas import Sample
from pybernetes.services.controller.discovery import DiscoveredResources
from pybernetes.services.controller.loops.autoscaling.metrics import MetricsClient
from pybernetes.services.controller.loops.autoscaling.scales import Scales
from tests.support.objects import FakeObjects

CUSTOM = "/apis/custom.metrics.k8s.io/v1beta1/namespaces/ns"
QPS = {"metric": {"name": "qps"}, "target": {"type": "AverageValue", "averageValue": "10"}}
JOBS = {
    "describedObject": {"apiVersion": "v1", "kind": "Service", "name": "queue"},
    "metric": {"name": "jobs", "selector": {"matchLabels": {"kind": "slow"}}},
    "target": {"type": "Value", "value": "10"},
}
LENGTH = {
    "metric": {"name": "length", "selector": {"matchLabels": {"queue": "a"}}},
    "target": {"type": "AverageValue", "averageValue": "10"},
}


@pytest.fixture
async def fake() -> AsyncIterator[FakeObjects]:
    async with FakeObjects(resources=[Service.resource]) as server:
        yield server


async def read(fake: FakeObjects, *metrics: dict[str, Any]) -> list[Reading]:
    tree = {"metadata": {"name": "web", "namespace": "ns"}, "spec": {"metrics": metrics}}
    async with dial(fake.target, None) as channel:
        client = ObjectsClient(channel, field_manager="test")
        discovery = DiscoveredResources(
            client, lambda resource: pytest.fail(f"{resource} is offered")
        )
        metrics_client = MetricsClient(client, Scales(client, discovery))
        return await metrics_client.read(msgspec.convert(tree, HorizontalPodAutoscaler), "app=web")


async def test_custom_and_external_metrics_are_read_from_their_apis(fake: FakeObjects) -> None:
    fake.put(APIService, {"metadata": {"name": "v1beta1.custom.metrics.k8s.io", "uid": "a"}})
    sample = {"timestamp": "2026-01-01T00:00:00Z", "value": "1500m"}
    pod = {"describedObject": {"kind": "Pod", "name": "a"}, **sample}
    fake.answers = {
        f"{CUSTOM}/pods/*/qps?labelSelector=app%3Dweb": {"items": [pod]},
        f"{CUSTOM}/services/queue/jobs?metricLabelSelector=kind%3Dslow": {"items": [sample]},
        "/apis/external.metrics.k8s.io/v1beta1/namespaces/ns/length?labelSelector=queue%3Da": {
            "items": [sample, sample]
        },
    }
    pods, queue, length = await read(
        fake,
        {"type": "Pods", "pods": QPS},
        {"type": "Object", "object": JOBS},
        {"type": "External", "external": LENGTH},
    )
    assert pods.samples is not None
    assert pods.samples["a"] == Sample(1_500, pods.samples["a"].at, 60.0)
    assert (queue.values_milli, length.values_milli) == ([1_500], [1_500, 1_500])


async def test_unregistered_metrics_api_gives_an_error_reading(fake: FakeObjects) -> None:
    pods, length = await read(
        fake, {"type": "Pods", "pods": QPS}, {"type": "External", "external": LENGTH}
    )
    assert pods.error == (
        "unable to fetch metrics from custom metrics API: "
        "no custom metrics API (custom.metrics.k8s.io) registered"
    )
    assert length.error == (
        "unable to fetch metrics from external metrics API: "
        "the server could not find the requested resource"
    )


async def test_several_values_of_an_object_metric_are_an_error(fake: FakeObjects) -> None:
    fake.put(APIService, {"metadata": {"name": "v1beta1.custom.metrics.k8s.io", "uid": "a"}})
    path = f"{CUSTOM}/services/queue/jobs?metricLabelSelector=kind%3Dslow"
    fake.answers = {path: {"items": [{"value": "4"}, {"value": "9"}]}}
    (reading,) = await read(fake, {"type": "Object", "object": JOBS})
    assert "returned 2 results" in reading.error
