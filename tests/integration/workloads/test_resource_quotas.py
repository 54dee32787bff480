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
def pyb_cluster(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(runtime="fake") as cluster:
        yield cluster


def create_quota(pyb: Pyb, hard: dict[str, str], **spec: Any) -> None:
    """Create a ResourceQuota and wait until it is enforced."""
    metadata = {"name": "small"}
    manifest = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": metadata}
    pyb.apply({**manifest, "spec": {"hard": hard, **spec}})
    pyb.wait(ResourceQuota, "small", lambda found: found.status.hard == hard)


def used(pyb: Pyb) -> dict[str, str]:
    pyb.settle()
    return pyb.get(ResourceQuota, "small").status.used


def pod(name: str, **spec: Any) -> dict[str, Any]:
    containers = [{"name": "c", "image": "app", "resources": spec.pop("resources", {})}]
    spec = {"terminationGracePeriodSeconds": 0, "containers": containers, **spec}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def test_pod_is_charged_at_admission_and_released_on_deletion(pyb: Pyb) -> None:
    create_quota(pyb, {"pods": "1", "requests.cpu": "1"})
    pyb.apply(pod("first", resources={"requests": {"cpu": "600m"}}))
    assert pyb.get(ResourceQuota, "small").status.used == {
        "pods": "1",
        "requests.cpu": "600m",
    }
    text = "exceeded quota: small, requested: pods=1, used: pods=1, limited: pods=1"
    with pytest.raises(Forbidden, match=text):
        pyb.apply(pod("second", resources={"requests": {"cpu": "100m"}}))
    with pytest.raises(Forbidden, match="must specify requests.cpu for: c"):
        pyb.apply(pod("second"))
    pyb.delete("pod", "first")
    assert used(pyb) == {"pods": "0", "requests.cpu": "0"}


def test_concurrent_creates_cannot_exceed_the_quota(pyb: Pyb) -> None:
    create_quota(pyb, {"count/configmaps": "20"})  # one ConfigMap already exists

    async def create_all() -> Counter[str]:
        client = (await pyb.cluster.access()).client

        async def create_one(number: int) -> str:
            try:
                await client.create(ConfigMap, {"metadata": {"name": f"m{number}"}}, pyb.namespace)
            except Forbidden as error:
                return error.message.partition("exceeded ")[2]
            return ""

        async with asyncio.TaskGroup() as tasks:
            creates = [tasks.create_task(create_one(number)) for number in range(60)]
        return Counter(task.result() for task in creates)

    before = int(used(pyb)["count/configmaps"])
    message = "quota: small, requested: count/configmaps=1, used: count/configmaps=20, limited: "
    results = pyb.cluster.run(create_all())
    assert results == {"": 20 - before, f"{message}count/configmaps=20": 40 + before}
    assert len(pyb.list("configmaps")) == 20
    assert used(pyb) == {"count/configmaps": "20"}


def test_object_count_quotas_cover_any_resource(pyb: Pyb) -> None:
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
    create_quota(pyb, hard)
    pyb.kubectl("create", "deployment", "web", "--image=web")
    pyb.kubectl("create", "secret", "generic", "key")
    pyb.kubectl("create", "service", "nodeport", "web", "--tcp=80")
    template = {"metadata": {"labels": {"a": "b"}}, "spec": pod("")["spec"]}
    spec = {"replicas": 0, "selector": {"a": "b"}, "template": template}
    old = {"apiVersion": "v1", "kind": "ReplicationController", "metadata": {"name": "old"}}
    pyb.apply({**old, "spec": spec})
    load_balancer = {"type": "LoadBalancer", "ports": [{"port": 80}]}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "balanced"}}
    with pytest.raises(Forbidden, match=r"requested: services\.nodeports=1"):
        pyb.apply({**service, "spec": load_balancer})
    counts = {name: "1" for name in hard if "widgets" not in name}
    assert used(pyb) == {**counts, "services.loadbalancers": "0"}
    for kind, name in (
        ("deployment", "web"),
        ("secret", "key"),
        ("service", "web"),
        ("replicationcontroller", "old"),
    ):
        pyb.delete(kind, name)
    assert used(pyb) == {**dict.fromkeys(counts, "0"), "resourcequotas": "1"}


def test_storage_requests_are_charged_to_their_storage_class(pyb: Pyb) -> None:
    gold = "gold.storageclass.storage.k8s.io/requests.storage"
    create_quota(pyb, {"requests.storage": "5Gi", gold: "1Gi"})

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

    pyb.apply(claim("small", "600Mi"))
    with pytest.raises(Forbidden, match="exceeded quota: small"):
        pyb.apply(claim("large", "600Mi"))
    assert used(pyb) == {"requests.storage": "600Mi", gold: "600Mi"}


def test_status_hard_is_reconciled_to_spec_hard(pyb: Pyb) -> None:
    create_quota(pyb, {"cpu": "1"})
    wrong = '-p={"status":{"hard":{"cpu":"2"}}}'
    pyb.kubectl("patch", "quota/small", "--subresource=status", "--type=merge", wrong)
    pyb.settle()
    assert pyb.get(ResourceQuota, "small").status.hard == {"cpu": "1"}
    pyb.kubectl("patch", "quota/small", "--type=merge", '-p={"spec":{"hard":{"cpu":"3"}}}')
    pyb.settle()
    assert pyb.get(ResourceQuota, "small").status.hard == {"cpu": "3"}


def test_terminating_scope_counts_only_pods_with_a_deadline(pyb: Pyb) -> None:
    create_quota(pyb, {"pods": "1"}, scopes=["Terminating"])
    pyb.apply(pod("endless"))
    pyb.apply(pod("short", activeDeadlineSeconds=3600))
    with pytest.raises(Forbidden, match="exceeded quota: small"):
        pyb.apply(pod("another", activeDeadlineSeconds=3600))
    assert used(pyb) == {"pods": "1"}


def test_best_effort_scope_counts_only_best_effort_pods(pyb: Pyb) -> None:
    create_quota(pyb, {"pods": "1"}, scopes=["BestEffort"])
    pyb.apply(pod("burstable", resources={"requests": {"cpu": "1"}}))
    pyb.apply(pod("besteffort"))
    with pytest.raises(Forbidden, match="exceeded quota: small"):
        pyb.apply(pod("another"))
    assert used(pyb) == {"pods": "1"}


def test_limit_range_applies_defaults_and_enforces_the_maximum(pyb: Pyb) -> None:
    limits = [{"type": "Container", "default": {"cpu": "200m"}, "max": {"cpu": "1"}}]
    metadata = {"name": "usual"}
    pyb.apply(
        {"apiVersion": "v1", "kind": "LimitRange", "metadata": metadata, "spec": {"limits": limits}}
    )
    create_quota(pyb, {"limits.cpu": "300m"})
    pyb.apply(pod("silent"))
    [container] = pyb.get(Pod, "silent").spec.containers
    assert container.resources.limits == container.resources.requests == {"cpu": "200m"}
    text = "maximum cpu usage per Container is 1, but limit is 2"
    with pytest.raises(Forbidden, match=text):
        pyb.apply(pod("large", resources={"limits": {"cpu": "2"}}))
    with pytest.raises(Forbidden, match=r"requested: limits\.cpu=200m, used: limits\.cpu=200m"):
        pyb.apply(pod("another"))
