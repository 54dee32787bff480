"""The gRPC Objects service with client certificates: the same rules and errors as REST."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from typing import Any

import pytest

from pybernetes.api.coordination_v1 import Lease
from pybernetes.api.core_v1 import ConfigMap, Namespace, Pod
from pybernetes.client.objects import ObjectsClient, PatchType
from pybernetes.component.rpc.channel import dial
from pybernetes.machinery import errors
from tests.support.apiserver_process import (
    ADMIN,
    BOB,
    ApiServerProcess,
    engines,
    running_apiserver,
)

pytestmark = pytest.mark.quick

POD = {"metadata": {"generateName": "pod-"}, "spec": {"containers": [{"name": "a", "image": "b"}]}}


@pytest.fixture(scope="module", params=engines())
def api(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ApiServerProcess]:
    with running_apiserver(tmp_path_factory.mktemp("api"), request.param) as server:
        yield server


@pytest.fixture
async def client(api: ApiServerProcess) -> AsyncIterator[ObjectsClient]:
    channel = dial(f"127.0.0.1:{api.grpc_port}", api.certificates[ADMIN])
    yield ObjectsClient(channel, field_manager="test")
    await channel.close()


async def test_client_certificate_identifies_the_user(api: ApiServerProcess) -> None:
    channel = dial(f"127.0.0.1:{api.grpc_port}", api.certificates[BOB])
    try:
        with pytest.raises(errors.Forbidden, match='User "bob" cannot list resource "pods"'):
            await ObjectsClient(channel, field_manager="test").list(Pod)
    finally:
        await channel.close()


async def test_errors_keep_their_causes_and_details(client: ObjectsClient) -> None:
    with pytest.raises(errors.Invalid) as caught:
        await client.create(Pod, {"metadata": {"name": "x"}, "spec": {}}, "default")
    assert [cause.field for cause in caught.value.causes] == ["spec.containers"]
    with pytest.raises(errors.NotFound) as missing:
        await client.get(Pod, "none", "default")
    assert missing.value.details == {"name": "none", "kind": "pods"}


async def test_pod_is_bound_updated_and_deleted_gracefully(client: ObjectsClient) -> None:
    pod = await client.create(Pod, POD, "default")
    name = pod.metadata.name
    binding = {"target": {"kind": "Node", "name": "node-1"}}
    binding |= {"apiVersion": "v1", "kind": "Binding", "metadata": {"name": name}}
    await client.create(Pod, binding, "default", subresource="binding", name=name)
    with pytest.raises(errors.Conflict, match='is already assigned to node "node-1"'):
        await client.create(Pod, binding, "default", subresource="binding", name=name)
    pods = await client.list(Pod, field_selector="spec.nodeName=node-1")
    assert [each.metadata.name for each in pods.items] == [name]
    ready = {"status": {"conditions": [{"type": "Ready", "status": "True"}]}}
    pod = await client.patch(
        Pod, name, ready, "default", patch_type=PatchType.STRATEGIC, subresource="status"
    )
    assert {each.type for each in pod.status.conditions} == {"PodScheduled", "Ready"}
    await client.delete(Pod, name, "default")
    pod = await client.get(Pod, name, "default")
    assert pod.metadata.deletion_grace_period_seconds == 30
    await client.delete(Pod, name, "default", grace_period_s=0, uid=pod.metadata.uid)
    with pytest.raises(errors.NotFound):
        await client.get(Pod, name, "default")


async def test_namespace_is_deleted_once_finalized(client: ObjectsClient) -> None:
    await client.create(Namespace, {"metadata": {"name": "short"}})
    await client.delete(Namespace, "short")
    terminating = await client.get(Namespace, "short")
    assert terminating.status.phase == "Terminating"
    final = {"metadata": {"name": "short"}, "spec": {"finalizers": []}}
    namespace = {"apiVersion": "v1", "kind": "Namespace", **final}
    await client.update(Namespace, namespace, subresource="finalize")
    with pytest.raises(errors.NotFound):
        await client.get(Namespace, "short")


async def test_only_one_concurrent_lease_update_succeeds(client: ObjectsClient) -> None:
    created = await client.create(Lease, {"metadata": {"name": "one"}, "spec": {}}, "default")
    precondition = {"metadata": {"resourceVersion": created.metadata.resource_version}}

    async def acquire(holder: str) -> bool:
        patch = {**precondition, "spec": {"holderIdentity": holder}}
        try:
            await client.patch(Lease, "one", patch, "default")
        except errors.Conflict:
            return False
        return True

    async with asyncio.TaskGroup() as tasks:
        attempts = [tasks.create_task(acquire(str(number))) for number in range(8)]
    assert sum(each.result() for each in attempts) == 1


@pytest.mark.core
async def test_watch_survives_a_store_restart(api: ApiServerProcess, client: ObjectsClient) -> None:
    start = (await client.list(ConfigMap)).resource_version
    events = client.watch(ConfigMap, "default", resource_version=start)
    async with aclosing(events), asyncio.timeout(30):
        await client.create(ConfigMap, {"metadata": {"name": "before"}}, "default")
        assert (await anext(events)).object.metadata.name == "before"
        await asyncio.to_thread(api.kill, "store")
        await asyncio.to_thread(api.start_store)
        await client.create(ConfigMap, {"metadata": {"name": "after"}}, "default")
        assert (await anext(events)).object.metadata.name == "after"


async def test_discovery_lists_resources_and_verbs(client: ObjectsClient) -> None:
    verbs_by_plural = {
        resource.plural: verbs
        for resource, verbs in await client.discover()
        if resource.group != "metrics.k8s.io"  # its "pods" resource is PodMetrics
    }
    assert {"pods", "deployments", "endpointslices", "leases"} <= set(verbs_by_plural)
    assert "deletecollection" in verbs_by_plural["pods"]
    assert verbs_by_plural["tokenreviews"] == ("create",)


async def test_progress_request_sends_bookmarks_to_watches(client: ObjectsClient) -> None:
    start = (await client.list(Lease, "default")).resource_version
    bookmarks: list[int] = []

    async def wait_for_bookmark(revision: int) -> None:
        """Watch from `start` until a bookmark reaches this revision."""
        async with asyncio.timeout(10), aclosing(watch(start)) as events:
            async for event in events:
                assert event.type == "BOOKMARK"
                bookmarks.append(int(event.object.metadata.resource_version))
                if bookmarks[-1] >= revision:
                    return

    def watch(version: str) -> Any:
        return client.watch(Lease, "default", resource_version=version)

    created = await client.create(Pod, POD, "default")
    revision = int(await client.request_progress())
    assert revision >= int(created.metadata.resource_version)
    await wait_for_bookmark(revision)  # even though the watch started after the progress request
    async with asyncio.timeout(10), aclosing(watch(str(revision))) as open_watch:
        next_event = asyncio.ensure_future(anext(open_watch))
        await client.delete(Pod, created.metadata.name, "default", grace_period_s=0)
        later = int(await client.request_progress())
        event = await next_event
    assert (event.type, later > revision) == ("BOOKMARK", True)
    assert int(event.object.metadata.resource_version) >= later
