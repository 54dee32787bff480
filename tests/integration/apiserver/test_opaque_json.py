"""Opaque JSON comes back as it was sent. `make differential` compares it with kube-apiserver."""

import json
from random import Random

import pytest

from pybernetes.api.resource_v1 import DeviceClass, ResourceClaim
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.rpc.channel import dial
from pybernetes.formats import go_marshal
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.rpc.objects import v1_pb2_grpc as pb_grpc
from pybernetes.schema.opaque import Opaque
from pybernetes.services.apiserver.wire import protobuf
from tests.support.apiserver_process import ADMIN, ApiServerProcess

REVISIONS = "/apis/apps/v1/namespaces/default/controllerrevisions"
CLASSES = "/apis/resource.k8s.io/v1/deviceclasses"
CLAIMS = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims"
TEMPLATES = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaimtemplates"
CONFIG = b'{"config":[{"opaque":{"driver":"example.com","parameters":%b}}]}'
CONTENT = {
    REVISIONS: b'"revision":1,"data":%b',
    CLASSES: b'"spec":' + CONFIG,
    CLAIMS: b'"spec":{"devices":%b}' % CONFIG,
    TEMPLATES: b'"spec":{"spec":{"devices":%b}}' % CONFIG,
}
TEXT = b'{ "run": "a && b \\u003e \\u00e9",\n  "cpu": 1.50, "args": [] }'
AS_PROTOBUF = {"Accept": protobuf.MEDIA_TYPE}
AS_TABLE = {"Accept": "application/json;as=Table;v=v1;g=meta.k8s.io"}
LABEL = {"metadata": {"labels": {"a": "b"}}}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """A server that keeps the stored spelling of a value, unless the value changes."""
    directory = tmp_path_factory.mktemp("opaque")
    server = ApiServerProcess(directory, "pybernetes", flags=("--strict=false",))
    with server.running():
        yield server


def body(collection, name, text):
    metadata = {"name": name, "finalizers": ["example.com/a"]}
    return b'{"metadata":%b,%b}' % (json.dumps(metadata).encode(), CONTENT[collection] % text)


def send(server, method, path, content=None, **headers):
    response, raw = server.exchange(method, path, content, headers=headers)
    assert response.status < 300, raw
    return raw


def patch(server, path, kind, content=LABEL):
    headers = {"Content-Type": f"application/{kind}-patch+json"}
    return server.request("PATCH", path, content, headers=headers)


def first_event(server, collection, name, headers):
    connection = server.connect()
    try:
        path = f"{collection}?watch=1&fieldSelector=metadata.name%3D{name}"
        connection.request("GET", path, headers=headers)
        response = connection.getresponse()
        return response.read(int.from_bytes(response.read(4))) if headers else response.readline()
    finally:
        connection.close()


def random_text(random):
    scalars = ("a && b", "<é>", "\u2028", '"\\', " ", 1.0, 1e22, -3, None, True, [], {})
    value = {key: random.choice(scalars) for key in random.sample("abcde", 3)}
    value["nested"] = [dict(reversed(value.items()))]
    indent = random.choice((None, 1, "\t"))
    return json.dumps(value, indent=indent, ensure_ascii=random.random() < 0.5).encode()


@pytest.mark.parametrize("collection", CONTENT)
@pytest.mark.parametrize("seed", range(3))
def test_every_response_has_the_bytes_that_were_sent(server, collection, seed):
    text = random_text(Random(f"{collection} {seed}"))
    name = f"seed-{seed}"
    path = f"{collection}/{name}"
    exact = [
        send(server, "POST", collection, body(collection, name, text), **AS_PROTOBUF),
        send(server, "GET", path, **AS_PROTOBUF),
        send(server, "GET", collection, **AS_PROTOBUF),
        first_event(server, collection, name, AS_PROTOBUF),
        send(server, "DELETE", f"{path}?dryRun=All", **AS_PROTOBUF),
    ]
    assert [raw for raw in exact if text not in raw] == []
    compact = [
        send(server, "GET", path),
        send(server, "GET", collection),
        send(server, "GET", f"{path}?includeObject=Object", **AS_TABLE),
        send(server, "GET", f"{collection}?includeObject=Object", **AS_TABLE),
        first_event(server, collection, name, {}),
        go_marshal.compact(send(server, "GET", f"{path}?pretty=true")),
    ]
    assert [raw for raw in compact if go_marshal.compact(text) not in raw] == []


@pytest.mark.parametrize("collection", CONTENT)
def test_other_writes_and_a_kill_keep_the_bytes(server, collection):
    path = f"{collection}/kept"
    send(server, "POST", collection, body(collection, "kept", TEXT))
    assert patch(server, path, "merge")[0] == 200
    assert patch(server, path, "strategic-merge", {"metadata": {"labels": None}})[0] == 200
    assert server.request("PUT", path, server.request("GET", path)[1] | {"kind": ""})[0] == 200
    send(server, "DELETE", path)
    server.kill("apiserver")
    server.start_apiserver()
    assert TEXT in send(server, "GET", path, **AS_PROTOBUF)


def test_a_changed_value_gets_its_new_bytes(server):
    send(server, "POST", CLASSES, body(CLASSES, "changed", b'{"b": 1, "a": 1}'))
    text = b'{"b": true, "a": 1}'
    assert text in send(
        server, "PUT", f"{CLASSES}/changed", body(CLASSES, "changed", text), **AS_PROTOBUF
    )


def test_the_size_limit_counts_the_bytes_that_were_sent(server):
    largest = b'{"a":1}'.replace(b"1", b"1".ljust((10 << 10) - 6))
    send(server, "POST", CLASSES, body(CLASSES, "largest", largest))
    too_large = body(CLASSES, "too-large", largest.replace(b"1", b"11"))
    status, reply = server.request("POST", CLASSES, too_large)
    assert status == 422
    assert "parameters: Too long: may not be more than 10240 bytes" in reply["message"]


@pytest.mark.parametrize("depth", [300, 1020])
def test_the_depth_limit_counts_a_value_that_a_duplicate_field_hides(server, depth):
    name = f"depth-{depth}"
    send(server, "POST", REVISIONS, body(REVISIONS, name, b"{}"))
    text = b'{"a":%b,"a":1}' % (b"[" * depth + b"]" * depth)
    head = {"apiVersion": "apps/v1", "kind": "ControllerRevision", "metadata": {"name": name}}
    bodies = {
        "application/json": body(REVISIONS, name, text),
        protobuf.MEDIA_TYPE: protobuf.encode(head | {"data": Opaque({"a": 1}, text)}),
        "application/merge-patch+json": b'{"data":%b}' % text,
        "application/json-patch+json": b'[{"op":"add","path":"/data","value":%b}]' % text,
    }
    path = f"{REVISIONS}/{name}?fieldValidation=Ignore"
    for media_type, content in bodies.items():
        method = "PATCH" if "patch" in media_type else "PUT"
        status, reply = server.request(method, path, content, headers={"Content-Type": media_type})
        assert (media_type, status) == (media_type, 400)
        assert "exceeded max depth" in reply["message"]


async def test_a_client_can_copy_parameters_with_an_integer_beyond_64_bits(server):
    send(server, "POST", CLASSES, body(CLASSES, "huge", b'{"a":%d}' % 10**20))
    channel = dial(f"127.0.0.1:{server.grpc_port}", server.certificates[ADMIN])
    try:
        client = ObjectsClient(channel, field_manager="test")
        (config,) = (await client.get(DeviceClass, "huge")).spec.config
        opaque = {"driver": "example.com", "parameters": config.opaque.parameters}
        spec = {"config": [{"opaque": opaque}]}
        claim = {"metadata": {"name": "huge"}, "spec": {"devices": spec}}
        created = await client.create(ResourceClaim, claim, "default")
        patched = await client.patch(DeviceClass, "huge", {"spec": spec})
    finally:
        await channel.close()
    assert created.spec.devices.config[0].opaque.parameters == {"a": 10**20}
    assert patched.spec.config == (config,)


def test_a_policy_can_read_an_opaque_value(tmp_path):
    policies = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolic"
    rule = {"apiGroups": ["apps"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*"]}
    check = "type(object.data) == map && has(object.data.cpu) && object.data.cpu < 1.0"
    policy = {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": check}]}
    binding = {"policyName": "a", "validationActions": ["Deny"]}
    server = ApiServerProcess(tmp_path, "pybernetes")
    with server.running():
        send(server, "POST", f"{policies}ies", {"metadata": {"name": "a"}, "spec": policy})
        send(server, "POST", f"{policies}ybindings", {"metadata": {"name": "a"}, "spec": binding})
        send(server, "POST", REVISIONS, body(REVISIONS, "small", b'{"cpu": 0.5}'))
        status, reply = server.request("POST", REVISIONS, body(REVISIONS, "large", TEXT))
    assert status == 422
    assert "failed expression" in reply["message"]


async def test_by_default_only_the_rest_api_takes_a_new_spelling_for_a_change(tmp_path):
    server = ApiServerProcess(tmp_path, "pybernetes")
    claim = {"group": "resource.k8s.io", "version": "v1", "resource": "resourceclaims"}
    ref = pb.ResourceRef(**claim, namespace="default", name="a")
    with server.running():
        send(server, "POST", CLAIMS, body(CLAIMS, "a", TEXT))
        status, reply = patch(server, f"{CLAIMS}/a", "merge")
        assert status == 422
        assert "field is immutable" in reply["message"]

        channel = dial(f"127.0.0.1:{server.grpc_port}", server.certificates[ADMIN])
        try:
            for payload in (pb.PAYLOAD_JSON, pb.PAYLOAD_PROTOBUF):
                labels = json.dumps({"metadata": {"labels": {"a": str(payload)}}}).encode()
                request = pb.PatchRequest(ref=ref, patch=labels, payload=payload)
                response = await pb_grpc.ObjectsStub(channel).Patch(request, timeout=30)
                assert TEXT in response.object
        finally:
            await channel.close()
