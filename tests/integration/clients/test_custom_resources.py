"""Custom resources through the Python clients commonly used for operators."""

import asyncio
from pathlib import Path

import kr8s
import pytest
from kr8s.asyncio import api as connect
from kr8s.asyncio.objects import new_class
from kubernetes import client, config, dynamic
from lightkube import AsyncClient, KubeConfig
from lightkube.generic_resource import create_namespaced_resource
from lightkube.types import PatchType

from pybernetes.client.objects import ObjectsClient
from pybernetes.component.rpc.channel import dial
from pybernetes.machinery.resource import Resource
from tests.support.apiserver_process import ADMIN, ApiServerProcess
from tests.support.custom_resources import GROUP, define, resource, version

STATUS = version(subresources={"status": {}})


@pytest.fixture(scope="module", autouse=True)
def gadgets(kube: ApiServerProcess) -> None:
    define(kube, "gadgets", STATUS)


def test_official_client_manages_custom_resources(kube: ApiServerProcess, tmp_path: Path) -> None:
    with config.new_client_from_config(config_file=kube.environment()["KUBECONFIG"]) as api:
        custom_objects = client.CustomObjectsApi(api)
        gadget_resource = (GROUP, "v1", "default", "gadgets")
        custom_objects.create_namespaced_custom_object(
            *gadget_resource, resource("Gadget", "official", size=1)
        )
        custom_objects.patch_namespaced_custom_object_status(
            *gadget_resource, "official", {"status": {"ok": True}}
        )
        resources = dynamic.DynamicClient(
            api, cache_file=str(tmp_path / "discovery.json")
        ).resources
        gadgets = resources.get(api_version=f"{GROUP}/v1", kind="Gadget")
        one = gadgets.get(name="official", namespace="default")
        assert (one.spec.size, one.status.ok) == (1, True)
        gadgets.delete(name="official", namespace="default")
        assert gadgets.get(namespace="default").items == []
        api.rest_client.pool_manager.clear()


async def test_lightkube_manages_custom_resources(kube: ApiServerProcess) -> None:
    gadget = create_namespaced_resource(GROUP, "v1", "Gadget", "gadgets")
    settings = KubeConfig.from_file(kube.environment()["KUBECONFIG"])
    async with AsyncClient(config=settings, namespace="default", field_manager="tests") as api:
        await api.apply(gadget.from_dict(resource("Gadget", "light", size=1)))
        patched = await api.patch(
            gadget, "light", {"spec": {"size": 2}}, patch_type=PatchType.MERGE
        )
        assert patched["spec"] == {"size": 2}
        await api.delete(gadget, "light")


@pytest.mark.filterwarnings("ignore:Kubernetes version v1.36.0 is not supported:UserWarning")
async def test_kr8s_manages_custom_resources(kube: ApiServerProcess) -> None:
    api = await connect(kubeconfig=kube.environment()["KUBECONFIG"], namespace="default")
    gadget = new_class("Gadget", f"{GROUP}/v1", plural="gadgets", asyncio=True)
    one = await gadget(resource("Gadget", "kr8s", size=1), api=api)
    await one.create()
    gadgets = [each async for each in api.get(f"gadgets.{GROUP}")]
    assert [(each.name, each.spec.size) for each in gadgets] == [("kr8s", 1)]
    await one.delete()
    await api._session.aclose()
    assert isinstance(api, kr8s.asyncio.Api)


async def test_pybernetes_client_manages_custom_resources(kube: ApiServerProcess) -> None:
    gadget_resource = Resource(GROUP, "v1", "Gadget", "gadgets", namespaced=True)
    channel = dial(f"127.0.0.1:{kube.grpc_port}", kube.certificates[ADMIN])
    async with channel, asyncio.timeout(10):
        api = ObjectsClient(channel, field_manager="tests")
        await api.create_raw(gadget_resource, resource("Gadget", "own", size=1), "default")
        await api.patch_raw(
            gadget_resource, "own", {"status": {"ok": True}}, "default", subresource="status"
        )
        gadget = await api.get_raw(gadget_resource, "own", "default")
        assert (gadget["spec"], gadget["status"]) == ({"size": 1}, {"ok": True})
        assert (gadget_resource, "own") in [
            (one, "own") for one, _ in await api.discover() if one.plural == "gadgets"
        ]
        await api.delete_raw(gadget_resource, "own", "default")
        assert await api.list_raw(gadget_resource, "default") == []
