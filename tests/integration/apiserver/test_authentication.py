"""Authenticators and audit logging, over real sockets."""

import asyncio
import json
import shutil
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import grpc
import pytest
import yaml

from pybernetes.cluster.pki import issuer
from pybernetes.component.clock import FakeClock
from pybernetes.component.rpc.channel import dial
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.rpc.objects.v1_pb2_grpc import ObjectsStub
from tests.support.apiserver_process import ADMIN, BOB_TOKEN, ApiServerProcess
from tests.support.identity_provider import IdentityProvider, identity_provider
from tests.support.waiting import until

pytestmark = pytest.mark.quick

POLICY = {
    "kind": "Policy",
    "apiVersion": "audit.k8s.io/v1",
    "omitStages": ["RequestReceived"],
    "rules": [
        {"level": "None", "users": ["system:apiserver"]},
        {
            "level": "RequestResponse",
            "resources": [{"group": "", "resources": ["configmaps"]}],
            "omitManagedFields": True,
        },
        {"level": "Metadata", "resources": [{"group": "", "resources": ["secrets", "pods"]}]},
        {"level": "Metadata", "nonResourceURLs": ["/api*"]},
    ],
}
SELF_SUBJECT_REVIEWS = "/apis/authentication.k8s.io/v1/selfsubjectreviews"


@pytest.fixture(scope="module")
def provider(tmp_path_factory: pytest.TempPathFactory) -> Iterator[IdentityProvider]:
    directory = tmp_path_factory.mktemp("provider")
    files = issuer.issue(issuer.make_ca(directory), "provider", [], ["127.0.0.1"], directory)
    with identity_provider(files) as idp:
        idp.review_statuses["opaque"] = {
            "authenticated": True,
            "user": {"username": "olga", "groups": ["ops"], "extra": {"team": ["red"]}},
        }
        idp.directory = directory
        for path in ("review", "audit"):
            cluster = {"server": f"{idp.url}/{path}", "certificate-authority": str(files.ca)}
            config = {
                "kind": "Config",
                "current-context": "it",
                "contexts": [{"name": "it", "context": {"cluster": "it"}}],
                "clusters": [{"name": "it", "cluster": cluster}],
            }
            (directory / f"{path}.yaml").write_text(yaml.safe_dump(config))
        (directory / "policy.yaml").write_text(yaml.safe_dump(POLICY))
        yield idp


@pytest.fixture(scope="module")
def server(
    tmp_path_factory: pytest.TempPathFactory, provider: IdentityProvider
) -> Iterator[ApiServerProcess]:
    directory = tmp_path_factory.mktemp("callers")
    process = ApiServerProcess(directory, "pybernetes")
    _add_certificates(process, directory)
    process.flags = (
        f"--authentication-token-webhook-config-file={provider.directory}/review.yaml",
        f"--audit-policy-file={provider.directory}/policy.yaml",
        f"--audit-log-path={directory}/audit/audit.log",
        f"--audit-webhook-config-file={provider.directory}/audit.yaml",
        "--audit-webhook-batch-max-wait=100ms",
        f"--oidc-issuer-url={provider.url}",
        "--oidc-client-id=kubernetes",
        f"--oidc-ca-file={provider.directory}/ca.crt",
        "--oidc-groups-claim=roles",
        "--oidc-required-claim=tenant=acme",
        f"--requestheader-client-ca-file={directory}/proxy/ca.crt",
        "--requestheader-allowed-names=proxy",
        "--requestheader-uid-headers=X-Remote-Uid",
    )
    with process.running():
        yield process


def _add_certificates(server: ApiServerProcess, directory: Path) -> None:
    """Issue client certificates: expired, from an unknown CA, and from the front-proxy CA."""
    cluster_ca = issuer.make_ca(server.pki)
    past = FakeClock(datetime(2020, 1, 1, tzinfo=UTC))
    server.certificates["late"] = issuer.issue(cluster_ca, "late", [], [], server.pki, clock=past)
    for name in ("foreign", "proxy", "stray"):
        ca_directory = directory / ("proxy" if name == "stray" else name)
        ca = issuer.make_ca(ca_directory)
        server.certificates[name] = issuer.issue(ca, name, ["system:masters"], [], ca_directory)
    for name in ("foreign", "proxy", "stray"):  # these clients still trust the server's CA
        files = server.certificates[name]
        trusted = shutil.copy(server.pki / "ca.crt", directory / f"{name}.trusted")
        server.certificates[name] = type(files)(Path(trusted), files.cert, files.key)


def whoami(server: ApiServerProcess, user: str | None, **headers: str) -> Any:
    """Return the authenticated userInfo, or the status code and message on failure."""
    sent = {name.replace("_", "-"): value for name, value in headers.items()}
    status, response = server.request("POST", SELF_SUBJECT_REVIEWS, {}, user=user, headers=sent)
    return response["status"]["userInfo"] if status == 201 else (status, response["message"])


@pytest.mark.core
@pytest.mark.parametrize("client", ["late", "foreign", "stray"])
def test_invalid_certificate_is_rejected_unless_a_token_is_sent(
    server: ApiServerProcess, client: str
) -> None:
    assert whoami(server, client) == (401, "Unauthorized")
    assert whoami(server, client, Authorization=f"Bearer {BOB_TOKEN}")["username"] == "bob"
    assert server.request("GET", "/version", user=client)[0] == 401
    assert "must be logged in" in server.kubectl("get", "pods", user=client, fails=True)


def test_front_proxy_authenticates_with_request_headers(server: ApiServerProcess) -> None:
    headers = {
        "X_Remote_User": "jane",
        "X_Remote_Uid": "7",
        "X_Remote_Group": "dev",
        "X_Remote_Extra_Acme.com%2fTeam": "blue",
    }
    assert whoami(server, "proxy", **headers) == {
        "username": "jane",
        "uid": "7",
        "groups": ["dev", "system:authenticated"],
        "extra": {"acme.com/team": ["blue"]},
    }
    assert whoami(server, "stray", **headers) == (401, "Unauthorized")
    assert whoami(server, "bob", **headers)["username"] == "bob"
    assert whoami(server, "proxy") == (401, "Unauthorized")


def test_bootstrap_token_authenticates_until_deleted(server: ApiServerProcess) -> None:
    secret = {
        "metadata": {"name": "bootstrap-token-abcdef"},
        "type": "bootstrap.kubernetes.io/token",
        "stringData": {
            "token-id": "abcdef",
            "token-secret": "0123456789abcdef",
            "usage-bootstrap-authentication": "true",
        },
    }
    token = "Bearer abcdef.0123456789abcdef"
    assert whoami(server, None, Authorization=token) == (401, "Unauthorized")
    path = "/api/v1/namespaces/kube-system/secrets"
    assert server.request("POST", path, secret)[0] == 201
    user_info = whoami(server, None, Authorization=token)
    assert user_info["username"] == "system:bootstrap:abcdef"
    assert user_info["groups"] == ["system:bootstrappers", "system:authenticated"]
    server.request("DELETE", f"{path}/bootstrap-token-abcdef")
    assert whoami(server, None, Authorization=token) == (401, "Unauthorized")


def test_oidc_tokens_authenticate_across_key_rotation(
    server: ApiServerProcess, provider: IdentityProvider
) -> None:
    def authenticate(**claims: Any) -> Any:
        return whoami(server, None, Authorization=f"Bearer {provider.token(**claims)}")

    user_info = authenticate(sub="jane", roles=["dev"], tenant="acme", jti="7")
    assert user_info == {
        "username": f"{provider.url}#jane",
        "groups": ["dev", "system:authenticated"],
        "extra": {"authentication.kubernetes.io/credential-id": ["JTI=7"]},
    }
    assert authenticate(sub="jane") == (401, "Unauthorized")
    assert authenticate(sub="jane", tenant="acme", aud="others") == (401, "Unauthorized")
    assert authenticate(sub="jane", tenant="acme", exp=1) == (401, "Unauthorized")
    old = provider.token(sub="jane", tenant="acme")
    provider.rotate()
    # The JWKS is fetched at most once per second.
    until(lambda: isinstance(authenticate(sub="jane", roles="dev", tenant="acme"), dict))
    assert whoami(server, None, Authorization=f"Bearer {old}") == (401, "Unauthorized")
    kubectl = server.kubectl(
        "auth",
        "whoami",
        f"--token={provider.token(sub='jane', tenant='acme')}",
        user="late",
    )
    assert f"{provider.url}#jane" in kubectl


def test_token_webhook_response_is_cached(
    server: ApiServerProcess, provider: IdentityProvider
) -> None:
    for _ in range(3):
        assert whoami(server, None, Authorization="Bearer opaque") == {
            "username": "olga",
            "groups": ["ops", "system:authenticated"],
            "extra": {"team": ["red"]},
        }
    reviews = [each for each in provider.reviews if each["spec"]["token"] == "opaque"]
    assert len(reviews) == 1
    assert reviews[0]["apiVersion"] == "authentication.k8s.io/v1beta1"


def audit_events(server: ApiServerProcess, key: str, value: str) -> list[dict[str, Any]]:
    """Wait for the matching audit events, which are written after the response is sent."""
    log = server.directory / "audit" / "audit.log"
    return until(
        lambda: [
            each for each in map(json.loads, log.read_text().splitlines()) if each[key] == value
        ]
    )


def test_audit_event_records_user_request_and_response(server: ApiServerProcess) -> None:
    connection = server.connect()
    config_map = {"metadata": {"name": "noted"}, "data": {"a": "b"}}
    path = "/api/v1/namespaces/default/configmaps"
    headers = {"Content-Type": "application/json", "User-Agent": "it", "Audit-Id": "mine"}
    connection.request("POST", path, json.dumps(config_map), headers)
    response = connection.getresponse()
    response.read()
    assert response.getheader("Audit-Id") == "mine"
    [event] = audit_events(server, "auditID", "mine")
    times = [event.pop(f"{name}Timestamp") for name in ("requestReceived", "stage")]
    assert times == sorted(times)
    assert event.pop("responseObject")["metadata"].keys() >= {"uid", "name"}
    assert event["user"].pop("extra")
    assert event == {
        "kind": "Event",
        "apiVersion": "audit.k8s.io/v1",
        "level": "RequestResponse",
        "auditID": "mine",
        "stage": "ResponseComplete",
        "requestURI": path,
        "verb": "create",
        "user": {"username": ADMIN, "groups": ["system:masters", "system:authenticated"]},
        "sourceIPs": ["127.0.0.1"],
        "userAgent": "it",
        "objectRef": {
            "resource": "configmaps",
            "namespace": "default",
            "name": "noted",
            "apiVersion": "v1",
        },
        "responseStatus": {"metadata": {}, "code": 201},
        "requestObject": config_map,
        "annotations": {
            "authorization.k8s.io/decision": "allow",
            "authorization.k8s.io/reason": event["annotations"]["authorization.k8s.io/reason"],
        },
    }
    connection.close()


def test_rejected_and_impersonated_requests_are_audited(
    server: ApiServerProcess, provider: IdentityProvider
) -> None:
    headers = {"Impersonate-User": "jo", "Audit-Id": "borrowed"}
    server.request("GET", "/api/v1/namespaces/default/pods/none", headers=headers)
    [event] = audit_events(server, "auditID", "borrowed")
    assert event["impersonatedUser"] == {"username": "jo", "groups": ["system:authenticated"]}
    assert event["responseStatus"]["reason"] == "Forbidden"
    assert event["annotations"]["authorization.k8s.io/decision"] == "forbid"
    assert "requestObject" not in event

    server.request("GET", "/api", user="late", headers={"Audit-Id": "refused"})
    [event] = audit_events(server, "auditID", "refused")
    assert (event["stage"], event["responseStatus"]["code"]) == ("ResponseStarted", 401)
    assert event["responseStatus"]["message"] == "Authentication failed, attempted: x509"

    async def send_grpc_requests() -> None:
        address = f"127.0.0.1:{server.grpc_port}"
        async with dial(address, server.certificates["bob"]) as channel:
            ref = pb.ResourceRef(
                version="v1", resource="pods", namespace="default", name="asked-for"
            )
            with pytest.raises(grpc.aio.AioRpcError):
                await ObjectsStub(channel).Get(pb.GetRequest(ref=ref))
        async with dial(address, server.certificates[ADMIN]) as channel:
            ref.name = "asked-as-robot"
            robot = ("impersonate-user", "system:serviceaccount:default:robot")
            with pytest.raises(grpc.aio.AioRpcError):
                await ObjectsStub(channel).Get(pb.GetRequest(ref=ref), metadata=(robot,))

    asyncio.run(send_grpc_requests())
    [event] = audit_events(server, "requestURI", "/api/v1/namespaces/default/pods/asked-for")
    assert (event["user"]["username"], event["verb"]) == ("bob", "get")
    assert event["annotations"]["authorization.k8s.io/decision"] == "forbid"
    [event] = audit_events(server, "requestURI", "/api/v1/namespaces/default/pods/asked-as-robot")
    assert event["impersonatedUser"]["username"] == "system:serviceaccount:default:robot"

    # The audit webhook sends events in batches.
    until(lambda: any(e["auditID"] == "refused" for sent in provider.sent for e in sent["items"]))
    assert provider.sent[0]["kind"] == "EventList"
