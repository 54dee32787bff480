"""A strict API server, like kube-apiserver, decodes the request that a webhook sends back."""

import base64

import pytest

from tests.support.apiserver_process import ApiServerProcess
from tests.support.waiting import until
from tests.support.webhook_server import WebhookServer

HOOKS = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
SECRETS = "/api/v1/namespaces/default/secrets"


def allow_with_echo(_path, review):
    request = review["request"]
    if request["name"] == "malformed":
        request["dryRun"] = "False"
    return review | {"response": {"uid": request["uid"], "allowed": True}}


@pytest.mark.parametrize(("strict", "status"), [("false", 201), ("true", 500)])
def test_a_malformed_echo_fails_only_on_a_strict_server(tmp_path, strict, status):
    server = ApiServerProcess(tmp_path, "pybernetes", flags=(f"--strict={strict}",))
    (tmp_path / "webhook").mkdir()

    def create(name):
        return server.request("POST", f"{SECRETS}?dryRun=All", {"metadata": {"name": name}})[0]

    with server.running(), WebhookServer(tmp_path / "webhook", allow_with_echo) as webhook:
        bundle = base64.b64encode(webhook.files.ca.read_bytes()).decode()
        rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["secrets"]}
        hook = {
            "name": "echo.example.com",
            "clientConfig": {"url": webhook.url, "caBundle": bundle},
            "rules": [rule | {"operations": ["CREATE"]}],
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        }
        configuration = {"metadata": {"name": "echo"}, "webhooks": [hook]}
        assert server.request("POST", HOOKS, configuration)[0] == 201
        until(lambda: create("sound") == 201 and webhook.requests)
        assert create("malformed") == status
