"""Stock kubectl against a real API server, with no controller, scheduler or node behind it."""

import json
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest
import yaml

from tests.support.apiserver_process import (
    BOB,
    ApiServerProcess,
    running_apiserver,
)

pytestmark = pytest.mark.usefixtures("kubectl")


ETCD = pytest.param("etcd", marks=[pytest.mark.needs("etcd"), pytest.mark.long])


@pytest.fixture(scope="module", params=[ETCD, "pybernetes"])
def api(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ApiServerProcess]:
    with running_apiserver(tmp_path_factory.mktemp("api"), request.param) as server:
        yield server


def deployment(name: str, image: str = "nginx:1", replicas: int = 2) -> dict[str, Any]:
    labels = {"app": name}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": labels},
            "template": {
                "metadata": {"labels": labels},
                "spec": {"containers": [{"name": "web", "image": image}]},
            },
        },
    }


def test_new_cluster_has_system_namespaces_and_kubernetes_service(api: ApiServerProcess) -> None:
    names = api.kubectl("get", "namespaces", "-o", "name").split()
    assert {"namespace/default", "namespace/kube-system", "namespace/kube-node-lease"} <= set(names)
    assert "10.96.0.1" in api.kubectl("get", "service", "kubernetes")
    assert f"127.0.0.1:{api.port}" in api.kubectl("get", "endpoints", "kubernetes")


@pytest.mark.quick
def test_apply_reports_created_configured_and_unchanged(api: ApiServerProcess) -> None:
    assert "created" in api.kubectl("apply", "-f", "-", stdin=deployment("web"))
    assert "configured" in api.kubectl("apply", "-f", "-", stdin=deployment("web", "nginx:2"))
    assert "unchanged" in api.kubectl("apply", "-f", "-", stdin=deployment("web", "nginx:2"))
    applied = json.loads(api.kubectl("get", "deploy", "web", "-o", "json"))
    assert applied["metadata"]["generation"] == 2
    assert applied["spec"]["template"]["spec"]["containers"][0]["image"] == "nginx:2"
    assert applied["spec"]["strategy"]["rollingUpdate"]["maxSurge"] == "25%"


@pytest.mark.core
def test_wide_output_has_the_same_columns_as_kubernetes(api: ApiServerProcess) -> None:
    api.kubectl("create", "deployment", "wide", "--image=nginx:1")
    header, *rows = api.kubectl("get", "deploy", "wide", "-o", "wide").splitlines()
    assert header.split() == [
        "NAME",
        "READY",
        "UP-TO-DATE",
        "AVAILABLE",
        "AGE",
        "CONTAINERS",
        "IMAGES",
        "SELECTOR",
    ]
    assert rows[0].split()[:2] == ["wide", "0/1"]
    assert (
        yaml.safe_load(api.kubectl("get", "deploy", "wide", "-o", "yaml"))["spec"]["replicas"] == 1
    )


def test_scale_patch_label_and_set_image_change_one_thing_each(api: ApiServerProcess) -> None:
    api.kubectl("create", "deployment", "many", "--image=nginx:1")
    api.kubectl("scale", "deploy", "many", "--replicas=4")
    api.kubectl("set", "image", "deploy/many", "nginx=nginx:3")
    api.kubectl("label", "deploy", "many", "tier=front")
    api.kubectl("patch", "deploy", "many", "--type=json", "-p", _json_patch("/spec/paused", True))
    api.kubectl("patch", "deploy", "many", "--type=merge", "-p", '{"spec":{"minReadySeconds":3}}')
    spec = json.loads(api.kubectl("get", "deploy", "many", "-o", "json"))["spec"]
    assert (spec["replicas"], spec["paused"], spec["minReadySeconds"]) == (4, True, 3)
    assert spec["template"]["spec"]["containers"][0]["image"] == "nginx:3"
    assert "many" in api.kubectl("get", "deploy", "-l", "tier=front", "-o", "name")


def _json_patch(path: str, value: Any) -> str:
    return json.dumps([{"op": "add", "path": path, "value": value}])


def test_api_resources_explain_and_version(api: ApiServerProcess) -> None:
    output = api.kubectl("api-resources", "--no-headers")
    assert "deployments" in output
    assert "endpointslices" in output
    explained = api.kubectl("explain", "deployment.spec.strategy")
    assert "RollingUpdateDeployment" in explained
    assert "v1.36.0" in api.kubectl("version", "-o", "json")


def test_unknown_fields_are_rejected_or_dropped_with_a_warning(api: ApiServerProcess) -> None:
    pod = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "odd"},
        "spec": {"containers": [{"name": "a", "image": "x"}], "colour": "red"},
    }
    strict = api.kubectl("create", "-f", "-", stdin=pod, fails=True)
    assert 'strict decoding error: unknown field "spec.colour"' in strict
    api.kubectl("create", "-f", "-", "--validate=warn", stdin=pod)
    assert "colour" not in api.kubectl("get", "pod", "odd", "-o", "json")


def test_error_messages_match_kubernetes(api: ApiServerProcess) -> None:
    assert 'pods "none" not found' in api.kubectl("get", "pod", "none", fails=True)
    api.kubectl("create", "configmap", "twice")
    again = api.kubectl("create", "configmap", "twice", fails=True)
    assert 'configmaps "twice" already exists' in again
    no_namespace = api.kubectl("-n", "nowhere", "create", "configmap", "x", fails=True)
    assert 'namespaces "nowhere" not found' in no_namespace
    broken = deployment("broken")
    broken["spec"]["template"]["metadata"]["labels"] = {"app": "other"}
    text = api.kubectl("create", "-f", "-", stdin=broken, fails=True)
    assert 'The Deployment "broken" is invalid' in text
    assert "`selector` does not match template `labels`" in text
    stale = {"apiVersion": "v1", "kind": "ConfigMap"}
    stale |= {"metadata": {"name": "twice", "resourceVersion": "1"}}
    conflict = api.kubectl("replace", "-f", "-", stdin=stale, fails=True)
    assert "the object has been modified; please apply your changes" in conflict


def test_terminating_namespace_rejects_new_objects(api: ApiServerProcess) -> None:
    api.kubectl("create", "namespace", "leaving")
    api.kubectl("delete", "namespace", "leaving", "--wait=false")
    assert "Terminating" in api.kubectl("get", "namespace", "leaving")
    stderr = api.kubectl("-n", "leaving", "create", "configmap", "x", fails=True)
    assert "because it is being terminated" in stderr
    protected = api.kubectl("delete", "namespace", "kube-system", fails=True)
    assert "this namespace may not be deleted" in protected


def test_a_watch_shows_changes_as_rows(api: ApiServerProcess) -> None:
    api.kubectl("create", "configmap", "seen-1")
    api.kubectl("label", "configmap", "seen-1", "watched=yes")
    process = subprocess.Popen(
        ["kubectl", "get", "configmaps", "-w", "-l", "watched"],
        env=api.environment(),
        stdout=subprocess.PIPE,
        text=True,
    )
    try:
        assert process.stdout is not None
        assert [process.stdout.readline().split()[0] for _ in range(2)] == ["NAME", "seen-1"]
        api.kubectl("create", "configmap", "seen-2")
        api.kubectl("label", "configmap", "seen-2", "watched=yes")
        assert process.stdout.readline().split()[:2] == ["seen-2", "0"]
    finally:
        process.kill()
        process.communicate()


def test_auth_whoami_can_i_and_forbidden_errors(api: ApiServerProcess) -> None:
    assert "bob" in api.kubectl("auth", "whoami", user=BOB)
    assert api.kubectl("auth", "can-i", "create", "pods").strip() == "yes"
    denied = api.kubectl("get", "pods", user=BOB, fails=True)
    assert 'User "bob" cannot list resource "pods" in API group "" in the namespace' in denied


def test_finalizer_delays_deletion_until_removed(api: ApiServerProcess) -> None:
    config_map = {"apiVersion": "v1", "kind": "ConfigMap"}
    config_map |= {"metadata": {"name": "held", "finalizers": ["example.com/hold"]}}
    api.kubectl("create", "-f", "-", stdin=config_map)
    api.kubectl("delete", "configmap", "held", "--wait=false")
    assert "deletionTimestamp" in api.kubectl("get", "configmap", "held", "-o", "json")
    api.kubectl("patch", "configmap", "held", "--type=merge", "-p", _REMOVE_FINALIZERS)
    assert "not found" in api.kubectl("get", "configmap", "held", fails=True)


_REMOVE_FINALIZERS = '{"metadata":{"finalizers":null}}'


def test_service_keeps_its_cluster_ip_when_its_type_changes(api: ApiServerProcess) -> None:
    api.kubectl("create", "service", "clusterip", "shifting", "--tcp=80:8080")
    before = json.loads(api.kubectl("get", "svc", "shifting", "-o", "json"))["spec"]
    api.kubectl("patch", "svc", "shifting", "-p", '{"spec":{"type":"NodePort"}}')
    during = json.loads(api.kubectl("get", "svc", "shifting", "-o", "json"))["spec"]
    assert during["clusterIP"] == before["clusterIP"]
    assert 30000 <= during["ports"][0]["nodePort"] <= 32767
    api.kubectl("patch", "svc", "shifting", "-p", '{"spec":{"type":"ClusterIP"}}')
    after = json.loads(api.kubectl("get", "svc", "shifting", "-o", "json"))["spec"]
    assert "nodePort" not in after["ports"][0]
    stderr = api.kubectl(
        "create", "-f", "-", stdin=_service_with_ip(before["clusterIP"]), fails=True
    )
    assert "provided IP is already allocated" in stderr
    api.kubectl("delete", "svc", "shifting")
    api.kubectl("create", "-f", "-", stdin=_service_with_ip(before["clusterIP"]))


def _service_with_ip(address: str) -> dict[str, Any]:
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "asking"},
        "spec": {"clusterIP": address, "ports": [{"port": 80}]},
    }
