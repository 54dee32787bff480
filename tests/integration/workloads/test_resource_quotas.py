"""ResourceQuotas and LimitRanges in a full cluster."""

import asyncio
from collections import Counter
from collections.abc import Iterator
from typing import Any

import pytest

from pybernetes.api.core_v1 import ConfigMap, Pod, ResourceQuota
from pybernetes.machinery.errors import Forbidden
from pybernetes.pytest import Cluster, Clusters, Pyb


@pytest.fixture(scope="module")
def one_node(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(runtime="fake") as cluster:
        yield cluster


@pytest.fixture
def space(one_node: Cluster) -> Iterator[Pyb]:
    with one_node.namespace() as pyb:
        yield pyb


def limit(pyb: Pyb, hard: dict[str, str], **spec: Any) -> None:
    """Create a ResourceQuota and wait until it is enforced."""
    metadata = {"name": "small"}
    tree = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": metadata}
    pyb.apply({**tree, "spec": {"hard": hard, **spec}})
    pyb.wait(ResourceQuota, "small", lambda found: found.status.hard == hard)


def used(pyb: Pyb) -> dict[str, str]:
    pyb.settle()
    return pyb.get(ResourceQuota, "small").status.used


def pod(name: str, **spec: Any) -> dict[str, Any]:
    containers = [{"name": "c", "image": "app", "resources": spec.pop("resources", {})}]
    spec = {"terminationGracePeriodSeconds": 0, "containers": containers, **spec}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def test_a_pod_is_charged_before_it_is_there_and_released_after(space: Pyb) -> None:
    limit(space, {"pods": "1", "requests.cpu": "1"})
    space.apply(pod("first", resources={"requests": {"cpu": "600m"}}))
    assert space.get(ResourceQuota, "small").status.used == {"pods": "1", "requests.cpu": "600m"}
    text = "exceeded quota: small, requested: pods=1, used: pods=1, limited: pods=1"
    with pytest.raises(Forbidden, match=text):
        space.apply(pod("second", resources={"requests": {"cpu": "100m"}}))
    with pytest.raises(Forbidden, match="must specify requests.cpu for: c"):
        space.apply(pod("second"))
    space.delete("pod", "first")
    assert used(space) == {"pods": "0", "requests.cpu": "0"}


def test_nobody_gets_more_however_many_ask_at_once(space: Pyb) -> None:
    limit(space, {"count/configmaps": "20"})  # one ConfigMap already exists

    async def ask() -> Counter[str]:
        client = (await space.cluster.access()).client

        async def one(number: int) -> str:
            try:
                await client.create(
                    ConfigMap, {"metadata": {"name": f"m{number}"}}, space.namespace
                )
            except Forbidden as error:
                return error.message.partition("exceeded ")[2]
            return ""

        async with asyncio.TaskGroup() as tasks:
            asked = [tasks.create_task(one(number)) for number in range(60)]
        return Counter(task.result() for task in asked)

    before = int(used(space)["count/configmaps"])
    refusal = "quota: small, requested: count/configmaps=1, used: count/configmaps=20, limited: "
    answers = space.cluster.run(ask())
    assert answers == {"": 20 - before, f"{refusal}count/configmaps=20": 40 + before}
    assert len(space.list("configmaps")) == 20
    assert used(space) == {"count/configmaps": "20"}


def test_objects_of_any_kind_are_counted(space: Pyb) -> None:
    hard = {
        "count/deployments.apps": "2",
        "count/replicasets.apps": "2",
        "replicationcontrollers": "1",
        "resourcequotas": "1",
        "secrets": "1",
        "services": "3",
        "services.loadbalancers": "1",
        "services.nodeports": "1",
        "count/widgets.example.com": "1",
    }
    limit(space, hard)
    space.kubectl("create", "deployment", "web", "--image=web")
    space.kubectl("create", "secret", "generic", "key")
    space.kubectl("create", "service", "nodeport", "web", "--tcp=80")
    template = {"metadata": {"labels": {"a": "b"}}, "spec": pod("")["spec"]}
    spec = {"replicas": 0, "selector": {"a": "b"}, "template": template}
    old = {"apiVersion": "v1", "kind": "ReplicationController", "metadata": {"name": "old"}}
    space.apply({**old, "spec": spec})
    balanced = {"type": "LoadBalancer", "ports": [{"port": 80}]}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "balanced"}}
    with pytest.raises(Forbidden, match=r"requested: services\.nodeports=1"):
        space.apply({**service, "spec": balanced})
    counts = {name: "1" for name in hard if "widgets" not in name}
    assert used(space) == {**counts, "services.loadbalancers": "0"}
    for kind, name in (
        *(("deployment", "web"), ("secret", "key"), ("service", "web")),
        ("replicationcontroller", "old"),
    ):
        space.delete(kind, name)
    assert used(space) == {**dict.fromkeys(counts, "0"), "resourcequotas": "1"}


def test_storage_is_charged_to_its_class(space: Pyb) -> None:
    gold = "gold.storageclass.storage.k8s.io/requests.storage"
    limit(space, {"requests.storage": "5Gi", gold: "1Gi"})

    def claim(name: str, size: str) -> dict[str, Any]:
        resources = {"requests": {"storage": size}}
        modes = ["ReadWriteOnce"]
        spec = {"storageClassName": "gold", "accessModes": modes, "resources": resources}
        metadata = {"name": name}
        return {
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": metadata,
            "spec": spec,
        }

    space.apply(claim("small", "600Mi"))
    with pytest.raises(Forbidden, match="exceeded quota: small"):
        space.apply(claim("large", "600Mi"))
    assert used(space) == {"requests.storage": "600Mi", gold: "600Mi"}


def test_a_status_says_what_the_spec_does_whoever_writes_it(space: Pyb) -> None:
    limit(space, {"cpu": "1"})
    wrong = '-p={"status":{"hard":{"cpu":"2"}}}'
    space.kubectl("patch", "quota/small", "--subresource=status", "--type=merge", wrong)
    space.settle()
    assert space.get(ResourceQuota, "small").status.hard == {"cpu": "1"}
    space.kubectl("patch", "quota/small", "--type=merge", '-p={"spec":{"hard":{"cpu":"3"}}}')
    space.settle()
    assert space.get(ResourceQuota, "small").status.hard == {"cpu": "3"}


def test_pods_that_may_run_for_a_while_are_counted_apart(space: Pyb) -> None:
    limit(space, {"pods": "1"}, scopes=["Terminating"])
    space.apply(pod("endless"))
    space.apply(pod("short", activeDeadlineSeconds=3600))
    with pytest.raises(Forbidden, match="exceeded quota: small"):
        space.apply(pod("another", activeDeadlineSeconds=3600))
    assert used(space) == {"pods": "1"}


def test_a_scope_counts_its_pods_only(space: Pyb) -> None:
    limit(space, {"pods": "1"}, scopes=["BestEffort"])
    space.apply(pod("burstable", resources={"requests": {"cpu": "1"}}))
    space.apply(pod("besteffort"))
    with pytest.raises(Forbidden, match="exceeded quota: small"):
        space.apply(pod("another"))
    assert used(space) == {"pods": "1"}


def test_a_limit_range_completes_and_refuses(space: Pyb) -> None:
    limits = [{"type": "Container", "default": {"cpu": "200m"}, "max": {"cpu": "1"}}]
    metadata = {"name": "usual"}
    space.apply(
        {"apiVersion": "v1", "kind": "LimitRange", "metadata": metadata, "spec": {"limits": limits}}
    )
    limit(space, {"limits.cpu": "300m"})
    space.apply(pod("silent"))
    [container] = space.get(Pod, "silent").spec.containers
    assert container.resources.limits == container.resources.requests == {"cpu": "200m"}
    text = "maximum cpu usage per Container is 1, but limit is 2"
    with pytest.raises(Forbidden, match=text):
        space.apply(pod("large", resources={"limits": {"cpu": "2"}}))
    with pytest.raises(Forbidden, match=r"requested: limits\.cpu=200m, used: limits\.cpu=200m"):
        space.apply(pod("another"))
