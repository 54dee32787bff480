"""VPA admission sets the recommended requests on new pods."""

from typing import Any

import orjson
import pytest

from pybernetes.machinery.resource import Json, Resource
from pybernetes.services.apiserver.admission.vertical_scaling import (
    AUTOSCALERS,
    RANGES,
    VerticalScaling,
)
from pybernetes.services.apiserver.core.watching.entry import Entry
from pybernetes.services.apiserver.core.watching.watch_cache import WatchCache
from pybernetes.services.apiserver.storage import paths
from pybernetes.services.apiserver.writing.admission_chain import Attributes

PODS = Resource("", "v1", "Pod", "pods", namespaced=True)
SETS = Resource("apps", "v1", "ReplicaSet", "replicasets", namespaced=True)
TARGET = {"cpu": "25m", "memory": "262144k"}


def owned(kind: str, name: str) -> Json:
    ref = {"apiVersion": "apps/v1", "kind": kind, "name": name, "controller": True}
    return {"ownerReferences": [ref]}


def vpa(name: str = "web", mode: str = "Initial", **metadata: str) -> Json:
    recommendation = {"containerName": "main", "target": TARGET}
    return {
        "metadata": {"name": name, "namespace": "ns", **metadata},
        "spec": {
            "targetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
            "updatePolicy": {"updateMode": mode},
        },
        "status": {"recommendation": {"containerRecommendations": [recommendation]}},
    }


def plugin(*autoscalers: Json) -> VerticalScaling:
    """Return the plugin, with a ReplicaSet `web-1` that the Deployment `web` owns."""
    replicaset = {"metadata": {"name": "web-1", "namespace": "ns", **owned("Deployment", "web")}}
    caches = {each.plural: WatchCache() for each in (AUTOSCALERS, SETS, RANGES)}
    for resource, trees in ((AUTOSCALERS, autoscalers), (SETS, (replicaset,))):
        for revision, tree in enumerate(trees, 1):
            key = paths.key(resource, "ns", tree["metadata"]["name"])
            entry = Entry(key, "ns", orjson.dumps(tree), revision, lambda _: {})
            caches[resource.plural].apply(key, entry, revision)
    return VerticalScaling(lambda resource: caches[resource.plural])


async def admitted(vpa_plugin: VerticalScaling, metadata: Any) -> Json:
    pod = {"metadata": metadata, "spec": {"containers": [{"name": "main"}, {"name": "side"}]}}
    attributes = Attributes(user=None, verb="create", resource=PODS, namespace="ns", new=pod)
    await vpa_plugin.admit(attributes)
    return pod


async def test_pod_gets_the_recommendation_for_its_deployment() -> None:
    pod = await admitted(plugin(vpa()), owned("ReplicaSet", "web-1"))
    assert pod["spec"]["containers"] == [
        {"name": "main", "resources": {"requests": TARGET}},
        {"name": "side"},
    ]
    annotation = "Pod resources updated by web: container 0: cpu request, memory request"
    assert pod["metadata"]["annotations"] == {"vpaUpdates": annotation}


@pytest.mark.parametrize(
    ("autoscalers", "metadata"),
    [
        ([], owned("ReplicaSet", "web-1")),
        ([vpa(mode="Off")], owned("ReplicaSet", "web-1")),
        ([vpa()], owned("ReplicaSet", "other")),
        ([vpa()], {}),
    ],
)
async def test_pods_without_a_matching_vpa_are_not_mutated(
    autoscalers: list[Json], metadata: Json
) -> None:
    pod = await admitted(plugin(*autoscalers), metadata)
    assert pod["spec"]["containers"] == [{"name": "main"}, {"name": "side"}]


async def test_oldest_of_two_vpas_applies() -> None:
    first = vpa("b", creationTimestamp="2026-01-01T00:00:00Z")
    second = vpa("a", creationTimestamp="2026-01-02T00:00:00Z")
    pod = await admitted(plugin(second, first), owned("ReplicaSet", "web-1"))
    assert pod["metadata"]["annotations"]["vpaUpdates"].startswith("Pod resources updated by b:")


def test_admission_is_cacheable_only_without_vpas() -> None:
    attributes = Attributes(user=None, verb="create", resource=PODS, namespace="ns")
    assert plugin().cache_key(attributes) is not None
    assert plugin(vpa()).cache_key(attributes) is None
