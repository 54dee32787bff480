"""After `settle` on real processes, the desired state is reached without further waiting."""

from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

from pybernetes.api.apps_v1 import Deployment
from pybernetes.api.core_v1 import Pod, Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.client.connect import connect
from pybernetes.client.objects import ObjectsClient
from pybernetes.client.settle import Components, NotSettledError
from pybernetes.machinery.resource import Json
from pybernetes.pytest import Clusters, waiting
from tests.support.local_cluster import LocalCluster, load_images

SLEEP_COMMAND = ["sh", "-c", "trap exit TERM; while :; do sleep 0.1; done"]


@pytest.fixture(scope="module")
def local(pyb_factory: Clusters) -> Iterator[LocalCluster]:
    """A dedicated cluster, because these tests create objects that never settle."""
    with pyb_factory.in_processes(nodes=2) as up:
        yield LocalCluster.of(load_images(up).spec)


@pytest.fixture
async def client(local: LocalCluster) -> AsyncIterator[ObjectsClient]:
    async with connect(local.kubeconfig) as api_client:
        yield api_client


@pytest.fixture
async def cluster(local: LocalCluster) -> AsyncIterator[Components]:
    async with local.components() as components:
        yield components


def deployment(name: str, replicas: int = 3, **spec: Any) -> Json:
    labels = {"app": name}
    container = {"name": "main", "image": "shell:1", "command": SLEEP_COMMAND}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container], **spec}}
    return {
        "metadata": {"name": name},
        "spec": {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template},
    }


async def endpoints(client: ObjectsClient, service: str) -> list[bool]:
    """Return the readiness of each endpoint of a Service."""
    selector = f"kubernetes.io/service-name={service}"
    slices = await client.list(EndpointSlice, "default", label_selector=selector)
    return [bool(each.conditions.ready) for part in slices.items for each in part.endpoints]


async def phases(client: ObjectsClient, app: str) -> list[str]:
    pod_list = await client.list(Pod, "default", label_selector=f"app={app}")
    return [pod.status.phase for pod in pod_list.items]


async def test_settle_waits_for_deployment_creation_scaling_and_deletion(
    client: ObjectsClient, cluster: Components
) -> None:
    service = {"selector": {"app": "web"}, "ports": [{"port": 80}]}
    await client.create(Service, {"metadata": {"name": "web"}, "spec": service}, "default")
    await client.create(Deployment, deployment("web"), "default")
    await cluster.settle()
    assert await phases(client, "web") == ["Running"] * 3
    assert await endpoints(client, "web") == [True] * 3
    assert (await client.get(Deployment, "web", "default")).status.available_replicas == 3
    await client.patch(Deployment, "web", {"spec": {"replicas": 1}}, "default")
    await cluster.settle()
    assert await phases(client, "web") == ["Running"]
    await client.delete(Deployment, "web", "default")
    await cluster.settle()
    assert (await phases(client, "web"), await endpoints(client, "web")) == ([], [])


@pytest.mark.parametrize("process", ["apiserver", "controller", "scheduler", "node-1"])
async def test_settle_waits_for_a_killed_component(
    client: ObjectsClient, cluster: Components, local: LocalCluster, process: str
) -> None:
    await client.create(Deployment, deployment(f"after-{process}", 4), "default")
    local.kill(process)
    await cluster.settle()
    assert await phases(client, f"after-{process}") == ["Running"] * 4
    await client.delete(Deployment, f"after-{process}", "default")


async def test_an_unschedulable_pod_does_not_block_settle(
    client: ObjectsClient, cluster: Components
) -> None:
    unschedulable = deployment("lost", 1, nodeSelector={"disk": "golden"})
    await client.create(Deployment, unschedulable, "default")
    await cluster.settle()
    (pod,) = (await client.list(Pod, "default", label_selector="app=lost")).items
    assert [(each.type, each.reason) for each in pod.status.conditions] == [
        ("PodScheduled", "Unschedulable")
    ]
    await client.delete(Deployment, "lost", "default")


async def test_a_permanently_failing_controller_is_reported(
    client: ObjectsClient, cluster: Components
) -> None:
    await client.create(Deployment, deployment("odd", 1, serviceAccountName="nobody"), "default")
    with pytest.raises(NotSettledError) as caught:
        await cluster.settle(2)
    (failure,) = (
        text for text in caught.value.left["controller"] if text.startswith("replicaset: ")
    )
    assert failure.startswith("replicaset: default/odd-")
    assert 'serviceaccount "nobody" not found' in failure
    await client.delete(Deployment, "odd", "default")
    await cluster.settle()


async def test_a_crash_looping_container_is_reported(
    client: ObjectsClient, cluster: Components
) -> None:
    spec = {"containers": [{"name": "main", "image": "shell:1", "command": ["false"]}]}
    await client.create(Pod, {"metadata": {"name": "bad"}, "spec": spec}, "default")
    await waiting.wait(client, Pod.resource, "bad", "default", is_in_backoff, "held back", 30)
    with pytest.raises(NotSettledError, match=r"pods: default/bad .*restarting failed container"):
        await cluster.settle(1)
    await client.delete(Pod, "bad", "default")
    await cluster.settle()


def is_in_backoff(pod: Json | None) -> bool:
    """Return whether a container is in restart backoff; it runs briefly between backoffs."""
    statuses = pod["status"].get("containerStatuses", ()) if pod else ()
    return any("waiting" in each["state"] and each.get("restartCount") for each in statuses)
