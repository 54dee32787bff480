"""kr8s, a client that discovers kinds dynamically, against a live API server."""

import asyncio
import uuid
from collections.abc import AsyncIterator

import kr8s
import pytest
from kr8s.asyncio import api as connect
from kr8s.asyncio.objects import APIObject, ConfigMap, Deployment, Namespace, Node, Pod

from tests.support.apiserver_process import ApiServerProcess

WAIT_S = 60

pytestmark = [
    # kr8s warns about every Kubernetes version newer than itself.
    pytest.mark.filterwarnings("ignore:Kubernetes version v1.36.0 is not supported:UserWarning"),
]


@pytest.fixture
async def api(kube: ApiServerProcess) -> AsyncIterator[kr8s.asyncio.Api]:
    """A client in its own namespace. kr8s never closes its connections, so the fixture does."""
    kubeconfig = kube.environment()["KUBECONFIG"]
    name = f"kr8s-{uuid.uuid1().hex[:8]}"
    first = await connect(kubeconfig=kubeconfig, namespace="default")
    await (await Namespace({"metadata": {"name": name}}, api=first)).create()
    kube.add_namespace(name)
    namespaced = await connect(kubeconfig=kubeconfig, namespace=name)
    yield namespaced
    for each in (first, namespaced):
        await each._session.aclose()


async def config_map(api: kr8s.asyncio.Api, name: str, **data: str) -> ConfigMap:
    created = await ConfigMap({"metadata": {"name": name}, "data": data}, api=api)
    await created.create()
    return created


async def test_version_whoami_and_discovery(api: kr8s.asyncio.Api) -> None:
    assert (await api.version())["gitVersion"] == "v1.36.0"
    assert await api.whoami() == "kubernetes-admin"
    resources = {(each["name"], each["kind"]) for each in await api.api_resources()}
    assert {("pods", "Pod"), ("deployments", "Deployment"), ("leases", "Lease")} <= resources
    assert "apps/v1" in [version async for version in api.api_versions()]
    assert await api.lookup_kind("deploy") == ("deployment.apps/v1", "deployments", True)


async def test_objects_are_created_patched_labelled_and_deleted(api: kr8s.asyncio.Api) -> None:
    one = await config_map(api, "one", a="1")
    await one.patch({"data": {"a": "2"}})
    await one.label(tier="front")
    await one.annotate(note="yes")
    items = [item async for item in api.get("configmaps", label_selector="tier=front")]
    assert [(item.name, item.raw["data"]["a"]) for item in items] == [("one", "2")]
    await one.remove_label("tier")
    assert dict(one.labels) == {}
    assert await one.exists()
    await one.delete()
    await one.wait("delete", timeout=WAIT_S)
    assert not await one.exists()
    with pytest.raises(kr8s.NotFoundError):
        await ConfigMap.get("one", api=api)


async def test_deployment_is_scaled_and_adopt_sets_owner_references(api: kr8s.asyncio.Api) -> None:
    pod = {"containers": [{"name": "main", "image": "nginx:1"}]}
    web = await Deployment(
        {
            "metadata": {"name": "web"},
            "spec": {
                "selector": {"matchLabels": {"app": "web"}},
                "template": {"metadata": {"labels": {"app": "web"}}, "spec": pod},
            },
        },
        api=api,
    )
    await web.create()
    await web.patch({"status": {"replicas": 3, "observedGeneration": 2}}, subresource="status")
    async with asyncio.timeout(WAIT_S):
        await web.scale(3)
    assert web.replicas == 3
    child = await config_map(api, "child")
    await web.adopt(child)
    await child.refresh()
    assert child.metadata.ownerReferences[0].uid == web.metadata.uid


async def test_watch_yields_current_objects(api: kr8s.asyncio.Api) -> None:
    await config_map(api, "one", a="1")
    received = []
    async with asyncio.timeout(WAIT_S):
        async for event, obj in api.watch("configmaps"):
            received.append((event, obj.name, obj.raw["data"]["a"]))
            if event == "ADDED":
                await obj.patch({"data": {"a": "2"}})
            elif event == "MODIFIED":
                await obj.delete()
            else:
                break
    assert received == [("ADDED", "one", "1"), ("MODIFIED", "one", "2"), ("DELETED", "one", "2")]


async def test_cordon_taint_and_tolerate_work(api: kr8s.asyncio.Api) -> None:
    node = await Node({"metadata": {"name": "a-node"}}, api=api)
    await node.create()
    await node.cordon()
    await node.refresh()
    assert node.unschedulable
    await node.uncordon()
    await node.taint("special", "yes", effect="NoSchedule")
    await node.refresh()
    assert [each.key for each in node.taints] == ["node.kubernetes.io/not-ready", "special"]
    await node.delete()
    container = {"name": "main", "image": "busybox:1"}
    pod = await Pod({"metadata": {"name": "p"}, "spec": {"containers": [container]}}, api=api)
    await pod.create()
    await pod.tolerate("special", operator="Exists", effect="NoSchedule")
    assert "special" in [each.key for each in pod.tolerations]
    assert isinstance(pod, APIObject)
    assert not await pod.ready()
