"""Requests over REST and gRPC update the API server's metrics."""

import asyncio
import base64
import time
from collections.abc import AsyncIterator
from contextlib import aclosing
from pathlib import Path
from typing import Any

import pytest

from pybernetes.api.core_v1 import ConfigMap, LimitRange, PodTemplate, Secret
from pybernetes.client import ObjectsClient
from pybernetes.component.rpc.channel import dial
from pybernetes.machinery.errors import Forbidden, NotFound
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.rpc.objects.v1_pb2_grpc import ObjectsStub
from tests.support.apiserver_process import ADMIN, ApiServerProcess
from tests.support.scrapes import Scrape
from tests.support.webhook_server import WebhookServer

REQUESTS = "apiserver_request_total"
SECONDS = "apiserver_request_duration_seconds"
SLI = "apiserver_request_sli_duration_seconds"
WEBHOOK_S = 0.1


def scrape(kube: ApiServerProcess) -> Scrape:
    return Scrape(kube.request("GET", "/metrics")[1])


@pytest.fixture
async def client(kube: ApiServerProcess) -> AsyncIterator[ObjectsClient]:
    kube.add_namespace("default")
    async with dial(f"127.0.0.1:{kube.port}", kube.certificates[ADMIN]) as channel:
        yield ObjectsClient(channel, field_manager="test")


async def test_grpc_and_rest_requests_share_metric_series(
    kube: ApiServerProcess, client: ObjectsClient
) -> None:
    path = "/api/v1/namespaces/default/limitranges"
    kube.request("POST", path, {"metadata": {"name": "rest"}})
    kube.request("POST", f"{path}?dryRun=All", {"metadata": {"name": "dry"}})
    kube.request("GET", f"{path}/absent")
    kube.request("GET", path)
    await client.create(LimitRange, {"metadata": {"name": "grpc"}}, "default")
    async with dial(f"127.0.0.1:{kube.port}", kube.certificates[ADMIN]) as channel:
        ref = pb.ResourceRef(version="v1", resource="limitranges", namespace="default")
        dry = b'{"metadata": {"name": "dry"}}'
        options = pb.WriteOptions(dry_run=True)
        await ObjectsStub(channel).Create(pb.CreateRequest(ref=ref, object=dry, options=options))
    with pytest.raises(NotFound):
        await client.get(LimitRange, "absent", "default")
    await client.list(LimitRange, "default")
    await client.apply(LimitRange, {"metadata": {"name": "applied"}}, "default")
    metrics = scrape(kube)
    resource_labels = {"group": "", "version": "v1", "resource": "limitranges"}
    for labels in (
        {"verb": "POST", "scope": "resource", "code": "201", "dry_run": ""},
        {"verb": "POST", "scope": "resource", "code": "201", "dry_run": "All"},
        {"verb": "GET", "scope": "resource", "code": "404"},
        {"verb": "LIST", "scope": "namespace", "code": "200"},
    ):
        assert metrics.sum(REQUESTS, **resource_labels, **labels) == 2, labels
    assert metrics.sum(REQUESTS, **resource_labels, verb="APPLY", code="201") == 1
    assert (
        metrics.sum(f"{SLI}_count", **resource_labels)
        == metrics.sum(REQUESTS, **resource_labels)
        == 9
    )
    assert metrics.sum(f"{SLI}_sum", **resource_labels) == pytest.approx(
        metrics.sum(f"{SECONDS}_sum", **resource_labels)
    )
    # the SLO thresholds of kubernetes-mixin
    assert {"1.0", "5.0", "30.0"} <= metrics.values(f"{SLI}_bucket", "le")
    assert metrics.sum("apiserver_current_inflight_requests") == 1  # the scrape itself


async def test_a_forbidden_grpc_call_counts_as_403(kube: ApiServerProcess) -> None:
    node = kube.certificates["system:node:node-1"]
    async with dial(f"127.0.0.1:{kube.port}", node) as channel:
        with pytest.raises(Forbidden):
            await ObjectsClient(channel, field_manager="test").list(Secret)
    labels = {"resource": "secrets", "verb": "LIST", "scope": "cluster", "code": "403"}
    assert scrape(kube).sum(REQUESTS, **labels) == 1


async def test_a_grpc_watch_is_long_running_and_not_in_flight(
    kube: ApiServerProcess, client: ObjectsClient
) -> None:
    since = (await client.list(ConfigMap, "default")).resource_version
    await client.create(ConfigMap, {"metadata": {"name": "seen"}}, "default")
    labels = {"verb": "WATCH", "resource": "configmaps", "scope": "namespace"}
    async with aclosing(client.watch(ConfigMap, "default", resource_version=since)) as events:
        await anext(events)
        metrics = scrape(kube)
    assert metrics.sum("apiserver_longrunning_requests", **labels) == 1
    assert metrics.sum("apiserver_current_inflight_requests") == 1
    async with asyncio.timeout(30):  # the server notices the cancellation slightly later
        while not (metrics := await asyncio.to_thread(scrape, kube)).sum(REQUESTS, **labels):
            pass
    assert metrics.sum("apiserver_longrunning_requests", **labels) == 0


def allow_slowly(_: str, review: dict[str, Any]) -> object:
    time.sleep(WEBHOOK_S)
    return {**review, "response": {"uid": review["request"]["uid"], "allowed": True}}


async def test_the_sli_excludes_the_time_of_admission_webhooks(
    kube: ApiServerProcess, client: ObjectsClient, tmp_path: Path
) -> None:
    template = {"spec": {"containers": [{"name": "main", "image": "none"}]}}
    tree = {"metadata": {"generateName": "t-"}, "template": template}
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["podtemplates"]}
    with WebhookServer(tmp_path, allow_slowly) as server:
        bundle = base64.b64encode(server.files.ca.read_bytes()).decode()
        hook = {
            **{"name": "slow.example.com", "sideEffects": "None", "timeoutSeconds": 30},
            "admissionReviewVersions": ["v1"],
            "clientConfig": {"url": server.url, "caBundle": bundle},
            "rules": [{**rule, "operations": ["CREATE"]}],
        }
        for kind in ("mutating", "validating"):
            path = f"/apis/admissionregistration.k8s.io/v1/{kind}webhookconfigurations"
            body = {"metadata": {"name": "slow"}, "webhooks": [hook]}
            assert kube.request("POST", path, body)[0] == 201
        assert kube.request("POST", "/api/v1/namespaces/default/podtemplates", tree)[0] == 201
        await client.create(PodTemplate, tree, "default")
        assert len(server.requests) == 4
    metrics = scrape(kube)
    labels = {"resource": "podtemplates", "verb": "POST"}
    assert metrics.sum(f"{SLI}_count", **labels) == 2
    sli_s = metrics.sum(f"{SLI}_sum", **labels)
    assert 0 < sli_s <= metrics.sum(f"{SECONDS}_sum", **labels) - 4 * WEBHOOK_S


def test_requests_record_the_client_certificate_expiration_metric(kube: ApiServerProcess) -> None:
    name = "apiserver_client_certificate_expiration_seconds"
    before = scrape(kube)
    kube.request("GET", "/version", user=None)
    kube.request("GET", "/version")
    after = scrape(kube)
    # including the scrape's own request
    assert after.sum(f"{name}_count") - before.sum(f"{name}_count") == 2
    assert after.sum(f"{name}_bucket", le="604800.0") == 0  # none expires within a week


def test_crd_creation_updates_workqueue_metrics(kube: ApiServerProcess) -> None:
    version = {"name": "v1", "served": True, "storage": True}
    version |= {"schema": {"openAPIV3Schema": {"type": "object"}}}
    names = {"kind": "Note", "plural": "notes"}
    spec = {"group": "example.com", "scope": "Cluster", "names": names, "versions": [version]}
    assert scrape(kube).sum("workqueue_adds_total", name="crd_controller") == 0
    body = {"metadata": {"name": "notes.example.com"}, "spec": spec}
    kube.request("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", body)
    kube.kubectl("wait", "--for=condition=Established", "crd/notes.example.com")
    assert scrape(kube).sum("workqueue_queue_duration_seconds_count", name="crd_controller") >= 1


@pytest.mark.parametrize("fault", ["mismatch", "panic"])
def test_the_declarative_validation_counters_exist_and_are_zero(
    kube: ApiServerProcess, fault: str
) -> None:
    name = f"apiserver_validation_declarative_validation_{fault}_total"
    lines = kube.request("GET", "/metrics")[1].splitlines()
    assert f"# TYPE {name} counter" in lines
    assert [float(line.split()[1]) for line in lines if line.startswith(name)] == [0]
