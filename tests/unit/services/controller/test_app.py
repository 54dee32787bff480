"""The whole controller service against an in-memory API server."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import UTC, datetime
from typing import Any

import pytest

from pybernetes.api.apps_v1 import Deployment, ReplicaSet
from pybernetes.api.batch_v1 import Job
from pybernetes.api.coordination_v1 import Lease
from pybernetes.api.core_v1 import (
    ConfigMap,
    Endpoints,
    Event,
    Namespace,
    Node,
    Pod,
    Service,
    ServiceAccount,
)
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.machinery import errors, timestamps
from pybernetes.services.controller.app import start
from pybernetes.services.controller.config import Config
from pybernetes.services.controller.shell import COOLDOWN_S_PER_OBJECT
from tests.support.object_store import ObjectRef
from tests.support.objects import FakeObjects
from tests.support.waiting import eventually

KINDS = (ConfigMap, Deployment, EndpointSlice, Endpoints, Namespace, Node, Pod, ReplicaSet, Service)
CONTENT = (ConfigMap, Deployment, ReplicaSet, Pod)


class _Stop(Exception):
    pass


@asynccontextmanager
async def running(
    fake: FakeObjects, listen: str = "127.0.0.1:0", **flags: Any
) -> AsyncIterator[None]:
    """Run the controller service inside the block; an exception in it fails the test."""
    config = Config(listen=listen, apiserver=fake.target, **flags)
    try:
        async with AsyncExitStack() as resources, asyncio.TaskGroup() as tasks:
            service = await start(config, tasks, resources)
            try:
                yield
            finally:
                await service.drain()
            raise _Stop
    except* _Stop:
        pass


@pytest.fixture
async def fake() -> AsyncIterator[FakeObjects]:
    async with FakeObjects(resources=[kind.resource for kind in KINDS]) as server:
        yield server


def web(replicas: int = 3, image: str = "v1") -> dict[str, Any]:
    return {
        "metadata": {"name": "web"},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": "web"}},
            "progressDeadlineSeconds": 600,
            "strategy": {"type": "RollingUpdate"},
            "template": {
                "metadata": {"labels": {"app": "web"}},
                "spec": {"containers": [{"name": "c", "image": image}]},
            },
        },
    }


def make_ready(fake: FakeObjects) -> None:
    now = timestamps.format(datetime.now(UTC))
    for number, pod in enumerate(fake.list(Pod, "default"), 1):
        if not pod.status.pod_ip and pod.metadata.deletion_timestamp is None:
            meta = {"name": pod.metadata.name, "resourceVersion": pod.metadata.resource_version}
            ready = {"type": "Ready", "status": "True", "lastTransitionTime": now}
            status = {"phase": "Running", "podIP": f"10.244.1.{number}", "conditions": [ready]}
            patch(fake, Pod, pod.metadata.name, {"metadata": meta, "status": status})


def patch(fake: FakeObjects, kind: Any, name: str, change: dict[str, Any]) -> None:
    namespace = "default" if kind.resource.namespaced else ""
    where = ObjectRef(kind.resource.group, kind.resource.plural, namespace, name)
    subresource = "status" if "status" in change else ""
    fake.store.patch(where, change, "merge", subresource)


def available(fake: FakeObjects, image: str, count: int) -> bool:
    make_ready(fake)
    status = fake.get(Deployment, "web", "default").status
    images = [
        pod.spec.containers[0].image
        for pod in fake.list(Pod, "default")
        if pod.metadata.deletion_timestamp is None
    ]
    return images == [image] * count and status.available_replicas == count == status.replicas


async def test_deployment_becomes_available_gets_endpoints_and_rolls_out(
    fake: FakeObjects,
) -> None:
    ports = [{"port": 80, "targetPort": 8080}]
    spec = {"selector": {"app": "web"}, "ports": ports, "clusterIP": "10.96.0.9"}
    fake.put(Service, {"metadata": {"name": "web", "uid": "s"}, "spec": spec})
    fake.put(Deployment, web() | {"metadata": {"name": "web", "uid": "d"}})
    async with running(fake, leader_elect=False):
        await eventually(lambda: available(fake, "v1", 3))
        assert len(fake.list(Pod, "default")) == 3
        await eventually(
            lambda: [len(each.endpoints) for each in fake.list(EndpointSlice, "default")] == [3]
        )
        await eventually(lambda: len(fake.list(Endpoints, "default")) == 1)
        template = {"spec": {"containers": [{"name": "c", "image": "v2"}]}}
        patch(fake, Deployment, "web", {"spec": {"template": template}})

        def rolled() -> bool:
            for pod in fake.list(Pod, "default"):
                if pod.metadata.deletion_timestamp is not None:
                    fake.remove(Pod, pod.metadata.name, "default")
            return available(fake, "v2", 3)

        await eventually(rolled)
        await eventually(
            lambda: any(each.reason == "ScalingReplicaSet" for each in fake.list(Event))
        )
    sets = {
        rs.metadata.annotations["deployment.kubernetes.io/revision"]: rs.spec.replicas
        for rs in fake.list(ReplicaSet, "default")
    }
    assert sets == {"1": 0, "2": 3}


async def test_dependents_of_a_deleted_deployment_are_garbage_collected(fake: FakeObjects) -> None:
    fake.put(Deployment, web() | {"metadata": {"name": "web", "uid": "d"}})
    async with running(fake):
        await eventually(lambda: available(fake, "v1", 3))
        fake.remove(Deployment, "web", "default")
        await eventually(lambda: not fake.list(ReplicaSet, "default"))
        await eventually(
            lambda: all(
                pod.metadata.deletion_timestamp is not None for pod in fake.list(Pod, "default")
            )
        )
    assert [each.metadata.name for each in fake.list(Lease, "kube-system")] == [
        "kube-controller-manager"
    ]


@pytest.mark.core
async def test_controllers_recover_from_api_errors_and_a_server_restart(fake: FakeObjects) -> None:
    async with running(fake, leader_elect=False):
        fake.fail("Create", errors.Internal("disk full"), errors.Conflict("somebody was quicker"))
        fake.put(Deployment, web() | {"metadata": {"name": "web", "uid": "d"}})
        await eventually(lambda: len(fake.list(Pod, "default")) == 3)
        await fake.stop()
        patch(fake, Deployment, "web", {"spec": {"replicas": 5}})
        await fake.start()
        await eventually(lambda: available(fake, "v1", 5))


@pytest.mark.core
async def test_namespace_gets_its_service_account_and_is_deleted_with_content(
    fake: FakeObjects, tmp_path: Any
) -> None:
    ca_file = tmp_path / "ca.crt"
    ca_file.write_text("PEM")
    shop: dict[str, Any] = {
        "metadata": {"name": "shop", "uid": "n"},
        "spec": {"finalizers": ["kubernetes"]},
    }
    fake.put(Namespace, shop)
    async with running(fake, leader_elect=False, cluster_ca=ca_file):
        await eventually(lambda: len(fake.list(ServiceAccount, "shop")) == 1)
        await eventually(lambda: len(fake.list(ConfigMap, "shop")) == 1)
        fake.put(ConfigMap, {"metadata": {"name": "more", "uid": "m"}}, "shop")
        terminating = {"deletionTimestamp": timestamps.format(datetime.now(UTC))}
        fake.put(Namespace, shop | {"metadata": shop["metadata"] | terminating})
        await eventually(lambda: not fake.list(ConfigMap, "shop"))
        await eventually(lambda: not fake.list(Namespace))


@pytest.mark.core
async def test_pods_of_an_unreachable_node_are_replaced(fake: FakeObjects) -> None:
    ready = [{"type": "Ready", "status": "True"}]
    fake.put(Node, {"metadata": {"name": "n", "uid": "n"}, "status": {"conditions": ready}})
    fake.put(Lease, {"metadata": {"name": "n", "uid": "l"}}, "kube-node-lease")
    fake.put(Deployment, web(1) | {"metadata": {"name": "web", "uid": "d"}})
    fake.put(Node, {"metadata": {"name": "other", "uid": "o"}, "status": {"conditions": ready}})
    async with running(fake, leader_elect=False, node_monitor_grace_s=0.5, default_toleration_s=0):
        await eventually(lambda: len(fake.list(Pod, "default")) == 1)
        (pod,) = fake.list(Pod, "default")
        tree = {"metadata": {}, "spec": {"nodeName": "n"}}
        patch(fake, Pod, pod.metadata.name, tree)
        await eventually(lambda: len(fake.list(Pod, "default")) == 2)
        taints = fake.get(Node, "n").spec.taints
        assert {taint.key for taint in taints} == {"node.kubernetes.io/unreachable"}


async def test_nodes_get_no_noexecute_taint_while_all_are_not_ready(fake: FakeObjects) -> None:
    def effects() -> set[str]:
        return {each.effect for each in fake.get(Node, "a").spec.taints}

    def report(name: str, ready: str) -> None:
        status = {"conditions": [{"type": "Ready", "status": ready}]}
        fake.store.patch(
            ObjectRef("", "nodes", "", name), {"status": status}, "strategic", "status"
        )

    for name in "ab":
        fake.put(Node, {"metadata": {"name": name, "uid": name}})
        report(name, "False")
    async with running(fake, leader_elect=False, node_monitor_grace_s=0.3):
        await eventually(lambda: bool(effects()))
        assert effects() == {"NoSchedule"}
        report("b", "True")
        await eventually(lambda: effects() == {"NoSchedule", "NoExecute"})
        report("b", "False")
        await eventually(lambda: effects() == {"NoSchedule"})


@pytest.mark.core
async def test_startup_grace_period_ends_with_the_first_node_lease(
    fake: FakeObjects,
) -> None:
    ready = [{"type": "Ready", "status": "True"}]
    fake.put(Node, {"metadata": {"name": "n", "uid": "n"}, "status": {"conditions": ready}})
    async with running(fake, leader_elect=False, node_monitor_grace_s=0.5):
        await eventually(lambda: any(each.reason == "RegisteredNode" for each in fake.list(Event)))
        fake.put(Lease, {"metadata": {"name": "n", "uid": "l"}}, "kube-node-lease")
        await eventually(lambda: bool(fake.get(Node, "n").spec.taints))


@pytest.mark.core
async def test_pod_readiness_changes_are_batched_into_few_status_writes(fake: FakeObjects) -> None:
    count = 300
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
    fake.put(ReplicaSet, web(count))
    async with running(fake, leader_elect=False, controllers=("replicaset",)):
        await eventually(lambda: fake.get(ReplicaSet, "web", "default").status.replicas == count)
        fake.calls.clear()
        started_s = time.monotonic()
        for pod in fake.list(Pod, "default"):
            patch(fake, Pod, pod.metadata.name, {"metadata": {}, "status": status})
            await asyncio.sleep(0)
        await eventually(
            lambda: fake.get(ReplicaSet, "web", "default").status.ready_replicas == count
        )
        reconciles = (time.monotonic() - started_s) / (count * COOLDOWN_S_PER_OBJECT)
    assert fake.calls.count(("Patch", "replicasets", "web")) <= reconciles + 2


async def test_slow_start_stops_after_one_rejected_pod_create(fake: FakeObjects) -> None:
    fake.put(ReplicaSet, web(300))
    fake.fail("Create", *[errors.Forbidden("exceeded quota")] * 300)
    async with running(fake, leader_elect=False, controllers=("replicaset",)):
        await eventually(lambda: bool(fake.get(ReplicaSet, "web", "default").status.conditions))
        # One create per reconcile, and reconciles back off. Without slow start, the first reconcile
        # would make 300.
        assert fake.calls.count(("Create", "pods", "")) < 30


@pytest.mark.core
async def test_jobs_run_although_the_first_requested_bookmark_is_lost(fake: FakeObjects) -> None:
    """Simulates an API server that is killed just after the controller has started."""
    fake.bookmarks_after = 2
    fake.put(Deployment, web(replicas=1), "default")
    async with running(fake):
        await eventually(lambda: len(fake.list(Pod, "default")) == 1)  # the pod cache has synced
        template = web()["spec"]["template"] | {"metadata": {"labels": {"app": "job"}}}
        spec = {"selector": {"matchLabels": {"app": "job"}}, "template": template}
        spec |= {"parallelism": 1, "completions": 1, "backoffLimit": 6}
        fake.put(Job, {"metadata": {"name": "once"}, "spec": spec}, "default")
        await eventually(lambda: len(fake.list(Pod, "default")) == 2)


@pytest.mark.core
async def test_a_failed_create_is_retried_although_a_bookmark_is_lost(fake: FakeObjects) -> None:
    fake.bookmarks_after = 2
    async with running(fake, leader_elect=False, controllers=("replicaset",)):
        await eventually(lambda: ("Watch", "pods", "") in fake.calls)
        fake.fail("Create", errors.Unavailable("connection refused"))
        fake.put(ReplicaSet, web(1))
        await eventually(lambda: len(fake.list(Pod, "default")) == 1)
    assert fake.bookmarks_after == 0


@pytest.mark.sampled
@pytest.mark.parametrize("version", ["1.36", "1.37"])
async def test_only_1_37_asks_for_its_new_resources(fake: FakeObjects, version: str) -> None:
    new = {"clustertrustbundles", "podcertificaterequests"}
    new |= {"devicetaintrules", "storageversionmigrations"}
    async with running(fake, emulated_version=version, leader_elect=False):
        fake.put(Deployment, web())
        await eventually(lambda: len(fake.list(Pod, "default")), 3)
    asked = {plural for _, plural, _ in fake.calls}
    assert asked.isdisjoint(new) is (version == "1.36")
