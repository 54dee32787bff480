"""kubernetes_asyncio, the generated client on aiohttp, against a live API server."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from kubernetes_asyncio import client, config, dynamic, watch
from kubernetes_asyncio.client.exceptions import ApiException

from tests.support.apiserver_process import ApiServerProcess

EVENT_TIMEOUT_S = 10


@pytest.fixture
async def api(kube: ApiServerProcess) -> AsyncIterator[client.ApiClient]:
    settings = client.Configuration()
    await config.load_kube_config(
        config_file=kube.environment()["KUBECONFIG"], client_configuration=settings
    )
    async with client.ApiClient(settings) as api_client:
        yield api_client


@pytest.fixture
async def namespace(kube: ApiServerProcess, api: client.ApiClient) -> str:
    body = client.V1Namespace(metadata=client.V1ObjectMeta(generate_name="asyncio-"))
    created = await client.CoreV1Api(api).create_namespace(body)
    kube.add_namespace(created.metadata.name)
    return str(created.metadata.name)


def config_map(name: str, **data: str) -> client.V1ConfigMap:
    return client.V1ConfigMap(metadata=client.V1ObjectMeta(name=name), data=data)


async def test_objects_are_created_patched_listed_and_deleted(
    api: client.ApiClient, namespace: str
) -> None:
    core = client.CoreV1Api(api)
    async with asyncio.TaskGroup() as tasks:
        for number in range(20):
            body = config_map(f"map-{number:02}", a="1")
            tasks.create_task(core.create_namespaced_config_map(namespace, body))
    patched = await core.patch_namespaced_config_map("map-00", namespace, {"data": {"a": "2"}})
    assert patched.data == {"a": "2"}
    config_maps = await core.list_namespaced_config_map(namespace)
    assert [item.metadata.name for item in config_maps.items] == [f"map-{n:02}" for n in range(20)]
    await core.delete_collection_namespaced_config_map(namespace)
    assert (await core.list_namespaced_config_map(namespace)).items == []
    with pytest.raises(ApiException) as missing:
        await core.read_namespaced_config_map("map-00", namespace)
    assert missing.value.status == 404


async def test_pod_binding_status_patch_and_eviction(api: client.ApiClient, namespace: str) -> None:
    core = client.CoreV1Api(api)
    pod = client.V1Pod(
        metadata=client.V1ObjectMeta(name="one"),
        spec=client.V1PodSpec(containers=[client.V1Container(name="main", image="busybox:1")]),
    )
    created = await core.create_namespaced_pod(namespace, pod)
    assert (created.status.phase, created.spec.restart_policy) == ("Pending", "Always")
    target = client.V1ObjectReference(api_version="v1", kind="Node", name="nowhere")
    binding = client.V1Binding(metadata=client.V1ObjectMeta(name="one"), target=target)
    await core.create_namespaced_pod_binding("one", namespace, binding, _preload_content=False)
    ready = {"type": "Ready", "status": "True", "lastProbeTime": None}
    status = {"status": {"phase": "Running", "conditions": [ready]}}
    patched = await core.patch_namespaced_pod_status("one", namespace, status)
    assert (patched.spec.node_name, patched.status.phase) == ("nowhere", "Running")
    eviction = client.V1Eviction(metadata=client.V1ObjectMeta(name="one"))
    await core.create_namespaced_pod_eviction("one", namespace, eviction)
    terminating = await core.read_namespaced_pod("one", namespace)
    assert terminating.metadata.deletion_grace_period_seconds == 30


async def test_watch_streams_live_events(api: client.ApiClient, namespace: str) -> None:
    core = client.CoreV1Api(api)
    since = (await core.list_namespaced_config_map(namespace)).metadata.resource_version
    received: list[Any] = []

    async def follow() -> None:
        async with watch.Watch().stream(
            core.list_namespaced_config_map, namespace, resource_version=since
        ) as events:
            async for event in events:
                received.append((event["type"], event["object"].metadata.name))
                if event["type"] == "DELETED":
                    return

    async with asyncio.timeout(EVENT_TIMEOUT_S), asyncio.TaskGroup() as tasks:
        tasks.create_task(follow())
        await core.create_namespaced_config_map(namespace, config_map("one"))
        await core.delete_namespaced_config_map("one", namespace)
    assert received == [("ADDED", "one"), ("DELETED", "one")]


async def test_the_dynamic_client_discovers_kinds(
    api: client.ApiClient, namespace: str, tmp_path: Path
) -> None:
    dynamic_client = await dynamic.DynamicClient(api, cache_file=str(tmp_path / "discovery.json"))
    jobs = await dynamic_client.resources.get(api_version="batch/v1", kind="Job")
    container = {"name": "main", "image": "busybox:1"}
    body = {
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"name": "once"},
        "spec": {"template": {"spec": {"restartPolicy": "Never", "containers": [container]}}},
    }
    created = await jobs.create(body=body, namespace=namespace)
    assert (created.spec.completions, created.spec.backoffLimit) == (1, 6)
    assert (await jobs.get(name="once", namespace=namespace)).metadata.uid == created.metadata.uid
