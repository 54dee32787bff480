"""The typed gRPC services match REST, for every built-in resource and for custom resources."""

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import grpc
import pytest
from grpc_reflection.v1alpha import reflection_pb2

from pybernetes.machinery.releases import NEWEST
from pybernetes.schema import scheme, wire
from pybernetes.schema.normalise import normalise
from pybernetes.schema.nulls import with_nulls
from pybernetes.schema.typed_services import methods_of, service_name
from pybernetes.schema.wire_parts import delimited
from tests.support import custom_resources
from tests.support.api_session import MERGE, ApiSession
from tests.support.apiserver_process import (
    ADMIN,
    BOB_TOKEN,
    ApiServerProcess,
    running_apiserver,
)
from tests.support.identity_provider import IdentityProvider, identity_provider
from tests.support.kube_messages import message_of
from tests.support.paths import ROOT
from tests.support.sample_kinds import SampleKind, sample_kinds
from tests.support.typed_client import TypedClient, details, rpc_error, secure_channel
from tests.support.waiting import until

from .test_flow_control import FLOODER, RESTRICTIVE_CONFIG

KINDS = sample_kinds(ROOT / "tests" / "conformance" / "kinds.yaml", NEWEST)
MAPS, DEPLOYMENTS = "core.v1.ConfigMaps", "apps.v1.Deployments"
CUSTOM = "rpc.v1.CustomResources"
SCOPE = {"namespace": "default"}
ANY_MAPS = {"version": "v1", "resource": "configmaps"}
POLICY = {
    "kind": "Policy",
    "apiVersion": "audit.k8s.io/v1",
    "omitStages": ["RequestReceived"],
    "rules": [{"level": "Request", "namespaces": ["parity"]}],
}


class Harness:
    """An API server with OIDC, an audit log and API Priority and Fairness."""

    def __init__(self, server: ApiServerProcess, provider: IdentityProvider) -> None:
        self.server, self.provider = server, provider
        self.rest = ApiSession(server)
        target = (f"127.0.0.1:{server.port}", server.certificates[ADMIN])
        self.admin = TypedClient(secure_channel(*target))
        self.plain = TypedClient(secure_channel(*target, with_certificate=False), self.admin.pool)

    def close(self) -> None:
        for each in (self.rest, self.admin.channel, self.plain.channel):
            each.close()


@pytest.fixture(scope="module")
def harness(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Harness]:
    directory = tmp_path_factory.mktemp("typed")
    server = ApiServerProcess(directory, "pybernetes")
    (directory / "policy.json").write_text(json.dumps(POLICY))
    files = server.certificates["kube-apiserver"]
    with identity_provider(files) as provider, closing(Harness(server, provider)) as instance:
        server.flags = (
            *(f"--audit-policy-file={directory}/policy.json", f"--audit-log-path={directory}/log"),
            *(f"--oidc-issuer-url={provider.url}", f"--oidc-ca-file={files.ca}"),
            *("--oidc-client-id=kubernetes", "--oidc-username-prefix=-"),
            *("--enable-priority-and-fairness", f"--emulated-version={NEWEST.name}"),
        )
        with server.running():
            yield instance


def deployment(name: str, **spec: Any) -> dict[str, Any]:
    pod = {"containers": [{"name": "c", "image": "i"}]}
    template = {"metadata": {"labels": {"a": "b"}}, "spec": pod}
    merged = {"selector": {"matchLabels": {"a": "b"}}, "template": template, **spec}
    return {"metadata": {**SCOPE, "name": name}, "spec": merged}


@pytest.mark.core
def test_reflection_describes_every_service_in_both_versions(harness: Harness) -> None:
    built_in = scheme.load()
    expected = {service_name(served): served for served in built_in.resources()}
    for version in ("v1", "v1alpha"):
        call = harness.admin.channel.stream_stream(
            f"/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo",
            reflection_pb2.ServerReflectionRequest.SerializeToString,
            reflection_pb2.ServerReflectionResponse.FromString,
        )
        (response,) = call(iter([reflection_pb2.ServerReflectionRequest(list_services="")]), 60)
        names = {each.name for each in response.list_services_response.service}
        assert names > {*expected, f"kube.{CUSTOM}", "pybernetes.objects.v1.Objects"}
    for name in (*names, "google.rpc.BadRequest"):
        assert harness.admin.pool.FindFileContainingSymbol(name)
    for name, served in expected.items():
        methods = harness.admin.pool.FindServiceByName(name).methods_by_name
        assert list(methods) == [each.name for each in methods_of(served, built_in)]
    assert {"kube.networking.v1.NetworkPolicies", "kube.core.v1.EndpointsService"} < names


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.resource)
def test_object_lifecycle_for_every_kind(harness: Harness, kind: SampleKind) -> None:
    group, _, version = kind.group_version.rpartition("/")
    served = scheme.load().by_plural(group, version, kind.plural)
    service = service_name(served).removeprefix("kube.")
    scope = SCOPE if kind.namespaced else {}
    tree = kind.make(1, "default", typed=kind.plural)
    tree["metadata"] |= scope
    if tree["metadata"]["name"] == "default-1":  # some kinds share their storage
        tree["metadata"]["name"] += f"-{KINDS.index(kind)}"
    normalise(served.type, tree)
    sent, ref = message_of(served.type, tree), {**scope, "name": tree["metadata"]["name"]}

    def call(method: str, request: Any, **metadata: str) -> Any:
        return harness.admin(f"{service}/{method}", request, **metadata)

    created = call("Create", sent)
    over_rest = harness.rest.get_settled(f"{kind.collection('default')}/{ref['name']}")
    obj = call("Get", ref)
    assert obj.metadata.uid == created.metadata.uid == over_rest["metadata"]["uid"]
    decoded = wire.decode(served.type, obj.SerializeToString())
    normalise(served.type, decoded)
    decoded = with_nulls(served.type, decoded)
    for key in over_rest.keys() - {"kind", "apiVersion", "metadata", "status"}:
        assert decoded[key] == over_rest[key]
    selected = {**scope, "labelSelector": f"typed={kind.plural}"}
    assert obj.metadata.uid in [each.metadata.uid for each in call("List", selected).items]
    events = call("Watch", ref)
    assert (next(events).type, events.cancel()) == ("ADDED", True)
    patched = call("Patch", {**ref, "patch": '{"metadata": {"labels": {"b": "c"}}}'})
    assert patched.metadata.labels["b"] == "c"
    only_labels = {"metadata": {**ref, "labels": {"d": "e"}}}
    assert {"b", "d"} < set(call("Apply", only_labels, field_manager="me").metadata.labels)
    assert call("Delete", ref).WhichOneof("result") in ("object", "status")


def test_zero_replicas_differ_from_unset(harness: Harness) -> None:
    for method, metadata in (("Create", {}), ("Apply", {"field_manager": "me"})):
        for name, spec, expected in (("zero", {"replicas": 0}, 0), ("unset", {}, 1)):
            body = deployment(f"{name}-{method.lower()}", **spec)
            created = harness.admin(f"{DEPLOYMENTS}/{method}", body, **metadata)
            assert (created.spec.HasField("replicas"), created.spec.replicas) == (True, expected)


@pytest.mark.quick
def test_update_status_scale_and_conflicts(harness: Harness) -> None:
    def call(method: str, request: Any, **metadata: str) -> Any:
        return harness.admin(f"{DEPLOYMENTS}/{method}", request, **metadata)

    strategy = {"rollingUpdate": {"maxSurge": {"strVal": "50%"}, "maxUnavailable": {"intVal": 2}}}
    ref = {**SCOPE, "name": "web"}
    first = call("Apply", deployment("web", replicas=3, strategy=strategy), field_manager="one")
    stored = harness.rest.get("/apis/apps/v1/namespaces/default/deployments/web")
    assert stored["spec"]["strategy"]["rollingUpdate"] == {"maxSurge": "50%", "maxUnavailable": 2}
    first.status.replicas, first.spec.replicas = 2, 9
    second = call("UpdateStatus", first)
    assert (second.status.replicas, second.spec.replicas) == (2, 3)
    assert rpc_error(call, "Update", first)[0] == "ABORTED"
    second.spec.paused = True
    assert call("Update", second).spec.paused
    assert call("PatchScale", {**ref, "patch": '{"spec": {"replicas": 4}}'}).spec.replicas == 4
    other = deployment("web", replicas=5)
    code, message = rpc_error(call, "Apply", other, field_manager="two")
    assert (code, ".spec.replicas" in message) == ("ABORTED", True)
    assert call("Apply", other, field_manager="two", force="true").spec.replicas == 5
    scale = call("GetScale", ref)
    scale.spec.replicas = 0
    assert call("UpdateScale", scale).spec.replicas == call("Get", ref).spec.replicas == 0
    assert call("Delete", ref, dry_run="All").status.status == "Success"
    terminating = call("Delete", {**ref, "options": {"propagationPolicy": "Foreground"}}).object
    assert list(terminating.metadata.finalizers) == ["foregroundDeletion"]


def test_subresources_such_as_binding_and_eviction_are_served(harness: Harness) -> None:
    ref = {**SCOPE, "name": "bound"}
    spec = {"containers": [{"name": "c", "image": "i"}], "terminationGracePeriodSeconds": 0}
    harness.admin("core.v1.Pods/Create", {"metadata": ref, "spec": spec})
    binding = {"metadata": ref, "target": {"name": "node-1"}}
    assert harness.admin("core.v1.Pods/CreateBinding", binding).code == 201
    assert harness.admin("core.v1.Pods/Get", ref).spec.nodeName == "node-1"
    assert harness.admin("core.v1.Pods/CreateEviction", {"metadata": ref}).status == "Success"
    assert rpc_error(harness.admin, "core.v1.Pods/Get", ref)[0] == "NOT_FOUND"


def test_pages_and_watches_continue_after_a_restart(harness: Harness) -> None:
    for number in range(3):
        metadata = {**SCOPE, "name": f"page-{number}", "labels": {"paged": "yes"}}
        harness.admin(f"{MAPS}/Create", {"metadata": metadata})
    selected = {**SCOPE, "labelSelector": "paged"}
    first = harness.admin(f"{MAPS}/List", {**selected, "limit": 2})
    harness.server.kill("apiserver")
    harness.server.start_apiserver()
    grpc.channel_ready_future(harness.admin.channel).result(60)
    token = getattr(first.metadata, "continue")
    second = harness.admin(f"{MAPS}/List", {**selected, "limit": 2, "continue": token})
    names = [each.metadata.name for each in (*first.items, *second.items)]
    assert names == ["page-0", "page-1", "page-2"]
    now = harness.admin(f"{MAPS}/List", selected).metadata.resourceVersion
    events = harness.admin(f"{MAPS}/Watch", {**selected, "resourceVersion": now})
    assert harness.admin(f"{MAPS}/DeleteCollection", selected).status == "Success"
    deleted = [next(events) for _ in names]
    events.cancel()
    assert {(each.type, each.object.metadata.name) for each in deleted} == {
        ("DELETED", name) for name in names
    }


def test_custom_resources_are_json_with_exact_integers(harness: Harness) -> None:
    version = custom_resources.version(subresources={"status": {}})
    custom_resources.define(harness.server, "widgets", version)
    resource = {"group": custom_resources.GROUP, "version": "v1", "resource": "widgets"}
    target, large = {"resource": resource, **SCOPE}, 2**63 - 1
    ref = {**target, "name": "a"}
    tree = {"apiVersion": f"{custom_resources.GROUP}/v1", "kind": "Widget"}
    tree |= {"metadata": {"name": "a"}, "spec": {"size": large, "text": "größe"}}

    def call(method: str, request: Any, **metadata: str) -> Any:
        return json.loads(harness.admin(f"{CUSTOM}/{method}", request, **metadata).json)

    events = harness.admin(f"{CUSTOM}/Watch", target)
    created = call("Create", {**target, "json": json.dumps(tree)})
    assert created["spec"] == call("Get", ref)["spec"] == tree["spec"]
    assert (json.loads(next(events).json), events.cancel()) == (created, True)
    assert [json.loads(each) for each in harness.admin(f"{CUSTOM}/List", target).items] == [created]
    status = {**ref, "resource": resource | {"subresource": "status"}}
    updated = call("Update", {**status, "json": json.dumps(created | {"status": {"n": -large}})})
    assert updated["status"] == {"n": -large}
    assert call("Patch", {**ref, "patch": '{"spec": {"b": 1}}'})["spec"]["b"] == 1
    applied = call("Apply", {**ref, "json": json.dumps(tree | {"x": 1})}, field_manager="me")
    assert applied["x"] == 1
    assert call("DeleteCollection", target, dry_run="All")["status"] == "Success"
    wrong = {**ref, "options": {"preconditions": {"uid": "other"}}}
    assert rpc_error(call, "Delete", wrong)[0] == "ABORTED"
    assert call("Delete", ref)["status"] == "Success"
    assert rpc_error(call, "Get", ref) == ("NOT_FOUND", 'widgets.stable.example.com "a" not found')


@pytest.mark.parametrize(
    ("method", "sent", "metadata", "message"),
    [
        (f"{MAPS}/Get", SCOPE, {}, "name is required"),
        (f"{MAPS}/Create", {"metadata": {"name": "a"}}, {}, "namespace is required"),
        (f"{MAPS}/DeleteCollection", {}, {}, "namespace is required"),
        ("core.v1.Nodes/List", SCOPE, {}, "nodes are cluster-scoped"),
        (f"{MAPS}/Create", b"\xff", {}, "not a valid kube.core.v1.ConfigMap"),
        (f"{MAPS}/Create", {"metadata": SCOPE}, {"dryrun": "All"}, 'use "dry-run"'),
        (f"{MAPS}/Create", {"metadata": SCOPE}, {"dry_run": "true"}, 'supported values: "All"'),
        (f"{MAPS}/Create", {"metadata": SCOPE}, {"force": "true"}, "non-apply patch"),
        (f"{MAPS}/Apply", {"metadata": {**SCOPE, "name": "a"}}, {}, '"field-manager"'),
        (f"{CUSTOM}/DeleteCollection", {"resource": ANY_MAPS}, {}, "namespace is required"),
        (f"{CUSTOM}/Create", {"resource": ANY_MAPS, "json": "{}"}, {}, "namespace is required"),
        (f"{MAPS}/List", {"labelSelector": "a" * 70_000}, {}, "may have 65536 bytes"),
        (f"{MAPS}/Delete", {"options": {"dryRun": [""] * 140_000}}, {}, "may have 262144 bytes"),
        ("core.v1.Pods/Exec", [{"start": {"command": [""] * 140_000}}], {}, "have 262144 bytes"),
        (f"{CUSTOM}/List", {}, {}, "resource.version and resource.resource are required"),
    ],
)
def test_bad_request_errors_include_the_cause(
    harness: Harness, method: str, sent: Any, metadata: dict[str, str], message: str
) -> None:
    code, text = rpc_error(harness.admin, method, sent, **metadata)
    assert (code, message in text) == ("INVALID_ARGUMENT", True), text


def test_too_many_values_are_rejected_before_allocating_memory(harness: Harness) -> None:
    def peak_mib() -> int:
        status = Path(f"/proc/{harness.server.pid('apiserver')}/status").read_text()
        return int(status.partition("VmHWM:")[2].split()[0]) // 1024

    metadata = b"\x0a\x01x\x1a\x06parity"  # a namespace whose request bodies are audited
    pod = b"\x0a" + delimited(metadata) + b"\x12" + delimited(b"\x12\0" * 1_400_000)
    harness.admin("core.v1.Pods/List", SCOPE)
    before_mib = peak_mib()
    code, _ = rpc_error(
        harness.plain, "core.v1.Pods/Create", pod, authorization=f"Bearer {BOB_TOKEN}"
    )
    assert code == "PERMISSION_DENIED"
    assert "more than 200000 values" in rpc_error(harness.admin, "core.v1.Pods/Create", pod)[1]
    assert peak_mib() - before_mib < 60


def test_sctp_gives_a_warning_and_ipv6_an_error_over_both_protocols(harness: Harness) -> None:
    sctp, text = {"protocol": "SCTP"}, "SCTP is not supported; this port will receive no traffic"
    ports = [{"containerPort": 80, **sctp}, {"containerPort": 81, "hostPort": 81, **sctp}]
    pod = {"containers": [{"name": "c", "image": "i", "ports": ports}]}
    metadata = {**SCOPE, "name": "sctp"}
    for plural, spec, path in (
        ("Services", {"ports": [{"port": 80, **sctp}]}, "spec.ports[0].protocol"),
        ("Pods", pod, "spec.containers[0].ports[1].hostPort"),
    ):
        body = {"metadata": metadata, "spec": spec}
        url = f"/api/v1/namespaces/{SCOPE['namespace']}/{plural.lower()}?dryRun=All"
        assert harness.rest.request("POST", url, body).warnings == (f"{path}: {text}",)
        harness.admin(f"core.v1.{plural}/Create", body, **{"dry-run": "All"})
        assert ("warning", f"{path}: {text}") in harness.admin.headers
    dual = {"ports": [{"port": 80}], "ipFamilyPolicy": "RequireDualStack"}
    code, message = rpc_error(
        harness.admin, "core.v1.Services/Create", {"metadata": metadata, "spec": dual}
    )
    assert code == "INVALID_ARGUMENT"
    assert "this cluster is not configured for dual-stack services" in message


def test_request_size_limits_are_enforced(harness: Harness) -> None:
    def sized(size: int) -> Any:
        return {"metadata": {**SCOPE, "generateName": "large-"}, "data": {"a": "x" * size}}

    with_token = {"authorization": f"Bearer {token_of(harness, 'kube-system', 'cluster-admin')}"}
    created = harness.plain(f"{MAPS}/Create", sized((1 << 20) - 1), **with_token)
    assert len(created.data["a"]) == (1 << 20) - 1
    assert rpc_error(harness.admin, f"{MAPS}/Create", sized(2 << 20))[0] == "INVALID_ARGUMENT"
    assert rpc_error(harness.admin, f"{MAPS}/Create", sized(3 << 20))[0] == "RESOURCE_EXHAUSTED"
    unknown = json.dumps({f"{number}": 1 for number in range(1_000)})
    harness.admin(f"{MAPS}/Patch", {**SCOPE, "name": created.metadata.name, "patch": unknown})
    assert 20 < len(harness.admin.headers) < 100  # all warnings would not fit into headers
    labels = {f"ü {number}": "ü" for number in range(500)}
    with pytest.raises(grpc.RpcError) as raised:  # all 1,500 causes would not fit into trailers
        harness.admin(f"{MAPS}/Create", {"metadata": {**SCOPE, "name": "a", "labels": labels}})
    error_details = details(raised.value)
    assert raised.value.code() is grpc.StatusCode.INVALID_ARGUMENT
    assert (
        1
        < len(error_details["BadRequest"].field_violations)
        < int(error_details["ErrorInfo"].metadata["causes"])
    )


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


def token_of(harness: Harness, namespace: str, role: str) -> str:
    """Create a ServiceAccount with a ClusterRole; return its token."""
    ref = {"namespace": namespace, "name": "robot"}
    harness.admin("core.v1.ServiceAccounts/Create", {"metadata": ref})
    bind(harness, role, {"kind": "ServiceAccount", **ref})
    return harness.admin("core.v1.ServiceAccounts/CreateToken", {"metadata": ref}).status.token


def bind(harness: Harness, role: str, subject: dict[str, str]) -> None:
    binding = {"metadata": {"generateName": "typed-"}, "subjects": [subject]}
    binding["roleRef"] = {"kind": "ClusterRole", "name": role}
    harness.admin("rbac.v1.ClusterRoleBindings/Create", binding)


@contextmanager
def only_seat_taken(harness: Harness, token: str) -> Iterator[None]:
    """Occupy all seats of FLOODER's priority level with requests that never send their bodies."""
    connections = []
    probe = ApiSession(harness.server, None, {"Authorization": f"Bearer {token}"})
    try:
        while probe.request("GET", "/api/v1/namespaces/default/configmaps/none").status != 429:
            assert len(connections) < 100
            connections.append(connection := harness.server.connect(None))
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
        causes += (
            [error_details["RetryInfo"].retry_delay.seconds] if "RetryInfo" in error_details else []
        )
        return int(error_details["ErrorInfo"].metadata["httpCode"]), [], [error.details(), *causes]
    return 200, [value for key, value in harness.plain.headers if key == "warning"], []


def test_unenforced_network_policy_gets_a_warning(harness: Harness) -> None:
    warning = "NetworkPolicies are not enforced: the cluster has no node that runs containers"
    policy = {"metadata": {**SCOPE, "generateName": "closed-"}}
    harness.admin("networking.v1.NetworkPolicies/Create", policy)
    assert [value for key, value in harness.admin.headers if key == "warning"] == [warning]
    path = f"/apis/networking.k8s.io/v1/namespaces/{SCOPE['namespace']}/networkpolicies"
    assert harness.rest.request("POST", path, policy).warnings == (warning,)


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
