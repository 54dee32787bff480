"""Impersonation, token and access reviews, and service account tokens on a live server."""

import json
import ssl
from collections.abc import Iterator
from pathlib import Path
from urllib.request import Request, urlopen

import jwt
import pytest

from tests.support.apiserver_process import (
    BOB,
    BOB_TOKEN,
    ApiServerProcess,
    running_apiserver,
)


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServerProcess]:
    with running_apiserver(tmp_path_factory.mktemp("identity"), "pybernetes") as process:
        yield process


@pytest.mark.quick
def test_kubectl_auth_whoami_with_and_without_impersonation(server: ApiServerProcess) -> None:
    output = server.kubectl("auth", "whoami", user=BOB)
    assert "bob" in output
    assert "[dev system:authenticated]" in output
    output = server.kubectl("auth", "whoami", "--as=jane", "--as-group=dev", "--as-uid=7")
    assert "jane" in output
    assert "[dev system:authenticated]" in output
    assert "7" in output


def test_impersonation_with_a_thousand_headers(server: ApiServerProcess) -> None:
    groups = [f"g{number}" for number in range(1000)]
    flags = (f"--as-group={each}" for each in groups)
    assert " ".join(groups) in server.kubectl("auth", "whoami", "--as=jane", *flags)
    for count, code in ((1000, 200), (2049, 431)):  # over HTTP/1.1
        extra = {f"Impersonate-Extra-{number}": "x" for number in range(count)}
        headers = {"Impersonate-User": "jane", **extra}
        assert server.request("GET", "/version", headers=headers)[0] == code


def test_kubectl_auth_can_i_reports_permissions(server: ApiServerProcess) -> None:
    assert server.kubectl("auth", "can-i", "delete", "nodes").strip().endswith("yes")
    assert "*.*" in server.kubectl("auth", "can-i", "--list")
    bob_rules = server.kubectl("auth", "can-i", "--list", user=BOB)
    assert "selfsubjectreviews.authentication.k8s.io" in bob_rules
    assert "/openapi/*" in bob_rules
    assert "*.*" not in bob_rules
    server.kubectl("auth", "can-i", "list", "pods", "--as=bob", fails=True)
    assert server.kubectl("auth", "can-i", "get", "/version", user=BOB).strip() == "yes"


def test_forbidden_error_names_the_user_verb_and_resource(server: ApiServerProcess) -> None:
    stderr = server.kubectl("get", "pods", user=BOB, fails=True)
    assert (
        'pods is forbidden: User "bob" cannot list resource "pods" in API group "" '
        'in the namespace "default"'
    ) in stderr
    stderr = server.kubectl("get", "pods", "--as=jane", user=BOB, fails=True)
    assert 'User "bob" cannot impersonate-on:user-info:list resource "pods"' in stderr


def test_token_review_authenticates_only_valid_tokens(server: ApiServerProcess) -> None:
    path = "/apis/authentication.k8s.io/v1/tokenreviews"
    status, review = server.request("POST", path, {"spec": {"token": BOB_TOKEN}})
    assert status == 201
    assert review["status"]["authenticated"] is True
    assert review["status"]["user"] == {
        "username": "bob",
        "uid": "uid-1",
        "groups": ["dev", "ops", "system:authenticated"],
    }
    _, review = server.request("POST", path, {"spec": {"token": "nobody's"}})
    assert "authenticated" not in review["status"]
    assert review["status"]["error"]
    _, review = server.request("POST", path, {"spec": {"token": BOB_TOKEN, "audiences": ["x"]}})
    assert "authenticated" not in review["status"]
    assert server.request("POST", path, {"spec": {}})[0] in (400, 422)


def test_subject_access_review_is_validated_and_evaluated(server: ApiServerProcess) -> None:
    path = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
    status, error = server.request("POST", path, {"spec": {}})
    assert status == 422
    assert [cause["field"] for cause in error["details"]["causes"]] == [
        "spec.resourceAttributes",
        "spec.user",
    ]
    attributes = {"verb": "get", "resource": "pods", "namespace": "default"}
    _, review = server.request(
        "POST", path, {"spec": {"user": "x", "groups": ["a"], "resourceAttributes": attributes}}
    )
    assert review["status"] == {"allowed": False}
    groups = ["system:masters"]
    _, review = server.request(
        "POST", path, {"spec": {"groups": groups, "resourceAttributes": attributes}}
    )
    assert review["status"]["allowed"] is True
    local = "/apis/authorization.k8s.io/v1/namespaces/default/localsubjectaccessreviews"
    other = {"spec": {"user": "x", "resourceAttributes": {**attributes, "namespace": "other"}}}
    status, error = server.request("POST", local, other)
    assert status == 422
    assert "must match metadata.namespace" in error["message"]


def test_invalid_token_is_unauthorized_even_on_public_paths(server: ApiServerProcess) -> None:
    headers = {"Authorization": "Bearer nobody's"}
    status, error = server.request("GET", "/api/v1/pods", user=None, headers=headers)
    assert (status, error["message"], error["reason"]) == (401, "Unauthorized", "Unauthorized")
    assert server.request("GET", "/version", user=None, headers=headers)[0] == 401
    assert server.request("GET", "/version", user=None)[0] == 200


def test_service_account_token_authenticates_until_account_is_deleted(
    server: ApiServerProcess,
) -> None:
    server.kubectl("create", "serviceaccount", "robot")
    token = server.kubectl("create", "token", "robot").strip()
    headers = {"Authorization": f"Bearer {token}"}
    status, error = server.request("GET", "/api/v1/pods", user=None, headers=headers)
    assert status == 403
    assert 'User "system:serviceaccount:default:robot" cannot list' in error["message"]
    path = "/apis/authentication.k8s.io/v1/selfsubjectreviews"
    _, review = server.request("POST", path, {}, user=None, headers=headers)
    info = review["status"]["userInfo"]
    assert info["groups"] == [
        "system:serviceaccounts",
        "system:serviceaccounts:default",
        "system:authenticated",
    ]
    assert info["extra"]["authentication.kubernetes.io/credential-id"][0].startswith("JTI=")
    _, account = server.request("GET", "/api/v1/namespaces/default/serviceaccounts/robot")
    assert info["uid"] == account["metadata"]["uid"]

    server.kubectl("delete", "serviceaccount", "robot")
    assert server.request("GET", "/api", user=None, headers=headers)[0] == 401
    server.kubectl("create", "serviceaccount", "robot")
    assert server.request("GET", "/api", user=None, headers=headers)[0] == 401


def test_token_request_is_validated_and_bound_to_a_secret(server: ApiServerProcess) -> None:
    server.kubectl("create", "serviceaccount", "picky")
    path = "/api/v1/namespaces/default/serviceaccounts/picky/token"
    status, error = server.request("POST", path, {"spec": {"expirationSeconds": 599}})
    assert status == 422
    assert "may not specify a duration less than 10 minutes" in error["message"]
    status, error = server.request("POST", path, {"metadata": {"uid": "earlier"}, "spec": {}})
    assert status == 409
    assert "does not match the UID of the service account" in error["message"]
    elsewhere = {"metadata": {"namespace": "other"}, "spec": {}}
    assert server.request("POST", path, elsewhere)[0] == 400
    bound = {"apiVersion": "v1", "kind": "ConfigMap", "name": "x"}
    status, error = server.request("POST", path, {"spec": {"boundObjectRef": bound}})
    assert (status, error["message"]) == (
        400,
        "cannot bind token to object of type /v1, Kind=ConfigMap",
    )
    secret = {"metadata": {"name": "tied"}}
    _, created = server.request("POST", "/api/v1/namespaces/default/secrets", secret)
    bound = {"apiVersion": "v1", "kind": "Secret", "name": "tied", "uid": "another"}
    assert server.request("POST", path, {"spec": {"boundObjectRef": bound}})[0] == 409
    bound["uid"] = created["metadata"]["uid"]
    status, response = server.request("POST", path, {"spec": {"boundObjectRef": bound}})
    assert (status, response["spec"]["expirationSeconds"]) == (201, 3600)
    headers = {"Authorization": f"Bearer {response['status']['token']}"}
    assert server.request("GET", "/api", user=None, headers=headers)[0] == 200
    server.kubectl("delete", "secret", "tied")
    assert server.request("GET", "/api", user=None, headers=headers)[0] == 401


def test_token_for_another_audience_is_rejected_but_reviewable(server: ApiServerProcess) -> None:
    server.kubectl("create", "serviceaccount", "vaulted")
    token = server.kubectl("create", "token", "vaulted", "--audience=vault").strip()
    headers = {"Authorization": f"Bearer {token}"}
    assert server.request("GET", "/api", user=None, headers=headers)[0] == 401
    path = "/apis/authentication.k8s.io/v1/tokenreviews"
    spec = {"token": token, "audiences": ["vault", "other"]}
    _, review = server.request("POST", path, {"spec": spec})
    assert review["status"]["authenticated"] is True
    assert review["status"]["audiences"] == ["vault"]
    assert review["status"]["user"]["username"] == "system:serviceaccount:default:vaulted"


def test_token_verifies_against_the_published_jwks(server: ApiServerProcess) -> None:
    server.kubectl("create", "serviceaccount", "public")
    token = server.kubectl("create", "token", "public", "--duration=20m").strip()
    _, configuration = server.request("GET", "/.well-known/openid-configuration")
    assert configuration["id_token_signing_alg_values_supported"] == ["ES256"]
    _, keys = server.request("GET", "/openid/v1/jwks")
    key = jwt.PyJWK(keys["keys"][0])
    issuer = configuration["issuer"]
    claims = jwt.decode(token, key, ["ES256"], audience=issuer, issuer=issuer)
    assert claims["sub"] == "system:serviceaccount:default:public"
    assert claims["exp"] - claims["iat"] == 1200
    assert claims["kubernetes.io"]["serviceaccount"]["name"] == "public"


def test_service_account_discovers_the_jwks_from_its_token_issuer(tmp_path: Path) -> None:
    server = ApiServerProcess(tmp_path, "pybernetes")
    issuer = f"https://127.0.0.1:{server.port}"
    server.flags = (f"--service-account-issuer={issuer}",)
    try:
        server.start_store()
        server.start_apiserver()
        server.kubectl("create", "serviceaccount", "robot")
        token = server.kubectl("create", "token", "robot").strip()
        assert jwt.decode(token, options={"verify_signature": False})["iss"] == issuer

        headers = {"Authorization": f"Bearer {token}"}
        context = ssl.create_default_context(cafile=server.certificates[BOB].ca)
        request = Request(f"{issuer}/.well-known/openid-configuration", headers=headers)
        with urlopen(request, context=context) as response:
            uri = json.load(response)["jwks_uri"]
        keys = jwt.PyJWKClient(uri, headers=headers, ssl_context=context)
        key = keys.get_signing_key_from_jwt(token)
        claims = jwt.decode(token, key, ["ES256"], audience=issuer, issuer=issuer)
        assert claims["sub"] == "system:serviceaccount:default:robot"
    finally:
        server.stop_all()


def test_namespace_lifecycle_admission(server: ApiServerProcess) -> None:
    for name in ("default", "kube-system", "kube-public"):
        stderr = server.kubectl("delete", "namespace", name, fails=True)
        assert f'namespaces "{name}" is forbidden: this namespace may not be deleted' in stderr
    server.kubectl("create", "namespace", "passing")
    server.kubectl("delete", "namespace", "passing", "--wait=false")
    pod = {"metadata": {"name": "late"}, "spec": {"containers": [{"name": "a", "image": "x"}]}}
    path = "/api/v1/namespaces/passing/pods"
    status, error = server.request("POST", path, pod)
    assert status == 403
    assert error["message"] == (
        'pods "late" is forbidden: unable to create new content in namespace passing '
        "because it is being terminated"
    )
    assert error["details"]["causes"][0]["reason"] == "NamespaceTerminating"
    status, error = server.request("POST", "/api/v1/namespaces/nowhere/pods", pod)
    assert (status, error["message"]) == (404, 'namespaces "nowhere" not found')


@pytest.mark.parametrize("subresource", ["exec", "attach", "portforward"])
def test_a_websocket_to_a_pod_needs_the_permission_to_create(
    server: ApiServerProcess, subresource: str
) -> None:
    rule = ("--verb=get", f"--resource=pods/{subresource}")
    server.kubectl("create", "role", subresource, *rule)
    server.kubectl("create", "rolebinding", subresource, f"--role={subresource}", "--user=reader")
    headers = {
        "Impersonate-User": "reader",
        "Connection": "Upgrade",
        "Upgrade": "websocket",
        "Sec-WebSocket-Version": "13",
        "Sec-WebSocket-Key": "AAAAAAAAAAAAAAAAAAAAAA==",
    }
    path = f"/api/v1/namespaces/default/pods/web/{subresource}"
    status, error = server.request("GET", path, headers=headers)
    assert status == 403
    assert f'User "reader" cannot create resource "pods/{subresource}"' in error["message"]


def test_anonymous_requests_are_refused_outside_the_configured_paths(tmp_path: Path) -> None:
    configuration = {
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "AuthenticationConfiguration",
        "anonymous": {"enabled": True, "conditions": [{"path": "/version"}, {"path": "/apis"}]},
    }
    file = tmp_path / "authentication.json"
    file.write_text(json.dumps(configuration))
    server = ApiServerProcess(tmp_path, "pybernetes", flags=(f"--authentication-config={file}",))
    expected = {"/version": 200, "/livez": 401, "/apis": 403, "/apis/apps": 401}
    with server.running():
        assert {path: server.request("GET", path, user=None)[0] for path in expected} == expected
