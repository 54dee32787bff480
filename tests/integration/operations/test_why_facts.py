"""`pybernetes why` names failing webhooks, and objects that are in another namespace."""

import base64
from collections.abc import Iterator
from typing import Any

import pytest

from pybernetes.machinery import errors
from pybernetes.pytest import Cluster, Clusters, Pyb
from tests.support.custom_resources import definition, resource, version
from tests.support.waiting import until
from tests.support.webhook_server import WebhookServer

from .test_why import command, report


@pytest.fixture(scope="module")
def pyb_cluster(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(runtime="fake") as cluster:
        yield cluster


@pytest.fixture
def server(tmp_path) -> Iterator[WebhookServer]:
    with WebhookServer(tmp_path, lambda path, review: (500, "out of order")) as server:
        yield server


def accept(path: str, review: dict[str, Any]) -> object:
    request = review["request"]
    wanted = {"apiVersion": request.get("desiredAPIVersion")}
    response = {"uid": request["uid"], "allowed": True, "result": {"status": "Success"}}
    response["convertedObjects"] = [each | wanted for each in request.get("objects", ())]
    return review | {"response": response}


def client_config(server: WebhookServer) -> dict[str, str]:
    return {"url": server.url, "caBundle": base64.b64encode(server.files.ca.read_bytes()).decode()}


def named(kind: str, name: str, **fields: Any) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}


def findings(pyb: Pyb, *arguments: str) -> list[dict]:
    return report(f"--kubeconfig={pyb.cluster.kubeconfig}", *arguments)["findings"]


def test_an_admission_webhook_is_named_until_it_works_or_is_deleted(pyb, server):
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"]}
    webhook = {
        "name": "guard.example.com",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "clientConfig": client_config(server),
        "rules": [rule | {"resources": ["secrets", "events"]}],
    }
    configuration = named("ValidatingWebhookConfiguration", "guard", webhooks=[webhook])
    pyb.apply(configuration | {"apiVersion": "admissionregistration.k8s.io/v1"})

    def fail(name: str) -> dict:
        with pytest.raises(errors.Internal):
            pyb.apply(named("Secret", name))
        (finding,) = until(lambda: findings(pyb))
        return finding

    finding = fail("first")
    assert finding["summary"] == 'Calls to admission webhook "guard.example.com" fail.'
    assert "out of order" in finding["evidence"][0]
    assert findings(pyb, "-n", pyb.namespace) == [finding]
    assert findings(pyb, "validatingwebhookconfiguration/guard") == [finding]
    assert findings(pyb, "-n", "kube-public") == []

    broken = server.answer
    server.answer = accept
    pyb.apply(named("Secret", "first"))
    until(lambda: not findings(pyb))

    server.answer = broken
    fail("second")
    pyb.delete("validatingwebhookconfigurations", "guard")
    assert findings(pyb) == []


def test_a_conversion_webhook_is_named_until_it_works(pyb, server):
    crd = definition("gears", version(), version("v2"))
    webhook = {"conversionReviewVersions": ["v1"], "clientConfig": client_config(server)}
    crd["spec"]["conversion"] = {"strategy": "Webhook", "webhook": webhook}
    pyb.apply(crd)
    pyb.wait("customresourcedefinitions", name := crd["metadata"]["name"], "Established")
    with pytest.raises(errors.ApiError, match="conversion webhook"):
        pyb.apply(resource("Gear", "one", "v2"))
    (finding,) = until(lambda: findings(pyb))
    assert (finding["reason"], finding["chain"][0]["name"]) == ("ConversionFailed", name)
    assert "out of order" in finding["evidence"][0]

    server.answer = accept
    pyb.apply(resource("Gear", "one", "v2"))
    until(lambda: not findings(pyb))
    pyb.delete("customresourcedefinitions", name)
    pyb.wait("customresourcedefinitions", name, "delete")


def test_an_object_in_another_namespace_is_pointed_out(pyb_cluster, pyb):
    container = {"name": "main", "image": "web", "envFrom": [{"secretRef": {"name": "login"}}]}
    pyb.apply(named("Pod", "web", spec={"containers": [container]}))
    with pyb_cluster.namespace() as other:
        other.apply(named("Secret", "login"))

        def evidence() -> list[str]:
            return [
                x
                for each in findings(pyb, "pod/web", "-n", pyb.namespace)
                for x in each["evidence"]
            ]

        fact = f"exists in namespace {other.namespace}, but is needed in {pyb.namespace}."
        until(lambda: f'Secret "login" {fact}' in evidence())
    for name in ("web", "pod/web"):
        code, output = command(f"--kubeconfig={pyb_cluster.kubeconfig}", name, "-n", "default")
        assert code == 1
        assert f"it exists in namespace {pyb.namespace}: add `-n {pyb.namespace}`" in output
