"""Namespace deletion, and the discovery of non-empty resources that it relies on."""

import asyncio
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import grpc
import pytest

from pybernetes.api.core_v1 import ConfigMap, Namespace, Secret
from pybernetes.client.connect import connect
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.rpc.channel import dial
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Resource
from pybernetes.pytest import Clusters
from pybernetes.rpc.etcd.rpc_pb2 import PutRequest
from pybernetes.rpc.etcd.rpc_pb2_grpc import KVStub
from tests.support.apiserver_process import ADMIN, BOB, ApiServerProcess, running_apiserver
from tests.support.custom_resources import definition, resource, version
from tests.support.local_cluster import LocalCluster
from tests.support.waiting import eventually

GROUP = "machines.example.com"
LATHES = Resource(GROUP, "v1", "Lathe", "lathes", namespaced=True)
CRDS = Resource(
    "apiextensions.k8s.io", "v1", "CustomResourceDefinition", "customresourcedefinitions", False
)


@asynccontextmanager
async def client_of(server: ApiServerProcess, user: str = ADMIN) -> AsyncIterator[ObjectsClient]:
    async with dial(f"127.0.0.1:{server.grpc_port}", server.certificates[user]) as channel:
        yield ObjectsClient(channel, field_manager="test")


async def non_empty(client: ObjectsClient, namespace: str) -> set[str]:
    return {each.plural for each, _ in await client.discover(non_empty_in=namespace)}


async def define_lathes(client: ObjectsClient) -> None:
    async def is_served() -> bool:
        return any(each.plural == "lathes" for each, _ in await client.discover())

    await client.create_raw(CRDS, definition("lathes", version(), group=GROUP))
    await eventually(is_served)


async def test_discovery_is_limited_to_the_objects_of_one_namespace(kube: ApiServerProcess) -> None:
    async with client_of(kube) as client:
        for name in ("shop", "shop-2"):
            await client.create(Namespace, {"metadata": {"name": name}})
        await client.create(ConfigMap, {"metadata": {"name": "a"}}, "shop")
        await client.create(Secret, {"metadata": {"name": "a"}}, "shop-2")
        assert await non_empty(client, "shop") == {"configmaps"}
        await client.delete(ConfigMap, "a", "shop")
        assert await non_empty(client, "shop") == set()


async def test_unreadable_object_counts_as_content(kube: ApiServerProcess) -> None:
    with grpc.insecure_channel(f"127.0.0.1:{kube.store_port}") as channel:
        KVStub(channel).Put(PutRequest(key=b"/registry/limitranges/damaged/a", value=b"?"), 30)
    async with client_of(kube) as client:
        assert await non_empty(client, "damaged") == {"limitranges"}


async def test_discovery_of_content_requires_list_on_everything(kube: ApiServerProcess) -> None:
    async with client_of(kube, BOB) as client:
        with pytest.raises(errors.Forbidden, match=r'cannot list resource "\*".* "default"'):
            await non_empty(client, "default")


async def test_lagging_server_reports_a_new_crd_and_its_object(tmp_path: Path) -> None:
    with running_apiserver(tmp_path, "pybernetes") as one:
        other = one.new_replica()
        try:
            other.start_apiserver()
            async with client_of(one) as writer, client_of(other) as reader:
                await writer.create(Namespace, {"metadata": {"name": "shop"}})
                assert await non_empty(reader, "shop") == set()
                other.signal("apiserver", signal.SIGSTOP)
                try:
                    await define_lathes(writer)
                    await writer.create_raw(LATHES, resource("Lathe", "a", group=GROUP), "shop")
                    found = asyncio.create_task(non_empty(reader, "shop"))
                    await writer.list(Namespace)  # meanwhile the request is sent
                finally:
                    other.signal("apiserver", signal.SIGCONT)
                assert await found == {"lathes"}
        finally:
            other.stop_all()


async def fill_and_delete(client: ObjectsClient, name: str) -> None:
    """Delete a namespace while objects are being created in it."""

    async def fill(kind: Resource) -> None:
        tree = {"apiVersion": kind.api_version, "kind": kind.kind}
        with suppress(errors.Forbidden, errors.NotFound):  # terminating, or already deleted
            while True:
                await client.create_raw(kind, tree | {"metadata": {"generateName": "a-"}}, name)

    await client.create(Namespace, {"metadata": {"name": name}})
    await client.create(Secret, {"metadata": {"name": "first"}}, name)
    await asyncio.gather(fill(LATHES), fill(Secret.resource), client.delete(Namespace, name))


@pytest.mark.invariant
@pytest.mark.timeout(240)
async def test_no_object_outlives_its_namespace_despite_a_controller_kill(
    pyb_factory: Clusters,
) -> None:
    with pyb_factory.in_processes(nodes=0, simulated_nodes=1) as started:
        cluster = LocalCluster.of(started.spec)
        async with connect(cluster.kubeconfig) as client:

            async def terminating() -> int:
                namespaces = (await client.list(Namespace)).items
                return sum(each.status.phase == "Terminating" for each in namespaces)

            await define_lathes(client)
            await asyncio.gather(*(fill_and_delete(client, f"shop-{n}") for n in range(40)))
            cluster.kill("controller")
            await eventually(terminating, 0)
            for kind in (LATHES, Secret.resource, ConfigMap.resource):
                homes = {each["metadata"]["namespace"] for each in await client.list_raw(kind)}
                assert [name for name in homes if name.startswith("shop-")] == []
