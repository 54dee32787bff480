"""The cache decoder matches the plain decoder, and shares equal parts between objects."""

from random import Random

import msgspec
import orjson
import pytest

from pybernetes.api.apiextensions_v1 import CustomResourceDefinition
from pybernetes.api.apps_v1 import Deployment
from pybernetes.api.batch_v1 import CronJob
from pybernetes.api.core_v1 import Node, PersistentVolume, Pod
from pybernetes.api.resource_v1 import ResourceSlice
from pybernetes.client.sharing import SHARED_AFTER, CacheDecoder, sharing
from pybernetes.schema import scheme
from tests.support.random_trees import tree_of

KINDS = (Pod, Node, Deployment, CronJob, PersistentVolume, ResourceSlice, CustomResourceDefinition)


@pytest.mark.sampled
@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.__name__)
@pytest.mark.parametrize("managed_fields", [True, False])
def test_sharing_decoder_matches_the_plain_decoder(kind: type, managed_fields: bool) -> None:
    resource = kind.resource
    type_ = scheme.load().kind(resource.group, resource.version, resource.kind)
    decode = sharing(kind, managed_fields=managed_fields, object_count=lambda: 1_000)
    for seed in range(3):
        tree = tree_of(type_, Random(seed), density=(0.9, 0.5, 0.2)[seed])
        tree["metadata"] = {"name": "a"} | tree.get("metadata", {})
        tree["metadata"]["managedFields"] = [{"manager": "a"}] if managed_fields else []
        expected = msgspec.json.decode(orjson.dumps(tree), type=kind)
        tree["metadata"]["managedFields"] = [{"manager": "a"}]
        assert decode(orjson.dumps(tree)) == expected == decode(orjson.dumps(tree))


def test_pods_of_a_workload_share_equal_parts() -> None:
    spec = {"containers": [{"name": "main", "image": "web"}], "tolerations": [{"key": "a"}]}
    decode = CacheDecoder(Pod, managed_fields=False).decode
    pods = [
        decode(
            orjson.dumps(
                {
                    "metadata": {
                        "name": f"web-{i}",
                        "labels": {"app": "web"},
                        "managedFields": [{"manager": "a"}],
                    },
                    "spec": {**spec, "nodeName": f"node-{i % 2}"},
                }
            )
        )
        for i in range(SHARED_AFTER + 3)
    ]
    assert not any(pod.metadata.managed_fields for pod in pods)
    first, second = pods[-2:]
    assert (first.metadata.name, second.metadata.name) == ("web-101", "web-102")
    assert (first.spec.node_name, second.spec.node_name) == ("node-1", "node-0")
    assert first.metadata.labels is second.metadata.labels
    assert first.spec.containers is second.spec.containers
    assert first.spec.tolerations is second.spec.tolerations


@pytest.mark.parametrize(("live", "is_remembered"), [(10, False), (1_000, True)])
def test_a_small_cache_remembers_few_parts(live: int, is_remembered: bool) -> None:
    decode = sharing(Pod, managed_fields=False, object_count=lambda: live)
    pods = [
        decode(orjson.dumps({"metadata": {"labels": {"job": str(number)}}}))
        for number in (*range(1_000), 0)
    ]
    assert (pods[0].metadata.labels is pods[-1].metadata.labels) == is_remembered


def test_a_cache_shares_parts_only_while_it_has_many_objects() -> None:
    decoder = CacheDecoder(Pod, managed_fields=False)
    raw = b'{"metadata":{"labels":{"a":"b"}}}'

    def shares(live: int) -> bool:
        pods = []
        for _ in range(2 * SHARED_AFTER):
            decoder.object_count = live
            pods.append(decoder.decode(raw))
        return pods[-1].metadata.labels is pods[-2].metadata.labels

    assert [shares(live) for live in (3, 70, 100, 70, 3)] == [False, False, True, True, False]
