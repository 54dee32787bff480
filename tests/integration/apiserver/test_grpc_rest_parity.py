"""Every resource, subresource and verb is authorized, admitted and audited alike over both APIs.

That holds for a gRPC call in a batch too.
"""

import base64
import itertools
import json
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import grpc
import pytest

from pybernetes.cluster.pki import issuer
from pybernetes.component.rpc.batches.messages import headers_of, pairs_of
from pybernetes.component.rpc.server import STATUS_METADATA_KEY
from pybernetes.component.tls import TlsFiles
from pybernetes.contracts import batched_methods
from pybernetes.rpc.batches import v1_pb2 as batches_pb
from pybernetes.rpc.batches.v1_pb2_grpc import BatchesStub
from pybernetes.rpc.etcd import rpc_pb2, rpc_pb2_grpc
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.rpc.objects.v1_pb2_grpc import ObjectsStub
from tests.support import custom_resources
from tests.support.api_session import JSON, MERGE, STRATEGIC, ApiSession
from tests.support.apiserver_process import ADMIN, ApiServerProcess
from tests.support.waiting import until
from tests.support.webhook_server import WebhookServer

pytestmark = pytest.mark.timeout(300)

NAME = "probe"
NAMESPACE = "default"
BY_NAME = f"metadata.name={NAME}"
CLUSTER_ADMIN, TENANT, STREAMER = "everywhere", "tenant", "streamer"
"""Users with full access to the cluster, full access to NAMESPACE, and access to STREAMS only."""
STREAMS = ("attach", "exec", "log", "portforward", "proxy")
METHODS = {"get": "GET", "create": "POST", "update": "PUT", "patch": "PATCH", "delete": "DELETE"}
METHODS |= {"list": "GET", "watch": "GET", "deletecollection": "DELETE"}
ISSUED_TOKEN = "authentication.kubernetes.io/issued-credential-id"
COLLECTION_VERBS = ("list", "watch", "deletecollection")
OBJECTS = "/pybernetes.objects.v1.Objects/"
RBAC = "/apis/rbac.authorization.k8s.io/v1"
POLICY = {
    "kind": "Policy",
    "apiVersion": "audit.k8s.io/v1",
    "omitStages": ["RequestReceived"],
    "rules": [{"level": "None", "users": [ADMIN]}, {"level": "Metadata"}],
}
REQUIRED_FIELDS = {
    "customresourcedefinitions": {"spec": custom_resources.definition("probes")["spec"]},
    "apiservices": {"spec": {"group": "probe.example.com", "version": "v1"}},
    "widgets": {"spec": {"replicas": 1}},
}
"""Fields that the API server itself reads from stored objects."""
IDS = itertools.count()


@dataclass(frozen=True)
class Call:
    user: str
    verb: str
    group_version: str
    resource: str
    namespace: str = ""
    name: str = ""
    subresource: str = ""
    body: bytes = b"{}"
    patch_type: str = MERGE
    headers: tuple[tuple[str, str], ...] = ()


class Harness:
    """An API server with an audit log, and a mutating webhook that sees every write."""

    def __init__(self, server: ApiServerProcess, webhook: WebhookServer) -> None:
        self.server = server
        self.webhook = webhook
        self.admin = ApiSession(server)
        users = (CLUSTER_ADMIN, TENANT, STREAMER)
        self.sessions = {user: ApiSession(server, user) for user in users}
        self.channels = {user: channel(server.certificates[user], server.port) for user in users}

    def close(self) -> None:
        for each in (self.admin, *self.sessions.values(), *self.channels.values()):
            each.close()

    def rest(self, call: Call, audit_id: str) -> int:
        root = "apis" if "/" in call.group_version else "api"
        scope = ("namespaces", call.namespace) if call.namespace else ()
        parts = (root, call.group_version, *scope, call.resource, call.name, call.subresource)
        path = "/" + "/".join(filter(None, parts))
        session = self.sessions[call.user]
        method = METHODS[call.verb]
        session.headers = {"Audit-Id": audit_id, **dict(call.headers)}
        if call.verb == "watch":
            connection = self.server.connect(call.user)
            connection.request("GET", f"{path}?watch=1", headers=session.headers)
            with connection.getresponse() as response:
                connection.close()
                return response.status
        if method == "GET":
            return session.request(method, path).status
        body = None if method == "DELETE" else call.body
        content_type = call.patch_type if method == "PATCH" else JSON
        query = f"&fieldSelector={BY_NAME}" if call.verb == "deletecollection" else ""
        path += f"?dryRun=All{query}"
        return session.request(method, path, body, content_type=content_type).status

    def grpc(self, call: Call, audit_id: str) -> int:
        """Return the HTTP code of the error, or 200."""
        stub = ObjectsStub(self.channels[call.user])
        metadata = (("audit-id", audit_id), *call.headers)
        method, request = rpc_of(call)
        try:
            reply = getattr(stub, method)(request, metadata=metadata, timeout=60)
            if call.verb == "watch":
                next(reply)
                reply.cancel()
        except grpc.RpcError as error:
            return json.loads(dict(error.trailing_metadata())[STATUS_METADATA_KEY])["code"]
        return 200

    def batched(self, call: Call, audit_id: str) -> int:
        """Like `grpc`, for a call in a batch."""
        method, request = rpc_of(call)
        batched_call = batches_pb.Call(
            method=OBJECTS + method,
            request=request.SerializeToString(),
            metadata=headers_of((("audit-id", audit_id), *call.headers)),
        )
        batch = batches_pb.Calls(calls=[batched_call])
        _, answer = BatchesStub(self.channels[call.user]).Exchange(iter([batch]), timeout=60)
        (result,) = answer.results
        if not result.code:
            return 200
        return json.loads(dict(pairs_of(result.trailing_metadata))[STATUS_METADATA_KEY])["code"]

    def send(self, protocol: str, call: Call) -> tuple[str, int, list[Any]]:
        """Return the audit ID, the status code and the admission requests."""
        self.webhook.requests.clear()
        audit_id = f"call-{next(IDS)}"
        code = getattr(self, protocol)(call, audit_id)
        keys = ("operation", "kind", "resource", "subResource", "namespace", "name", "dryRun")
        admission_requests = [review["request"] for _, review in self.webhook.requests]
        admitted = [
            json.dumps([each["userInfo"]["username"], *map(each.get, keys)])
            for each in admission_requests
            # the API server updates statuses in the background
            if each["userInfo"]["username"] != "system:apiserver"
        ]
        return audit_id, 200 if code < 300 else code, sorted(admitted)

    def audit(self, ids: set[str]) -> dict[str, list[Any]]:
        """Wait until the requests are complete in the log; return their events."""

        def logged() -> list[Any]:
            lines = (self.server.directory / "audit.log").read_text().split("\n")[:-1]
            return [each for each in map(json.loads, lines) if each["auditID"] in ids]

        until(lambda: {e["auditID"] for e in logged() if e["stage"] == "ResponseComplete"}, ids)
        by_id: dict[str, list[Any]] = {}
        for event in logged():
            event["user"].pop("extra", None)
            if ISSUED_TOKEN in event.get("annotations", ()):
                event["annotations"][ISSUED_TOKEN] = "a new ID for each request"
            keys = ("stage", "verb", "user", "impersonatedUser", "objectRef", "annotations")
            record = {key: event.get(key) for key in keys}
            record["path"] = event["requestURI"].partition("?")[0]
            record["code"] = event["responseStatus"]["code"]
            by_id.setdefault(event["auditID"], []).append(record)
        return by_id

    def compare(self, calls: list[Call]) -> dict[Call, tuple[int, list[Any]]]:
        """Assert that both protocols agree; return the code and admission reviews of each call."""
        sent = {call: (self.send("rest", call), self.send("grpc", call)) for call in calls}
        batched = {call: self.send("batched", call) for call in calls if can_be_batched(call)}
        ids = {each[0] for pair in sent.values() for each in pair}
        audit = self.audit(ids | {each[0] for each in batched.values()})
        differences = []
        for call, (batched_id, *in_batch) in batched.items():
            _, (grpc_id, *alone) = sent[call]
            if (in_batch, audit[batched_id]) != (alone, audit[grpc_id]):
                differences.append(f"{call}\n  alone {alone}\n  in a batch {in_batch}")
        for call, ((rest_id, *over_rest), (grpc_id, *over_grpc)) in sent.items():
            expected = (over_rest, audit[rest_id])
            actual = (over_grpc, audit[grpc_id])
            if call.subresource in STREAMS and over_rest[0] != 403 and over_grpc[0] != 404:
                # REST opens the stream; gRPC does not support it and must have no side effects.
                record = audit[rest_id][-1]
                annotations = {
                    k: v for k, v in record["annotations"].items() if "authorization" in k
                }
                expected = [405, []], [{**record, "annotations": annotations, "code": 405}]
            if actual != expected:
                differences.append(f"{call}\n  REST {expected}\n  gRPC {actual}")
        assert not differences, f"{len(differences)} differ:\n" + "\n".join(differences[:10])
        return {call: over_grpc[1:] for call, (_, over_grpc) in sent.items()}


def channel(files: TlsFiles, port: int) -> grpc.Channel:
    pems = (path.read_bytes() for path in (files.ca, files.key, files.cert))
    return grpc.secure_channel(f"127.0.0.1:{port}", grpc.ssl_channel_credentials(*pems))


def can_be_batched(call: Call) -> bool:
    method, _ = rpc_of(call)
    return OBJECTS + method in batched_methods.OF_API_SERVER


def rpc_of(call: Call) -> tuple[str, Any]:
    group, _, version = call.group_version.rpartition("/")
    ref = pb.ResourceRef(group=group, version=version, resource=call.resource)
    ref.namespace = call.namespace
    ref.name = call.name
    ref.subresource = call.subresource
    dry = pb.WriteOptions(dry_run=True)
    deletion = b'{"dryRun": ["All"]}'
    kind = pb.PATCH_TYPE_MERGE if call.patch_type == MERGE else pb.PATCH_TYPE_STRATEGIC
    return {
        "get": ("Get", pb.GetRequest(ref=ref)),
        "list": ("List", pb.ListRequest(ref=ref)),
        "watch": ("Watch", pb.WatchRequest(ref=ref)),
        "create": ("Create", pb.CreateRequest(ref=ref, object=call.body, options=dry)),
        "update": ("Update", pb.UpdateRequest(ref=ref, object=call.body, options=dry)),
        "patch": ("Patch", pb.PatchRequest(ref=ref, type=kind, patch=call.body, options=dry)),
        "delete": ("Delete", pb.DeleteRequest(ref=ref, options=deletion)),
        "deletecollection": (
            "DeleteCollection",
            pb.DeleteCollectionRequest(
                ref=ref, options=deletion, selection={"field_selector": BY_NAME}
            ),
        ),
    }[call.verb]


def allow(_path: str, review: Any) -> Any:
    response = {"uid": review["request"]["uid"], "allowed": True}
    return {"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response}


def configure(harness: Harness) -> None:
    def create(path: str, name: str, **fields: Any) -> None:
        response = harness.admin.request("POST", path, {"metadata": {"name": name}, **fields})
        assert response.status == 201, response.body

    def bind(collection: str, user: str, role: str) -> None:
        role_ref = {"kind": "ClusterRole", "name": role}
        create(
            f"{RBAC}/{collection}",
            user,
            roleRef=role_ref,
            subjects=[{"kind": "User", "name": user}],
        )

    rule = {"apiGroups": ["*"], "resources": [f"*/{each}" for each in STREAMS], "verbs": ["*"]}
    create(f"{RBAC}/clusterroles", STREAMER, rules=[rule])
    bind("clusterrolebindings", STREAMER, STREAMER)
    bind("clusterrolebindings", CLUSTER_ADMIN, "cluster-admin")
    bind(f"namespaces/{NAMESPACE}/rolebindings", TENANT, "cluster-admin")
    scale = {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}
    version = custom_resources.version(subresources={"status": {}, "scale": scale})
    custom_resources.define(harness.server, "widgets", version)
    gadgets = custom_resources.definition("gadgets")
    create(
        custom_resources.DEFINITIONS,
        gadgets["metadata"]["name"],
        spec=gadgets["spec"] | {"scope": "Cluster"},
    )
    custom_resources.condition(harness.server, gadgets["metadata"]["name"], "Established")
    bundle = base64.b64encode(harness.webhook.files.ca.read_bytes()).decode()
    everything = {"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"]}
    hook = {
        "name": "all.example.com",
        "clientConfig": {"url": harness.webhook.url, "caBundle": bundle},
        "rules": [everything | {"resources": ["*/*"]}],
        "sideEffects": "None",
        "timeoutSeconds": 30,
        "admissionReviewVersions": ["v1"],
    }
    hooks = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations"
    create(hooks, "all", webhooks=[hook])


@pytest.fixture(scope="module")
def harness(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Harness]:
    directory = tmp_path_factory.mktemp("protocols")
    server = ApiServerProcess(directory, "pybernetes")
    for user in (CLUSTER_ADMIN, TENANT, STREAMER):
        server.certificates[user] = issuer.issue(
            issuer.make_ca(server.pki), user, [], [], server.pki
        )
    (directory / "policy.json").write_text(json.dumps(POLICY))
    server.flags = (
        f"--audit-policy-file={directory}/policy.json",
        f"--audit-log-path={directory}/audit.log",
    )
    with WebhookServer(tmp_path_factory.mktemp("webhook"), allow) as webhook:
        instance = Harness(server, webhook)
        try:
            server.start_store()
            server.start_apiserver()
            configure(instance)
            yield instance
        finally:
            instance.close()
            server.stop_all()


def discovered(harness: Harness) -> Iterator[tuple[str, Any, list[str]]]:
    """Yield each resource of each group version, with the names of its subresources."""
    groups = harness.admin.request("GET", "/apis").body["groups"]
    for version in ["v1", *(v["groupVersion"] for group in groups for v in group["versions"])]:
        root = "apis" if "/" in version else "api"
        api_resources = harness.admin.request("GET", f"/{root}/{version}").body["resources"]
        names = [each["name"].partition("/") for each in api_resources]
        for resource in api_resources:
            if "/" not in resource["name"]:
                parts = [sub for parent, _, sub in names if parent == resource["name"] and sub]
                yield version, resource, parts


@pytest.fixture(scope="module")
def resources(harness: Harness) -> list[tuple[str, Any, list[str]]]:
    """Return discovery, after storing an object NAME of each resource, bypassing validation."""
    all_resources = list(discovered(harness))
    with grpc.insecure_channel(f"127.0.0.1:{harness.server.store_port}") as store:
        # the preferred version is written last
        for version, resource, _ in reversed(all_resources):
            if "watch" not in resource["verbs"]:
                continue
            namespace = NAMESPACE if resource["namespaced"] else ""
            meta = {"name": NAME, "uid": NAME, "creationTimestamp": "2026-01-01T00:00:00Z"}
            meta |= {"namespace": namespace} if namespace else {}
            tree = {"kind": resource["kind"], "apiVersion": version, "metadata": meta}
            tree |= REQUIRED_FIELDS.get(resource["name"], {})
            parts = (version.rpartition("/")[0], resource["name"], namespace, NAME)
            key = "/registry/" + "/".join(filter(None, parts))
            put = rpc_pb2.PutRequest(
                key=key.encode(), value=json.dumps(tree, separators=(",", ":")).encode()
            )
            rpc_pb2_grpc.KVStub(store).Put(put)
    return all_resources


def calls_to(version: str, resource: Any, subresources: list[str]) -> Iterator[Call]:
    namespace = NAMESPACE if resource["namespaced"] else ""
    body = json.dumps({"metadata": {"name": NAME}}).encode()
    base = Call(CLUSTER_ADMIN, "", version, resource["name"], namespace, NAME, body=body)
    invalid_subresources = (
        "unknown",
        next(each for each in ("proxy", "token") if each not in subresources),
    )
    if resource["name"] == "namespaces":  # over REST these would name resources in the namespace
        invalid_subresources = ()
    for verb in METHODS:
        name = "" if verb in (*COLLECTION_VERBS, "create") else NAME
        yield replace(base, verb=verb, name=name)
        if not namespace:  # a RoleBinding must not reach a cluster-scoped resource
            yield replace(base, user=TENANT, verb=verb, name=name, namespace=NAMESPACE)
        if verb in COLLECTION_VERBS:
            continue
        for subresource in (*subresources, *invalid_subresources):
            user = STREAMER if subresource in STREAMS else CLUSTER_ADMIN
            yield replace(base, user=user, verb=verb, subresource=subresource)
    yield replace(base, verb="create")
    yield replace(base, verb="update", name="")
    yield replace(base, verb="patch", patch_type=STRATEGIC)
    yield replace(base, verb="get", namespace="")
    for verb in ("watch", "delete"):
        yield replace(base, user=STREAMER, verb=verb, name="" if verb == "watch" else NAME)


def test_every_resource_subresource_and_verb_matches_rest(
    harness: Harness, resources: list[Any]
) -> None:
    results = harness.compare([call for each in resources for call in calls_to(*each)])
    assert {"pods", "nodes", "widgets", "gadgets"} <= {call.resource for call in results}
    assert {code for code, _ in results.values()} >= {200, 403, 404, 405, 415, 422}
    assert [call for call, (code, _) in results.items() if code >= 500] == []
    admitted = {
        (call.resource, call.subresource)
        for call, (_, admission_requests) in results.items()
        if admission_requests
    }
    assert admitted >= {("pods", ""), ("pods", "eviction"), ("widgets", "status"), ("gadgets", "")}
    allowed = {call.user for call, (code, _) in results.items() if code == 200}
    assert allowed == {CLUSTER_ADMIN}


@pytest.mark.usefixtures("resources")
def test_impersonation_matches_rest(harness: Harness) -> None:
    call = Call(CLUSTER_ADMIN, "delete", "v1", "configmaps", NAMESPACE, NAME)
    jo = ("impersonate-user", "jo")
    masters = ("impersonate-group", "system:masters")
    expected = {
        replace(call, headers=(jo,)): 403,
        replace(call, headers=(jo, masters)): 200,
        replace(call, headers=(masters,)): 400,
        replace(call, headers=(("impersonate-user", TENANT),)): 200,
        replace(call, headers=(("impersonate-user", "system:anonymous"),)): 403,
        replace(call, headers=(("impersonate-user", "system:serviceaccount:a:b"),)): 403,
        replace(call, headers=(jo,), user=TENANT): 403,
    }
    assert {call: code for call, (code, _) in harness.compare([*expected]).items()} == expected


@pytest.mark.parametrize(
    ("call", "code"),
    [
        *((Call(STREAMER, verb, "v1", "pods", NAMESPACE, "", "proxy"), 405) for verb in METHODS),
        *((Call(CLUSTER_ADMIN, verb, "v1", "pods", NAMESPACE), 405) for verb in ("get", "delete")),
        (Call(CLUSTER_ADMIN, "list", "v1", "pods", NAMESPACE, subresource="status"), 405),
        (Call(CLUSTER_ADMIN, "get", "v1", "pods", name=f"{NAMESPACE}/{NAME}"), 400),
        (Call(TENANT, "create", "v1", "namespaces", name=NAMESPACE), 405),
    ],
)
def test_object_ref_without_an_equivalent_rest_path_is_rejected(
    harness: Harness, call: Call, code: int
) -> None:
    assert harness.send("grpc", call)[1:] == (code, [])


def test_certificate_from_another_ca_is_rejected_on_both_ports(
    harness: Harness, tmp_path: Path
) -> None:
    files = issuer.issue(issuer.make_ca(tmp_path), "mallory", ["system:masters"], [], tmp_path)
    files = replace(files, ca=harness.server.certificates[ADMIN].ca)
    request = pb.ListRequest(ref=pb.ResourceRef(version="v1", resource="secrets"))
    for port in (harness.server.port, harness.server.grpc_port):
        with channel(files, port) as grpc_channel, pytest.raises(grpc.RpcError) as raised:
            ObjectsStub(grpc_channel).List(request, timeout=60)
        assert raised.value.code() in (
            grpc.StatusCode.UNAUTHENTICATED,
            grpc.StatusCode.UNAVAILABLE,
        )


def test_loopback_endpoints_are_rejected_over_rest_and_grpc(harness: Harness) -> None:
    def create_call(ip: str) -> Call:
        tree = {
            "metadata": {"name": "a"},
            "addressType": "IPv4",
            "endpoints": [{"addresses": [ip]}],
        }
        body = json.dumps(tree).encode()
        return Call(TENANT, "create", "discovery.k8s.io/v1", "endpointslices", NAMESPACE, body=body)

    results = harness.compare([create_call("127.0.0.1"), create_call("10.0.0.1")])
    assert [code for code, _ in results.values()] == [422, 200]


def test_admission_sees_a_namespace_set_only_in_the_object(harness: Harness) -> None:
    body = json.dumps({"metadata": {"name": "a", "namespace": NAMESPACE}}).encode()
    _, code, (review,) = harness.send(
        "grpc", Call(CLUSTER_ADMIN, "create", "v1", "secrets", body=body)
    )
    assert (code, json.loads(review)[-3]) == (200, NAMESPACE)
