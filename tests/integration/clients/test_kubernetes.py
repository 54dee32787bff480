"""The official Python client against a live API server."""

import threading
from collections.abc import Iterator
from pathlib import Path
from queue import Queue
from typing import Any

import pytest
import yaml
from kubernetes import client, config, dynamic, informer, utils, watch
from kubernetes.client.rest import ApiException
from kubernetes.leaderelection import electionconfig, leaderelection
from kubernetes.leaderelection.resourcelock.leaselock import LeaseLock

from tests.support.apiserver_process import ApiServerProcess
from tests.support.paths import MANIFESTS

EVENT_TIMEOUT_S = 10


@pytest.fixture(scope="module")
def api(kube: ApiServerProcess) -> Iterator[client.ApiClient]:
    kubeconfig = kube.environment()["KUBECONFIG"]
    with config.new_client_from_config(config_file=kubeconfig) as api_client:
        yield api_client
        api_client.rest_client.pool_manager.clear()


@pytest.fixture
def namespace(api: client.ApiClient) -> str:
    created = client.CoreV1Api(api).create_namespace(
        client.V1Namespace(metadata=client.V1ObjectMeta(generate_name="python-"))
    )
    return str(created.metadata.name)


def config_map(name: str, **data: str) -> client.V1ConfigMap:
    return client.V1ConfigMap(metadata=client.V1ObjectMeta(name=name), data=data)


def deployment(name: str) -> client.V1Deployment:
    labels = {"app": name}
    pod = client.V1PodSpec(containers=[client.V1Container(name="main", image="nginx:1")])
    template = client.V1PodTemplateSpec(metadata=client.V1ObjectMeta(labels=labels), spec=pod)
    spec = client.V1DeploymentSpec(
        selector=client.V1LabelSelector(match_labels=labels), template=template
    )
    return client.V1Deployment(metadata=client.V1ObjectMeta(name=name), spec=spec)


def test_client_reads_version_and_discovery(api: client.ApiClient) -> None:
    assert client.VersionApi(api).get_code().git_version == "v1.36.0"
    groups = {group.name for group in client.ApisApi(api).get_api_versions().groups}
    assert {"apps", "batch", "rbac.authorization.k8s.io"} <= groups
    names = {each.name for each in client.CoreV1Api(api).get_api_resources().resources}
    assert {"pods", "pods/status", "pods/log", "services", "nodes"} <= names


@pytest.mark.quick
def test_objects_are_created_read_replaced_and_deleted(
    api: client.ApiClient, namespace: str
) -> None:
    apps = client.AppsV1Api(api)
    created = apps.create_namespaced_deployment(namespace, deployment("web"))
    assert (created.spec.replicas, created.spec.strategy.type) == (1, "RollingUpdate")
    created.spec.replicas = 3
    replaced = apps.replace_namespaced_deployment("web", namespace, created)
    assert replaced.metadata.generation == 2
    with pytest.raises(ApiException) as stale:
        apps.replace_namespaced_deployment("web", namespace, created)
    assert stale.value.status == 409
    scale = apps.read_namespaced_deployment_scale("web", namespace)
    scale.spec.replicas = 5
    apps.replace_namespaced_deployment_scale("web", namespace, scale)
    status = apps.patch_namespaced_deployment_status(
        "web", namespace, {"status": {"replicas": 5, "readyReplicas": 4}}
    )
    assert (status.spec.replicas, status.status.ready_replicas) == (5, 4)
    deployments = apps.list_namespaced_deployment(namespace, field_selector="metadata.name=web")
    assert [item.metadata.name for item in deployments.items] == ["web"]
    assert apps.delete_namespaced_deployment("web", namespace)["status"] == "Success"
    with pytest.raises(ApiException) as missing:
        apps.read_namespaced_deployment("web", namespace)
    assert (missing.value.status, missing.value.reason) == (404, "Not Found")


def test_create_from_yaml_creates_every_kind(kube: ApiServerProcess, api: client.ApiClient) -> None:
    namespace = "every"  # the Event manifests refer to this namespace
    kube.add_namespace(namespace)
    group_versions = {
        (group["name"], version["version"])
        for group in kube.request("GET", "/apis")[1]["groups"]
        for version in group["versions"]
    }
    trees = []
    for path in sorted(MANIFESTS.glob("every_*_kind.yaml")):
        for tree in yaml.safe_load_all(path.read_text()):
            group, _, version = tree["apiVersion"].rpartition("/")
            is_known = group != "autoscaling.k8s.io"  # a custom resource for this library
            if is_known and (not group or (group, version) in group_versions):
                trees.append(tree)
    created = utils.create_from_yaml(api, yaml_objects=trees, namespace=namespace)
    kinds = [(item.api_version, item.kind) for [item] in created]
    assert kinds == [(tree["apiVersion"], tree["kind"]) for tree in trees]
    with pytest.raises(utils.FailToCreateError, match="already exists"):
        utils.create_from_yaml(api, yaml_objects=trees[:1], namespace=namespace)


def test_patch_type_is_selected_by_content_type(api: client.ApiClient, namespace: str) -> None:
    core = client.CoreV1Api(api)
    core.create_namespaced_config_map(namespace, config_map("one", a="1"))
    add: list[dict[str, Any]] = [{"op": "add", "path": "/data/b", "value": "2"}]
    assert core.patch_namespaced_config_map("one", namespace, add).data == {"a": "1", "b": "2"}
    for content_type, expected in (
        ("application/strategic-merge-patch+json", {"b": "2"}),
        ("application/merge-patch+json", {"b": "2"}),
    ):
        changed = core.patch_namespaced_config_map(
            "one", namespace, {"data": {"a": None}}, _content_type=content_type
        )
        assert changed.data == expected


def test_paginated_list_is_a_consistent_snapshot(api: client.ApiClient, namespace: str) -> None:
    core = client.CoreV1Api(api)
    for number in range(5):
        core.create_namespaced_config_map(namespace, config_map(f"map-{number}"))
    first = core.list_namespaced_config_map(namespace, limit=2)
    core.create_namespaced_config_map(namespace, config_map("map-9"))
    assert first.metadata.remaining_item_count == 3
    names = [item.metadata.name for item in first.items]
    token = first.metadata._continue
    while token:
        page = core.list_namespaced_config_map(namespace, limit=2, _continue=token)
        assert page.metadata.resource_version == first.metadata.resource_version
        names = names + [item.metadata.name for item in page.items]
        token = page.metadata._continue
    assert names == [f"map-{number}" for number in range(5)]


def test_watch_resumes_from_the_last_resource_version(
    api: client.ApiClient, namespace: str
) -> None:
    core = client.CoreV1Api(api)
    since = core.list_namespaced_config_map(namespace).metadata.resource_version
    core.create_namespaced_config_map(namespace, config_map("one", a="1"))
    core.patch_namespaced_config_map("one", namespace, {"data": {"a": "2"}})
    core.delete_namespaced_config_map("one", namespace)
    received = []
    watcher = watch.Watch()
    arguments = {"namespace": namespace, "timeout_seconds": EVENT_TIMEOUT_S}
    for event in watcher.stream(
        core.list_namespaced_config_map, resource_version=since, **arguments
    ):
        received.append((event["type"], event["object"].data["a"]))
        break
    resumed = watch.Watch()
    version = event["object"].metadata.resource_version
    for event in resumed.stream(
        core.list_namespaced_config_map, resource_version=version, **arguments
    ):
        received.append((event["type"], event["object"].data["a"]))
        if event["type"] == "DELETED":
            break
    assert received == [("ADDED", "1"), ("MODIFIED", "2"), ("DELETED", "2")]
    with pytest.raises(ApiException) as invalid:
        list(
            watch.Watch().stream(
                core.list_namespaced_config_map, resource_version="0x", **arguments
            )
        )
    assert invalid.value.status == 400


def test_dynamic_client_discovers_and_manages_resources(
    api: client.ApiClient, namespace: str, tmp_path: Path
) -> None:
    dynamic_client = dynamic.DynamicClient(api, cache_file=str(tmp_path / "discovery.json"))
    maps = dynamic_client.resources.get(api_version="v1", kind="ConfigMap")
    body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "one"}}
    created = maps.create(body={**body, "data": {"a": "1"}}, namespace=namespace)
    assert created.data.a == "1"
    maps.patch(
        body={"data": {"a": "2"}},
        name="one",
        namespace=namespace,
        content_type="application/merge-patch+json",
    )
    events = maps.watch(
        namespace=namespace,
        resource_version=created.metadata.resourceVersion,
        timeout=EVENT_TIMEOUT_S,
    )
    assert next(events)["object"].data.a == "2"
    events.close()
    deployments = dynamic_client.resources.get(api_version="apps/v1", kind="Deployment")
    assert "scale" in deployments.subresources
    assert [item.metadata.name for item in maps.get(namespace=namespace).items] == ["one"]
    maps.delete(name="one", namespace=namespace)
    with pytest.raises(dynamic.exceptions.NotFoundError):
        maps.get(name="one", namespace=namespace)


def test_informer_maintains_its_cache(api: client.ApiClient, namespace: str) -> None:
    core = client.CoreV1Api(api)
    core.create_namespaced_config_map(namespace, config_map("before"))
    events: Queue[str] = Queue()
    maps = informer.SharedInformer(core.list_namespaced_config_map, namespace=namespace)
    for kind in ("ADDED", "MODIFIED", "DELETED"):
        maps.add_event_handler(
            kind,
            lambda dynamic_client, kind=kind: events.put(f"{kind} {dynamic_client.metadata.name}"),
        )
    maps.start()
    try:
        assert events.get(timeout=EVENT_TIMEOUT_S) == "ADDED before"
        core.create_namespaced_config_map(namespace, config_map("after"))
        assert events.get(timeout=EVENT_TIMEOUT_S) == "ADDED after"
        assert sorted(maps.cache.list_keys()) == [f"{namespace}/after", f"{namespace}/before"]
        core.delete_namespaced_config_map("before", namespace)
        assert events.get(timeout=EVENT_TIMEOUT_S) == "DELETED before"
        assert maps.cache.list_keys() == [f"{namespace}/after"]
    finally:
        stopper = threading.Thread(target=maps.stop)
        stopper.start()
        # The library checks its stop flag only when an event arrives.
        core.create_namespaced_config_map(namespace, config_map("last"))
        stopper.join(EVENT_TIMEOUT_S)


def test_leader_election_has_one_leader_at_a_time(
    kube: ApiServerProcess, api: client.ApiClient, namespace: str
) -> None:
    lock = LeaseLock("leader", namespace, "me")
    lock.api_instance = client.CoordinationV1Api(api)
    is_leading = threading.Event()

    def lead() -> None:
        is_leading.set()
        raise RuntimeError("enough")

    settings = electionconfig.Config(
        lock,
        lease_duration=4,
        renew_deadline=3,
        retry_period=1,
        onstarted_leading=lead,
        onstopped_leading=lambda: None,
    )
    leaderelection.LeaderElection(settings).run()
    assert is_leading.is_set()
    lease = client.CoordinationV1Api(api).read_namespaced_lease("leader", namespace)
    assert lease.spec.holder_identity == "me"
    other = LeaseLock("leader", namespace, "other")
    other.api_instance = lock.api_instance
    settings.lock = other
    assert leaderelection.LeaderElection(settings).try_acquire_or_renew() is False
