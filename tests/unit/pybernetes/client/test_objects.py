"""The typed client: responses, errors, retries, preconditions and watches."""

import asyncio
import gc
import weakref
from contextlib import aclosing

import pytest

from pybernetes.api.core_v1 import ConfigMap, Node, Pod
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.client.objects import ObjectsClient, PatchType
from pybernetes.machinery import errors
from tests.support.objects import FakeObjects

POD = {"metadata": {"name": "web", "labels": {"app": "web"}}, "spec": {"containers": []}}


async def test_object_created_from_a_struct_or_dict_is_read_back(client: ObjectsClient) -> None:
    created = await client.create(ConfigMap, ConfigMap(metadata=ObjectMeta(name="a")), "default")
    assert (created.kind, created.metadata.namespace) == ("ConfigMap", "default")
    await client.create(Pod, POD, "default")
    pod = await client.get(Pod, "web", "default")
    assert pod.metadata.uid
    pod_list = await client.list(Pod, label_selector="app=web")
    assert pod_list.items == [pod]
    assert (await client.list(Pod, label_selector="app=db")).items == []


async def test_server_error_is_propagated_to_the_client(
    client: ObjectsClient, fake: FakeObjects
) -> None:
    with pytest.raises(errors.NotFound, match='pods "none" not found'):
        await client.get(Pod, "none", "default")
    fake.fail("Create", errors.TooManyRequests("slow down", retry_after_s=7))
    with pytest.raises(errors.TooManyRequests) as caught:
        await client.create(Pod, POD, "default")
    assert caught.value.retry_after_s == 7


async def test_a_read_is_retried_and_a_write_is_not(
    client: ObjectsClient, fake: FakeObjects
) -> None:
    fake.put(Pod, POD)
    fake.fail("Get", errors.Unavailable("restarting"), errors.Unavailable("restarting"))
    assert (await client.get(Pod, "web", "default")).metadata.name == "web"
    fake.fail("Patch", errors.Unavailable("restarting"))
    with pytest.raises(errors.Unavailable):
        await client.patch(Pod, "web", {}, "default")


async def test_write_waits_for_a_server_restart(client: ObjectsClient, fake: FakeObjects) -> None:
    await client.create(Pod, POD, "default")
    await fake.stop()
    async with asyncio.TaskGroup() as tasks:
        patched = tasks.create_task(
            client.patch(Pod, "web", {"metadata": {"labels": {"new": "yes"}}}, "default")
        )
        await asyncio.sleep(0.05)
        await fake.start()
    assert patched.result().metadata.labels == {"app": "web", "new": "yes"}


async def test_preconditions_guard_patches_and_deletions(
    client: ObjectsClient, fake: FakeObjects
) -> None:
    fake.put(Pod, POD)
    with pytest.raises(errors.Conflict):
        await client.patch(Pod, "web", {"metadata": {"uid": "other"}}, "default")
    with pytest.raises(errors.Conflict):
        await client.delete(Pod, "web", "default", uid="other")
    await client.delete(Pod, "web", "default", resource_version=None, grace_period_s=0)
    assert fake.list(Pod) == []


async def test_a_status_is_patched_by_its_subresource(
    client: ObjectsClient, fake: FakeObjects
) -> None:
    fake.put(Pod, POD)
    conditions = {"status": {"conditions": [{"type": "PodScheduled", "status": "False"}]}}
    pod = await client.patch(
        Pod,
        "web",
        conditions,
        "default",
        patch_type=PatchType.STRATEGIC,
        subresource="status",
    )
    assert [condition.type for condition in pod.status.conditions] == ["PodScheduled"]


async def test_binding_accepts_a_bare_status_response(
    client: ObjectsClient, fake: FakeObjects
) -> None:
    fake.put(Pod, POD)
    await client.create(
        Pod, {"target": {"name": "node-1"}}, "default", subresource="binding", name="web"
    )
    assert fake.get(Pod, "web", "default").spec.node_name == "node-1"


async def test_watch_yields_changes_after_its_resource_version(
    client: ObjectsClient, fake: FakeObjects
) -> None:
    fake.put(Pod, POD)
    start = await client.list(Pod)
    fake.put(Node, {"metadata": {"name": "node-1"}})
    fake.put(Pod, POD | {"metadata": {"name": "db"}})
    fake.remove(Pod, "web", "default")
    received = []
    async with aclosing(client.watch(Pod, resource_version=start.resource_version)) as events:
        async for event in events:
            received.append((event.type, event.object.metadata.name))
            if len(received) == 2:
                break
    assert received == [("ADDED", "db"), ("DELETED", "web")]


async def test_watch_of_a_compacted_revision_raises_gone(
    client: ObjectsClient, fake: FakeObjects
) -> None:
    fake.put(Pod, POD)
    fake.store.compact()
    with pytest.raises(errors.Gone):
        async for _ in client.watch(Pod, resource_version="1"):
            pass


async def test_list_returns_all_pages(
    client: ObjectsClient, fake: FakeObjects, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pybernetes.client.calls.LIST_PAGE", 2)
    for i in range(5):
        fake.put(Node, {"metadata": {"name": f"node-{i}"}})
    names = [tree["metadata"]["name"] for tree in await client.list_raw(Node.resource)]
    assert names == [f"node-{i}" for i in range(5)]


@pytest.mark.core
async def test_client_does_not_keep_a_type_alive(client: ObjectsClient) -> None:
    class Temporary(Pod, frozen=True):
        pass

    await client.create(Temporary, {"metadata": {"name": "a"}}, "default")
    await client.list(Temporary)
    kind = weakref.ref(Temporary)
    del Temporary
    gc.collect()
    assert kind() is None


async def test_a_failed_call_is_freed_without_a_garbage_collection(
    client: ObjectsClient, request: pytest.FixtureRequest
) -> None:
    request.addfinalizer(gc.enable)
    gc.disable()
    try:
        await client.get(Pod, "none", "default")
    except errors.NotFound as error:
        failure = weakref.ref(error)
    assert failure() is None
