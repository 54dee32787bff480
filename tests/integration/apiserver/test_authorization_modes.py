"""Webhook authorization, configured by an AuthorizationConfiguration."""

from collections.abc import Iterator

import pytest
import yaml

from pybernetes.cluster.pki import issuer
from tests.support.apiserver_process import BOB, ApiServerProcess
from tests.support.identity_provider import IdentityProvider, identity_provider
from tests.support.waiting import until

PODS = "/api/v1/namespaces/default/pods"
REVIEWS = "/apis/authorization.k8s.io/v1"


@pytest.fixture(scope="module")
def webhook(tmp_path_factory: pytest.TempPathFactory) -> Iterator[IdentityProvider]:
    directory = tmp_path_factory.mktemp("webhook")
    files = issuer.issue(issuer.make_ca(directory), "webhook", [], ["127.0.0.1"], directory)
    with identity_provider(files) as idp:
        idp.directory = directory
        cluster = {"server": f"{idp.url}/review", "certificate-authority": str(files.ca)}
        config = {
            "kind": "Config",
            "current-context": "it",
            "contexts": [{"name": "it", "context": {"cluster": "it"}}],
            "clusters": [{"name": "it", "cluster": cluster}],
        }
        (directory / "config.yaml").write_text(yaml.safe_dump(config))
        yield idp


@pytest.fixture(scope="module")
def server(
    tmp_path_factory: pytest.TempPathFactory, webhook: IdentityProvider
) -> Iterator[ApiServerProcess]:
    directory = tmp_path_factory.mktemp("authorization")
    webhook_config = {
        "timeout": "3s",
        "authorizedTTL": "5m",
        "unauthorizedTTL": "30s",
        "cacheUnauthorizedRequests": False,
        "subjectAccessReviewVersion": "v1",
        "matchConditionSubjectAccessReviewVersion": "v1",
        "failurePolicy": "Deny",
        "connectionInfo": {
            "type": "KubeConfigFile",
            "kubeConfigFile": f"{webhook.directory}/config.yaml",
        },
        "matchConditions": [
            {"expression": "has(request.resourceAttributes)"},
            {"expression": "request.resourceAttributes.resource in ['pods', 'secrets']"},
        ],
    }
    config = {
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "AuthorizationConfiguration",
        "authorizers": [
            {"type": "Webhook", "name": "office", "webhook": webhook_config},
            {"type": "Node", "name": "node"},
            {"type": "RBAC", "name": "rbac"},
        ],
    }
    file = directory / "authorization.yaml"
    file.write_text(yaml.safe_dump(config))
    process = ApiServerProcess(directory, "pybernetes", flags=(f"--authorization-config={file}",))
    with process.running():
        yield process


def test_webhook_allows_denies_or_defers_to_rbac(
    server: ApiServerProcess, webhook: IdentityProvider
) -> None:
    webhook.review_statuses[BOB] = {"allowed": False, "reason": "ask later"}
    status, response = server.request("GET", PODS, user=BOB)
    assert status == 403
    assert response["message"].endswith('in the namespace "default": ask later')
    webhook.review_statuses[BOB] = {"allowed": False, "denied": True, "reason": "never"}
    review = {"spec": {"user": BOB, "resourceAttributes": {"verb": "list", "resource": "pods"}}}
    result = server.request("POST", f"{REVIEWS}/subjectaccessreviews", review)[1]["status"]
    assert result == {"allowed": False, "denied": True, "reason": "never"}
    webhook.review_statuses[BOB] = {"allowed": True}
    assert server.request("GET", f"{PODS}?labelSelector=app%3Dweb", user=BOB)[0] == 200
    assert webhook.reviews[-1]["spec"] == {
        "user": BOB,
        "groups": ["dev", "system:authenticated"],
        "uid": "",
        "extra": webhook.reviews[-1]["spec"]["extra"],
        "resourceAttributes": {
            "namespace": "default",
            "verb": "list",
            "group": "",
            "version": "v1",
            "resource": "pods",
            "subresource": "",
            "name": "",
            "labelSelector": {
                "requirements": [{"key": "app", "operator": "In", "values": ["web"]}]
            },
        },
    }
    review_count = len(webhook.reviews)
    assert server.request("GET", f"{PODS}?labelSelector=app%3Dweb", user=BOB)[0] == 200
    assert server.request("GET", "/api/v1/nodes", user=BOB)[0] == 403
    # the first is cached, the second fails the matchConditions
    assert len(webhook.reviews) == review_count


@pytest.mark.parametrize(
    ("reply", "error"),
    [
        ({"allowed": "yes"}, "invalid response"),
        ({"allowed": True, "denied": True}, "returned both allow and deny response"),
    ],
)
def test_a_failing_webhook_is_an_internal_error_and_not_a_missing_permission(
    server: ApiServerProcess, webhook: IdentityProvider, reply: dict[str, object], error: str
) -> None:
    webhook.review_statuses[BOB] = reply
    status, response = server.request("GET", "/api/v1/secrets", user=BOB)
    assert (status, error in response["message"]) == (500, True)
    review = {"spec": {"user": BOB, "resourceAttributes": {"verb": "get", "resource": "secrets"}}}
    result = server.request("POST", f"{REVIEWS}/subjectaccessreviews", review)[1]["status"]
    assert error in result.pop("evaluationError")
    assert result == {"allowed": False, "denied": True}


def test_a_policy_passes_its_selectors_to_the_webhook_and_sees_its_failure(
    server: ApiServerProcess, webhook: IdentityProvider
) -> None:
    webhook.review_statuses["system:serviceaccount:a:b"] = {"allowed": "yes"}
    pods = "authorizer.serviceAccount('a', 'b').group('').resource('pods')"
    check = f"{pods}.fieldSelector('spec.nodeName=n').labelSelector('app=web').check('list')"
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}
    policy = {
        "matchConstraints": {"resourceRules": [rule | {"operations": ["CREATE"]}]},
        "validations": [{"expression": f"!{check}.errored()"}],
    }
    binding = {"policyName": "asks", "validationActions": ["Deny"]}
    for plural, spec in (("policies", policy), ("policybindings", binding)):
        path = f"/apis/admissionregistration.k8s.io/v1/validatingadmission{plural}"
        assert server.request("POST", path, {"metadata": {"name": "asks"}, "spec": spec})[0] == 201
    path = "/api/v1/namespaces/default/configmaps?dryRun=All"
    until(lambda: server.request("POST", path, {"metadata": {"name": "a"}})[0], 422)
    asked = webhook.reviews[-1]["spec"]["resourceAttributes"]
    assert [asked[key]["requirements"] for key in ("fieldSelector", "labelSelector")] == [
        [{"key": "spec.nodeName", "operator": "In", "values": ["n"]}],
        [{"key": "app", "operator": "In", "values": ["web"]}],
    ]


def test_authorization_config_is_reloaded(server: ApiServerProcess) -> None:
    file = server.directory / "authorization.yaml"
    config = yaml.safe_load(file.read_text())
    path = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
    review = {"spec": {"user": "eve", "nonResourceAttributes": {"verb": "get", "path": "/x"}}}
    assert not server.request("POST", path, review)[1]["status"]["allowed"]
    config["authorizers"].append({"type": "AlwaysAllow", "name": "alwaysallow"})
    other = file.with_suffix(".new")
    other.write_text(yaml.safe_dump(config))
    other.replace(file)
    # The server polls the file once per second.
    until(lambda: server.request("POST", path, review)[1]["status"]["allowed"])


def test_rules_review_is_incomplete_with_a_webhook_authorizer(server: ApiServerProcess) -> None:
    review = {"spec": {"namespace": "default"}}
    result = server.request("POST", f"{REVIEWS}/selfsubjectrulesreviews", review, user=BOB)[1]
    assert result["status"]["incomplete"] is True
    assert result["status"]["evaluationError"] == (
        "webhook authorizer does not support user rule resolution"
    )
