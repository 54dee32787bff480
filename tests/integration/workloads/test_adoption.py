"""An adoption on a real API server, when the orphan has changed since the controller saw it."""

import pytest

from pybernetes.api.apps_v1 import ReplicaSet
from pybernetes.api.core_v1 import Pod
from pybernetes.client.events import EventRecorder
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.component.ids import SequentialIds
from pybernetes.component.rpc.channel import dial
from pybernetes.machinery import errors
from pybernetes.services.controller.core.actions import Adopt
from pybernetes.services.controller.perform import Performer
from tests.support.apiserver_process import ADMIN, running_apiserver
from tests.support.simulated_cluster.manifests import TEMPLATE, workload

pytestmark = pytest.mark.quick

NAMESPACE = "default"
OUR_FINALIZER = "example.com/ours"
OTHER_FINALIZER = "example.com/other"
OTHER_OWNER = {"apiVersion": "v1", "kind": "ConfigMap", "name": "other", "uid": "other"}


@pytest.fixture(scope="module")
def api(tmp_path_factory):
    with running_apiserver(tmp_path_factory.mktemp("api"), "pybernetes") as server:
        yield server


@pytest.fixture
async def client(api):
    async with dial(f"127.0.0.1:{api.grpc_port}", api.certificates[ADMIN]) as channel:
        yield ObjectsClient(channel, field_manager="test")


async def create_pod(client, name):
    return await client.create(Pod, TEMPLATE | {"metadata": {"name": name}}, NAMESPACE)


async def adopt(client, cached_pod):
    """Let a new ReplicaSet with the pod's name adopt it."""
    manifest = workload() | {"metadata": {"name": cached_pod.metadata.name}}
    owner = await client.create(ReplicaSet, manifest, NAMESPACE)
    events = EventRecorder(client, component="test", clock=SystemClock(), ids=SequentialIds())
    perform = Performer("test", client, events)
    await perform(Adopt(owner, cached_pod, OUR_FINALIZER), lambda obj, is_deleted: None)


async def owners_of(client, name):
    pod = await client.get(Pod, name, NAMESPACE)
    return sorted(reference.name for reference in pod.metadata.owner_references)


async def test_a_changed_orphan_is_adopted_and_keeps_the_change(client):
    cached = await create_pod(client, "changed")
    change = {"ownerReferences": [OTHER_OWNER], "finalizers": [OTHER_FINALIZER]}
    await client.patch(Pod, "changed", {"metadata": change}, NAMESPACE)
    await adopt(client, cached)
    assert await owners_of(client, "changed") == ["changed", "other"]
    adopted = await client.get(Pod, "changed", NAMESPACE)
    assert set(adopted.metadata.finalizers) == {OUR_FINALIZER, OTHER_FINALIZER}


async def test_an_orphan_stays_with_the_controller_that_was_first(client):
    cached = await create_pod(client, "taken")
    change = {"ownerReferences": [OTHER_OWNER | {"controller": True}]}
    await client.patch(Pod, "taken", {"metadata": change}, NAMESPACE)
    with pytest.raises(errors.Conflict, match="Only one reference can have Controller"):
        await adopt(client, cached)
    assert await owners_of(client, "taken") == ["other"]


async def test_a_new_pod_with_the_orphans_name_is_not_adopted(client):
    cached = await create_pod(client, "replaced")
    await client.delete(Pod, "replaced", NAMESPACE)
    await create_pod(client, "replaced")
    with pytest.raises(errors.Conflict, match=cached.metadata.uid):
        await adopt(client, cached)
    assert await owners_of(client, "replaced") == []


async def test_an_orphan_that_began_to_terminate_gets_no_finalizer(client):
    cached = await create_pod(client, "deleted")
    await client.patch(Pod, "deleted", {"metadata": {"finalizers": [OTHER_FINALIZER]}}, NAMESPACE)
    await client.delete(Pod, "deleted", NAMESPACE)
    with pytest.raises(errors.Conflict, match="no new finalizers"):
        await adopt(client, cached)
    assert await owners_of(client, "deleted") == []
