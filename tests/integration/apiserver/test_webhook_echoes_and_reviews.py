"""The request that a webhook sends back is type-checked, and reviews pass through webhooks."""

import base64

import pytest

from tests.support.apiserver_process import ApiServerProcess
from tests.support.waiting import until
from tests.support.webhook_server import WebhookServer

HOOKS = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
SECRETS = "/api/v1/namespaces/default/secrets"


def register(server, webhook, *resources):
    bundle = base64.b64encode(webhook.files.ca.read_bytes()).decode()
    rule = {"apiGroups": ["*"], "apiVersions": ["v1"], "resources": resources}
    hook = {
        "name": "check.example.com",
        "clientConfig": {"url": webhook.url, "caBundle": bundle},
        "rules": [rule | {"operations": ["CREATE"]}],
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
    }
    configuration = {"metadata": {"name": "check"}, "webhooks": [hook]}
    assert server.request("POST", HOOKS, configuration)[0] == 201


def allow_with_echo(_path, review):
    request = review["request"]
    if request["name"] == "malformed":
        request["dryRun"] = "False"
    return review | {"response": {"uid": request["uid"], "allowed": True}}


def test_a_malformed_echo_fails_the_request(tmp_path):
    server = ApiServerProcess(tmp_path, "pybernetes")
    (tmp_path / "webhook").mkdir()

    def create(name):
        return server.request("POST", f"{SECRETS}?dryRun=All", {"metadata": {"name": name}})[0]

    with server.running(), WebhookServer(tmp_path / "webhook", allow_with_echo) as webhook:
        register(server, webhook, "secrets")
        until(lambda: create("sound") == 201 and webhook.requests)
        assert create("malformed") == 500


@pytest.mark.parametrize(("flags", "status"), [((), 500), (("--emulated-version=1.37",), 201)])
def test_a_broken_webhook_blocks_reviews_before_1_37(tmp_path, flags, status):
    server = ApiServerProcess(tmp_path, "pybernetes", flags=flags)
    (tmp_path / "webhook").mkdir()
    attributes = {"resourceAttributes": {"verb": "get", "namespace": "default"}}
    reviews = {
        "authentication.k8s.io/v1/tokenreviews": {"spec": {"token": "a"}},
        "authentication.k8s.io/v1/selfsubjectreviews": {},
        "authorization.k8s.io/v1/selfsubjectaccessreviews": {"spec": attributes},
        "authorization.k8s.io/v1/namespaces/default/localsubjectaccessreviews": {
            "spec": attributes | {"user": "jo"}
        },
    }

    def statuses():
        return {server.request("POST", f"/apis/{path}", body)[0] for path, body in reviews.items()}

    with server.running(), WebhookServer(tmp_path / "webhook", lambda *_: (500, "down")) as webhook:
        register(server, webhook, "*")
        secret = {"metadata": {"name": "a"}}
        until(lambda: server.request("POST", f"{SECRETS}?dryRun=All", secret)[0], 500)
        assert statuses() == {status}
        webhook.answer = lambda _, review: (
            review | {"response": {"uid": review["request"]["uid"], "allowed": True}}
        )
        assert statuses() == {201}
