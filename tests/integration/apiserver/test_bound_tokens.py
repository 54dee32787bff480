"""What ServiceAccount tokens are bound to, and what the server reports when it issues one."""

import json
from contextlib import closing

import jwt
import pytest

from tests.support.api_session import ApiSession
from tests.support.apiserver_process import ApiServerProcess
from tests.support.waiting import until

DEFAULT = "/api/v1/namespaces/default"
TOKENS = f"{DEFAULT}/serviceaccounts/robot/token"
NODES = "/api/v1/nodes"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    directory = tmp_path_factory.mktemp("tokens")
    policy = {"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [{"level": "Metadata"}]}
    (directory / "policy").write_text(json.dumps(policy))
    flags = (
        f"--audit-policy-file={directory}/policy",
        f"--audit-log-path={directory}/audit",
        "--service-account-max-token-expiration=2h",
    )
    server = ApiServerProcess(directory, "pybernetes", flags=flags)
    with server.running():
        yield server


@pytest.fixture(scope="module")
def api(server):
    with closing(ApiSession(server)) as api:
        api.post(f"{DEFAULT}/serviceaccounts", {"metadata": {"name": "robot"}})
        yield api


def bound_to(kind, name, **fields):
    return {"spec": {"boundObjectRef": {"apiVersion": "v1", "kind": kind, "name": name, **fields}}}


def review(api, token):
    path = "/apis/authentication.k8s.io/v1/tokenreviews"
    return api.post(path, {"spec": {"token": token}})["status"]


def test_a_token_that_is_bound_to_a_node_ends_with_that_node(api):
    assert api.request("POST", TOKENS, bound_to("Node", "a")).status == 404
    api.post(NODES, {"metadata": {"name": "a"}})
    assert api.request("POST", TOKENS, bound_to("Node", "a", uid="earlier")).status == 409
    token = api.post(TOKENS, bound_to("Node", "a"))["status"]["token"]
    assert review(api, token)["authenticated"] is True
    assert api.request("DELETE", f"{NODES}/a").status == 200
    until(lambda: review(api, token).get("error"), "service account token has been invalidated")
    api.post(NODES, {"metadata": {"name": "a"}})
    assert "authenticated" not in review(api, token)


def test_a_pods_token_names_a_missing_node_without_a_uid_and_is_valid(api):
    containers = [{"name": "a", "image": "a"}]
    spec = {"containers": containers, "serviceAccountName": "robot", "nodeName": "gone"}
    api.post(f"{DEFAULT}/pods", {"metadata": {"name": "web"}, "spec": spec})
    token = api.post(TOKENS, bound_to("Pod", "web"))["status"]["token"]
    extra = review(api, token)["user"]["extra"]
    assert {key: values for key, values in extra.items() if "/node-" in key} == {
        "authentication.kubernetes.io/node-name": ["gone"]
    }


def test_a_shortened_lifetime_gets_a_warning(api):
    result = api.request("POST", TOKENS, {"spec": {"expirationSeconds": 7201}})
    assert result.body["spec"]["expirationSeconds"] == 7200
    (warning,) = result.warnings
    assert "requested expiration of 7201 seconds shortened to 7200 seconds" in warning
    assert not api.request("POST", TOKENS, {"spec": {"expirationSeconds": 7200}}).warnings


def test_the_audit_log_has_the_id_of_an_issued_token(api, server):
    token = api.post(TOKENS, {"spec": {}})["status"]["token"]
    token_id = jwt.decode(token, options={"verify_signature": False})["jti"]
    annotation = f'"authentication.kubernetes.io/issued-credential-id":"JTI={token_id}"'
    until(lambda: annotation in (server.directory / "audit").read_text())
