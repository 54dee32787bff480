"""Typed gRPC calls are authenticated, authorized, queued and audited as REST requests are."""

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import grpc
import pytest

from tests.support.api_session import MERGE, ApiSession
from tests.support.apiserver_process import (
    ADMIN,
    BOB_TOKEN,
    running_apiserver,
)
from tests.support.typed_client import details, rpc_error, secure_channel
from tests.support.typed_harness import (
    MAPS,
    Harness,
    bind,
    running_harness,
    token_of,
)
from tests.support.waiting import until

from .test_flow_control import FLOODER, RESTRICTIVE_CONFIG


@pytest.fixture(scope="module")
def harness(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Harness]:
    with running_harness(tmp_path_factory.mktemp("typed")) as instance:
        yield instance


def test_unauthenticated_requests_are_rejected(harness: Harness) -> None:
    for path in ("grpc.health.v1.Health/Check", "pybernetes.objects.v1.Objects/Discover"):
        call = harness.plain.channel.unary_unary(f"/{path}")
        assert rpc_error(call, b"", 60)[0] == "UNAUTHENTICATED"
        assert isinstance(call(b"", 60, [("authorization", f"Bearer {BOB_TOKEN}")]), bytes)


def test_token_lookup_during_a_store_outage_does_not_crash_the_server(tmp_path: Path) -> None:
    with running_apiserver(tmp_path, "pybernetes") as server:
        target = (f"127.0.0.1:{server.port}", server.certificates[ADMIN])
        server.kill("store")
        with secure_channel(*target, with_certificate=False) as channel:
            check = channel.unary_unary("/grpc.health.v1.Health/Check")
            bootstrap = [("authorization", "Bearer abcdef.0123456789abcdef")]
            assert rpc_error(check, b"", 60, bootstrap)[0] == "UNAVAILABLE"
            assert check(b"", 60, [("authorization", f"Bearer {BOB_TOKEN}")])


@contextmanager
def only_seat_taken(harness: Harness, token: str) -> Iterator[None]:
    """Occupy all seats of FLOODER's priority level with requests that never send their bodies."""
    connections = []
    probe = ApiSession(harness.server, None, {"Authorization": f"Bearer {token}"})
    try:
        while probe.request("GET", "/api/v1/namespaces/default/configmaps/none").status != 429:
            assert len(connections) < 100
            connection = harness.server.connect(None)
            connections.append(connection)
            connection.putrequest("POST", "/api/v1/namespaces/default/configmaps")
            for pair in (*probe.headers.items(), ("Content-Length", "9")):
                connection.putheader(*pair)
            connection.endheaders()
        yield
    finally:
        for each in (probe, *connections):
            each.close()


def over_rest(harness: Harness, verb: str, plural: str, body: Any, headers: dict[str, str]) -> Any:
    query = "?dryRun=All" if headers.pop("dry-run", "") else ""
    path = f"/api/v1/namespaces/parity/{plural}{'' if verb == 'Create' else '/a'}{query}"
    method = {"Get": "GET", "Create": "POST", "Patch": "PATCH"}[verb]
    media = {"content_type": MERGE} if verb == "Patch" else {}
    if verb == "Create":
        body = {"metadata": {"namespace": "parity", **body}}
    with closing(ApiSession(harness.server, None, headers)) as session:
        response = session.request(method, path, body, **media)
    if response.status < 300:
        return 200, list(response.warnings), []
    retry = response.body.get("details", {}).get("retryAfterSeconds")
    parts = [response.body["message"], *response.causes, *filter(None, [retry])]
    return response.status, list(response.warnings), parts


def over_grpc(harness: Harness, verb: str, plural: str, body: Any, headers: dict[str, str]) -> Any:
    service = {"configmaps": MAPS, "endpoints": "core.v1.EndpointsService"}[plural]
    ref = {"namespace": "parity", "name": "a"}
    request = {
        "Get": lambda: ref,
        "Create": lambda: {"metadata": {"namespace": "parity", **body}},
        "Patch": lambda: {**ref, "patch": json.dumps(body)},
    }[verb]()
    try:
        harness.plain(f"{service}/{verb}", request, **headers)
    except grpc.RpcError as error:
        if error.code() is grpc.StatusCode.UNAUTHENTICATED:
            return 401, [], [error.details().partition(":")[0]]
        error_details = details(error)
        violations = (
            error_details["BadRequest"].field_violations if "BadRequest" in error_details else ()
        )
        causes = [(each.field, each.reason, each.description) for each in violations]
        if "RetryInfo" in error_details:
            causes.append(error_details["RetryInfo"].retry_delay.seconds)
        return int(error_details["ErrorInfo"].metadata["httpCode"]), [], [error.details(), *causes]
    return 200, [value for key, value in harness.plain.headers if key == "warning"], []


def audit_records(harness: Harness, ids: list[str]) -> list[Any]:
    """Wait for the requests' audit events; return the fields that both protocols must share."""

    def logged() -> dict[str, Any]:
        lines = (harness.server.directory / "log").read_text().split("\n")[:-1]
        return {each["auditID"]: each for each in map(json.loads, lines)}

    until(lambda: set(ids) - logged().keys(), set())
    events = logged()
    keys = ("stage", "verb", "user", "impersonatedUser", "objectRef", "annotations")
    keys += ("requestURI",)
    return [(events[each]["responseStatus"]["code"], *map(events[each].get, keys)) for each in ids]


def test_rest_and_grpc_responses_match(harness: Harness) -> None:
    harness.server.add_namespace("parity")
    robot = token_of(harness, "parity", "cluster-admin")
    bind(harness, "view", {"kind": "User", "name": "ada"})
    bind(harness, "edit", {"kind": "User", "name": FLOODER})
    for each in RESTRICTIVE_CONFIG:
        plural = each["kind"].lower() + "s"
        harness.rest.post(f"/apis/{each['apiVersion']}/{plural}", each)
    schema = "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas/tight"
    until(lambda: harness.rest.get(schema).get("status", {}).get("conditions"))  # schema in effect
    for service in (MAPS, "core.v1.EndpointsService"):
        harness.admin(f"{service}/Create", {"metadata": {"namespace": "parity", "name": "a"}})
    ada, flooder = (harness.provider.token(sub=name, exp=2**32) for name in ("ada", FLOODER))
    dry = {"dry-run": "All"}
    table = [
        # code, token, verb, resource, body, headers
        (200, robot, "Get", "configmaps", None, {}),
        (200, ada, "Get", "configmaps", None, {}),
        (403, ada, "Create", "configmaps", {"name": "b"}, {}),
        (403, BOB_TOKEN, "Get", "configmaps", None, {}),
        (401, "wrong", "Get", "configmaps", None, {}),
        (401, harness.provider.token(sub="ada", exp=1), "Get", "configmaps", None, {}),
        (200, robot, "Get", "configmaps", None, {"impersonate-user": "ada"}),
        (403, robot, "Get", "configmaps", None, {"impersonate-user": "bob"}),
        (403, ada, "Get", "configmaps", None, {"impersonate-user": "bob"}),
        (200, robot, "Create", "configmaps", {"name": "b"}, dry),
        (409, robot, "Create", "configmaps", {"name": "a"}, {}),
        (422, robot, "Create", "configmaps", {"name": "B", "labels": {"a": "?"}}, {}),
        (200, robot, "Patch", "configmaps", {"dta": {}}, dry),
        (200, robot, "Get", "endpoints", None, {}),
        (429, flooder, "Get", "configmaps", None, {}),
    ]
    warnings = []
    with only_seat_taken(harness, flooder):
        for number, (code, token, *request, headers) in enumerate(table):
            ids = [f"{protocol}-{number}" for protocol in ("rest", "grpc")]
            headers = {"authorization": f"Bearer {token}", **headers}
            rest = over_rest(harness, *request, {**headers, "audit-id": ids[0]})
            assert over_grpc(harness, *request, {**headers, "audit-id": ids[1]}) == rest, number
            assert rest[0] == code, (number, rest)
            if code != 401:  # gRPC authenticates before it reads the request's namespace
                first, second = audit_records(harness, ids)
                assert second == first, number
            warnings += rest[1]
    assert [each.split()[1] for each in warnings] == ["field", "Endpoints"]
    assert (
        rpc_error(harness.admin, f"{MAPS}/Get", {"namespace": "parity", "name": "b"})[0]
        == "NOT_FOUND"
    )
