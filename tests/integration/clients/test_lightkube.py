"""lightkube, a typed client on httpx, against a live API server."""

import asyncio
from collections.abc import AsyncIterator

import pytest
from lightkube import ApiError, AsyncClient, KubeConfig
from lightkube.models.apps_v1 import DeploymentSpec
from lightkube.models.autoscaling_v1 import ScaleSpec
from lightkube.models.core_v1 import Container, PodSpec, PodTemplateSpec
from lightkube.models.meta_v1 import LabelSelector, ObjectMeta
from lightkube.operators import in_
from lightkube.resources.apps_v1 import Deployment
from lightkube.resources.core_v1 import ConfigMap, Namespace, Node, Pod
from lightkube.types import CascadeType, PatchType

from tests.support.apiserver_process import ApiServerProcess

WAIT_S = 60


@pytest.fixture
async def api(kube: ApiServerProcess) -> AsyncIterator[AsyncClient]:
    settings = KubeConfig.from_file(kube.environment()["KUBECONFIG"])
    async with AsyncClient(config=settings, field_manager="tests") as async_client:
        created = await async_client.create(
            Namespace(metadata=ObjectMeta(generateName="lightkube-"))
        )
    assert created.metadata is not None
    async with AsyncClient(
        config=settings, namespace=created.metadata.name, field_manager="tests"
    ) as client:
        yield client


def config_map(name: str, labels: dict[str, str] | None = None, **data: str) -> ConfigMap:
    return ConfigMap(metadata=ObjectMeta(name=name, labels=labels), data=data)


def deployment(name: str, image: str = "nginx:1") -> Deployment:
    pod = PodSpec(containers=[Container(name="main", image=image)])
    template = PodTemplateSpec(metadata=ObjectMeta(labels={"app": name}), spec=pod)
    spec = DeploymentSpec(selector=LabelSelector(matchLabels={"app": name}), template=template)
    return Deployment(metadata=ObjectMeta(name=name), spec=spec)


async def test_objects_are_created_replaced_patched_and_deleted(api: AsyncClient) -> None:
    created = await api.create(config_map("one", a="1"))
    created.data = {"a": "2"}
    replaced = await api.replace(created)
    assert replaced.data == {"a": "2"}
    with pytest.raises(ApiError, match="the object has been modified") as stale:
        await api.replace(created)
    assert (stale.value.status.code, stale.value.status.reason) == (409, "Conflict")
    for kind, patch in (
        (PatchType.STRATEGIC, {"data": {"b": "3"}}),
        (PatchType.MERGE, {"data": {"a": None}}),
        (PatchType.JSON, [{"op": "add", "path": "/data/c", "value": "4"}]),
    ):
        changed = await api.patch(ConfigMap, "one", patch, patch_type=kind)
    assert changed.data == {"b": "3", "c": "4"}
    await api.delete(ConfigMap, "one", cascade=CascadeType.BACKGROUND)
    with pytest.raises(ApiError, match='configmaps "one" not found'):
        await api.get(ConfigMap, "one")


async def test_server_side_apply_conflict_requires_force(api: AsyncClient) -> None:
    created = await api.apply(deployment("applied"))
    assert created.metadata is not None
    assert created.metadata.managedFields is not None
    assert [(each.manager, each.operation) for each in created.metadata.managedFields] == [
        ("tests", "Apply")
    ]
    with pytest.raises(ApiError, match='conflict with "tests": .*image') as raised:
        await api.apply(deployment("applied", "nginx:2"), field_manager="other")
    assert (raised.value.status.code, raised.value.status.reason) == (409, "Conflict")
    forced = await api.apply(deployment("applied", "nginx:2"), field_manager="other", force=True)
    assert forced.spec is not None
    assert forced.spec.template.spec is not None
    assert forced.spec.template.spec.containers[0].image == "nginx:2"


async def test_list_supports_pagination_and_selectors(api: AsyncClient) -> None:
    for number in range(7):
        tier = "front" if number % 2 else "back"
        await api.create(config_map(f"map-{number}", {"tier": tier}))
    metas = [item.metadata async for item in api.list(ConfigMap, chunk_size=3)]
    assert [obj.name for obj in metas if obj] == [f"map-{n}" for n in range(7)]
    front = [
        item.metadata async for item in api.list(ConfigMap, labels={"tier": in_(["front", "none"])})
    ]
    assert [obj.name for obj in front if obj] == ["map-1", "map-3", "map-5"]
    one = [item async for item in api.list(ConfigMap, fields={"metadata.name": "map-4"})]
    assert len(one) == 1
    await api.deletecollection(ConfigMap)
    assert [item async for item in api.list(ConfigMap)] == []


async def test_watch_starts_with_existing_objects(api: AsyncClient) -> None:
    await api.create(config_map("before"))
    received = []
    async with asyncio.timeout(WAIT_S):
        async for event, obj in api.watch(ConfigMap):
            assert obj.metadata is not None
            received.append((event, obj.metadata.name))
            if len(received) == 1:
                await api.create(config_map("after"))
            elif len(received) == 2:
                await api.delete(ConfigMap, "before")
            else:
                break
    assert received == [("ADDED", "before"), ("ADDED", "after"), ("DELETED", "before")]


async def test_wait_returns_when_the_condition_is_met(api: AsyncClient) -> None:
    await api.create(deployment("web"))
    condition = {"type": "Available", "status": "True", "reason": "test", "message": ""}

    async def report() -> None:
        status = {"status": {"conditions": [condition], "observedGeneration": 1}}
        await api.patch(Deployment.Status, "web", status, patch_type=PatchType.MERGE)

    async with asyncio.timeout(WAIT_S), asyncio.TaskGroup() as tasks:
        waiter = tasks.create_task(api.wait(Deployment, "web", for_conditions=["Available"]))
        await report()
    assert waiter.result().status is not None


async def test_scale_subresource_has_its_own_type(api: AsyncClient) -> None:
    await api.create(deployment("web"))
    scale = await api.get(Deployment.Scale, name="web")
    scale.spec = ScaleSpec(replicas=4)
    scaled = await api.replace(scale, name="web")
    assert scaled.spec is not None
    assert scaled.spec.replicas == 4
    node = await api.create(Node(metadata=ObjectMeta(generateName="node-")))
    assert node.metadata is not None
    assert node.metadata.name is not None
    await api.delete(Node, node.metadata.name)
    assert [obj async for obj in api.list(Pod, namespace="*")] == []
