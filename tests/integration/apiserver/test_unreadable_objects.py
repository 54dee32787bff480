"""An unreadable object is reported and can be deleted by an admin; everything else is served."""

import base64
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
import orjson
import pytest
import yaml

from pybernetes.client.calls import api_error
from pybernetes.cluster import plan
from pybernetes.cluster.pki import layout
from pybernetes.component.rpc.channel import dial
from pybernetes.component.tls import TlsFiles, channel_credentials
from pybernetes.machinery import errors
from pybernetes.pytest import Clusters
from pybernetes.rpc.etcd import rpc_pb2 as etcd
from pybernetes.rpc.etcd.rpc_pb2_grpc import KVStub
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.rpc.objects.v1_pb2_grpc import ObjectsStub
from tests.support.apiserver_process import ADMIN, BOB, ApiServerProcess, running_apiserver
from tests.support.local_cluster import LocalCluster
from tests.support.waiting import until, until_logged

pytestmark = pytest.mark.invariant

OPTION = "ignoreStoreReadErrorWithClusterBreakingPotential"
UNSAFE = {OPTION: True}
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
MERGE = {"Content-Type": "application/merge-patch+json"}


@pytest.fixture
def server(tmp_path: Path) -> Iterator[ApiServerProcess]:
    with running_apiserver(tmp_path, "pybernetes") as process:
        yield process


def put(server: ApiServerProcess, values: dict[bytes, bytes]) -> None:
    with grpc.insecure_channel(f"127.0.0.1:{server.store_port}") as channel:
        for key, value in values.items():
            KVStub(channel).Put(etcd.PutRequest(key=key, value=value), timeout=30)


def stored_values(server: ApiServerProcess, prefix: bytes) -> dict[bytes, bytes]:
    with grpc.insecure_channel(f"127.0.0.1:{server.store_port}") as channel:
        request = etcd.RangeRequest(key=prefix, range_end=prefix + b"\xff")
        return {kv.key: kv.value for kv in KVStub(channel).Range(request, timeout=30).kvs}


def request_ok(server: ApiServerProcess, method: str, path: str, body: Any = None) -> Any:
    status, response = server.request(
        method, path, body, headers=MERGE if method == "PATCH" else {}
    )
    assert status < 300, response
    return response


def read_error(server: ApiServerProcess, method: str, path: str, body: Any = None) -> str:
    status, response = server.request(method, path, body)
    assert (status, response.get("reason")) == (500, "StorageReadError"), response
    return response["message"]


def restart(server: ApiServerProcess) -> None:
    server.kill("apiserver")
    server.start_apiserver()


def config_maps(server: ApiServerProcess, namespace: str, *names: str) -> str:
    server.add_namespace(namespace)
    path = f"/api/v1/namespaces/{namespace}/configmaps"
    for name in names:
        request_ok(server, "POST", path, {"metadata": {"name": name}})
    return path


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("garbage", b"\xff\x00 garbage"),
        ("empty", b""),
        ("array", b"[]"),
        ("cut", b'{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":"bad"'),
        ("no-metadata", b'{"kind":"ConfigMap","apiVersion":"v1"}'),
        ("kind", b'{"kind":"Pod","apiVersion":"v1","metadata":{"name":"bad"}}'),
        ("utf-8", b'{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":"bad"},"x":"\xff"}'),
        ("encrypted", b"k8s:enc:aesgcm:v1:lost:1234"),
    ],
)
def test_corrupt_object_is_reported_and_not_treated_as_deleted(
    kube: ApiServerProcess, name: str, value: bytes
) -> None:
    path = config_maps(kube, name, "bad", "good")
    key = f"/registry/configmaps/{name}/bad"
    version = request_ok(kube, "GET", path)["metadata"]["resourceVersion"]
    with kube.watch(f"{path}?watch=1&resourceVersion={version}") as events:
        put(kube, {key.encode(): value})
        request_ok(kube, "PATCH", f"{path}/good", {"data": {"a": "b"}})
        kind, changed = next(events)
        assert (kind, changed["metadata"]["name"]) == ("MODIFIED", "good")
    body = {"metadata": {"name": "bad"}}
    for request in (
        ("GET", f"{path}/bad"),
        ("GET", path),
        ("GET", "/api/v1/configmaps"),
        ("DELETE", f"{path}/bad"),
        ("DELETE", path),
        ("PUT", f"{path}/bad", body),
        ("GET", f"{path}?watch=1"),
    ):
        assert key in read_error(kube, *request)
    assert len(request_ok(kube, "GET", f"{path}?fieldSelector=metadata.name=good")["items"]) == 1
    request_ok(kube, "GET", "/api/v1/namespaces/kube-system/configmaps")
    gauge = 'apiserver_storage_unreadable_objects{group="",resource="configmaps"}'
    assert f"{gauge} 1.0" in request_ok(kube, "GET", "/metrics")
    until_logged(lambda: kube.log("apiserver"), key)

    request_ok(kube, "DELETE", f"{path}/bad?{OPTION}=true")
    assert [each["metadata"]["name"] for each in request_ok(kube, "GET", path)["items"]] == ["good"]
    assert f"{gauge} 0.0" in request_ok(kube, "GET", "/metrics")
    with kube.watch(f"{path}?watch=1&resourceVersion={version}") as events:
        kind, status = next(events)
        assert (kind, status["code"]) == ("ERROR", 410)  # the client relists


async def test_unsafe_deletion_needs_its_own_verb(kube: ApiServerProcess) -> None:
    path = config_maps(kube, "rights", "readable")
    put(kube, {b"/registry/configmaps/rights/%b" % name: b"?" for name in (b"rest", b"grpc")})
    rbac = "/apis/rbac.authorization.k8s.io/v1/namespaces/rights"

    def grant(name: str, verb: str) -> None:
        rule = {"apiGroups": [""], "resources": ["configmaps"], "verbs": [verb]}
        request_ok(kube, "POST", f"{rbac}/roles", {"metadata": {"name": name}, "rules": [rule]})
        binding = {
            "metadata": {"name": name},
            "roleRef": {"kind": "Role", "name": name},
            "subjects": [{"kind": "User", "name": BOB}],
        }
        request_ok(kube, "POST", f"{rbac}/rolebindings", binding)

    ref = pb.ResourceRef(version="v1", resource="configmaps", namespace="rights", name="grpc")
    request = pb.DeleteRequest(ref=ref, options=orjson.dumps(UNSAFE))
    address = f"127.0.0.1:{kube.grpc_port}"
    async with dial(address, kube.certificates[ADMIN]) as channel:
        with pytest.raises(grpc.aio.AioRpcError) as raised:
            await ObjectsStub(channel).Get(pb.GetRequest(ref=ref))
        assert isinstance(api_error(raised.value), errors.StorageReadError)
    async with dial(address, kube.certificates[BOB]) as channel:
        grant("delete", "delete")
        status, response = kube.request("DELETE", f"{path}/rest", UNSAFE, user=BOB)
        assert status == 403
        assert "cannot unsafe-delete-ignore-read-errors" in response["message"]
        with pytest.raises(grpc.aio.AioRpcError) as raised:
            await ObjectsStub(channel).Delete(request)
        assert isinstance(api_error(raised.value), errors.Forbidden)
        for url, options in (
            (f"{path}/readable", UNSAFE),
            (f"{path}/rest", {**UNSAFE, "dryRun": ["All"]}),
            (f"{path}/rest", {**UNSAFE, "gracePeriodSeconds": 0}),
            (path, UNSAFE),
        ):
            assert kube.request("DELETE", url, options)[0] == 422

        grant("unsafe", "unsafe-delete-ignore-read-errors")
        assert kube.request("DELETE", f"{path}/rest", UNSAFE, user=BOB)[0] == 200
        await ObjectsStub(channel).Delete(request)
    assert list(stored_values(kube, b"/registry/configmaps/rights/")) == [
        b"/registry/configmaps/rights/readable"
    ]


def test_1_37_allows_a_dry_run_of_an_unsafe_deletion(server: ApiServerProcess) -> None:
    server.flags = ("--emulated-version=1.37",)
    restart(server)
    path = config_maps(server, "dry")
    key = b"/registry/configmaps/dry/a"
    put(server, {key: b"?"})
    assert server.request("DELETE", f"{path}/a?dryRun=All&{OPTION}=true")[0] == 200
    assert server.request("DELETE", f"{path}/a", {**UNSAFE, "dryRun": ["All"]})[0] == 200
    assert list(stored_values(server, key)) == [key]


@pytest.mark.parametrize("damage", ["garbage", "wrong types"])
def test_server_starts_with_every_object_corrupt(server: ApiServerProcess, damage: str) -> None:
    server.flags = ("--enable-priority-and-fairness=true",)
    restart(server)
    schemas = b"/registry/flowcontrol.apiserver.k8s.io/flowschemas/"
    until(lambda: bool(stored_values(server, schemas)), what="there are FlowSchemas")
    request_ok(server, "POST", CRDS, crd("all", "v1"))
    config_maps(server, "other", "a")

    def damaged(value: bytes) -> bytes:
        if damage == "garbage" or not value.startswith(b"{"):
            return b"\xff"
        tree = orjson.loads(value)
        intact_keys = ("kind", "apiVersion", "metadata")
        return orjson.dumps(
            {name: part if name in intact_keys else 5 for name, part in tree.items()}
        )

    values = {key: damaged(value) for key, value in stored_values(server, b"/registry/").items()}
    malformed_keys = (
        b"/registry/apps",
        b"/registry/pods",
        b"/registry/pods/x",
        b"/registry/pods/a/\xff",
    )
    put(server, {**values, **dict.fromkeys(malformed_keys, b"?")})
    assert request_ok(server, "GET", "/readyz") == "ok"
    restart(server)
    assert request_ok(server, "GET", "/readyz") == "ok"
    path = config_maps(server, "new", "a")
    assert len(request_ok(server, "GET", path)["items"]) == 1
    request_ok(server, "GET", "/metrics")


def test_dependents_of_an_unreadable_owner_stay_until_it_is_deleted(pyb_factory: Clusters) -> None:
    with pyb_factory.in_processes() as up:
        cluster = LocalCluster.of(up.spec)

        def create(kind: str, name: str, **metadata: Any) -> dict[str, str]:
            tree = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, **metadata}}
            created = cluster.kubectl("create", "-f", "-", "-o", "json", stdin=yaml.safe_dump(tree))
            return {**tree, "name": name, "uid": orjson.loads(created)["metadata"]["uid"]}

        def owned_by(owner: dict[str, str]) -> list[dict[str, str]]:
            return [{key: owner[key] for key in ("apiVersion", "kind", "name", "uid")}]

        def names() -> list[str]:
            return cluster.kubectl("get", "configmaps", "-o", "name").split()

        create("ConfigMap", "dependent", ownerReferences=owned_by(create("Secret", "owner")))
        pki = up.spec.pki / layout.STORE_CA_DIRECTORY
        client = pki / layout.STORE_CLIENT
        tls = TlsFiles(pki / "ca.crt", client.with_suffix(".crt"), client.with_suffix(".key"))
        (store,) = (each.health for each in plan.processes(up.spec) if each.name == "store-1")
        with grpc.secure_channel(store, channel_credentials(tls)) as channel:
            garbage = etcd.PutRequest(key=b"/registry/secrets/default/owner", value=b"?")
            KVStub(channel).Put(garbage, timeout=30)
        cluster.kill("controller")
        absent = {"apiVersion": "v1", "kind": "Secret", "name": "absent", "uid": "1"}
        create("ConfigMap", "garbage", ownerReferences=owned_by(absent))
        until(lambda: "configmap/garbage" not in names(), what="the garbage collector works")
        assert "configmap/dependent" in names()

        cluster.kubectl(
            "delete", "--raw", f"/api/v1/namespaces/default/secrets/owner?{OPTION}=true"
        )
        until(lambda: "configmap/dependent" not in names(), what="the dependent is collected")


def encrypt_with(server: ApiServerProcess, *keys: str) -> None:
    key_entries = [
        {"name": key, "secret": base64.b64encode(key.encode() * 16).decode()} for key in keys
    ]
    tree = {
        "kind": "EncryptionConfiguration",
        "apiVersion": "apiserver.config.k8s.io/v1",
        "resources": [{"resources": ["secrets"], "providers": [{"aescbc": {"keys": key_entries}}]}],
    }
    file = server.directory / "encryption.yaml"
    file.write_text(yaml.safe_dump(tree))
    server.flags = (
        f"--encryption-provider-config={file}",
        "--encryption-provider-config-automatic-reload",
    )


def test_encryption_key_rotation_handles_a_prematurely_removed_key(
    server: ApiServerProcess,
) -> None:
    path = "/api/v1/namespaces/default/secrets"
    encrypt_with(server, "k1")
    restart(server)
    rotated, _ = (
        request_ok(server, "POST", path, {"metadata": {"name": name}, "data": {"a": "Yg=="}})
        for name in ("rotated", "forgotten")
    )
    encrypt_with(server, "k2", "k1")
    restart(server)
    request_ok(server, "PUT", f"{path}/rotated", rotated)
    encrypt_with(server, "k2")
    restart(server)
    assert request_ok(server, "GET", f"{path}/rotated")["data"] == {"a": "Yg=="}
    message = read_error(server, "GET", path)
    assert "/registry/secrets/default/forgotten" in message
    assert "k8s:enc:aescbc:v1:k1" in message
    assert "default/rotated" not in message + server.log("apiserver")

    encrypt_with(server, "k2", "k1")
    until(lambda: server.request("GET", path)[0] == 200, what="the key is used again")
    assert [each["data"] for each in request_ok(server, "GET", path)["items"]] == [
        {"a": "Yg=="}
    ] * 2
    version = rotated["metadata"]["resourceVersion"]
    old = f"{path}?resourceVersionMatch=Exact&resourceVersion={version}"
    assert len(request_ok(server, "GET", old)["items"]) == 1


def crd(group: str, *versions: str) -> dict[str, Any]:
    """Return a CRD whose last version is the storage version."""
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"depth": {"type": "integer"}}}}
    return {
        "metadata": {"name": f"wells.{group}.example.com"},
        "spec": {
            "group": f"{group}.example.com",
            "scope": "Namespaced",
            "names": {"plural": "wells", "kind": "Well"},
            "versions": [
                {"name": name, "served": True, "storage": name == versions[-1], "schema": schema}
                for name in versions
            ],
        },
    }


def create_wells(server: ApiServerProcess, group: str, *names: str) -> tuple[str, str]:
    """Store objects in v1, then make v2 the storage version; return the paths of CRD and v2."""
    crd_path = f"{CRDS}/wells.{group}.example.com"
    path = f"/apis/{group}.example.com/%s/namespaces/default/wells"
    request_ok(server, "POST", CRDS, crd(group, "v1"))
    until(lambda: server.request("GET", path % "v1")[0] == 200, what="the CRD is served")
    for name in names:
        well = {"apiVersion": f"{group}.example.com/v1", "kind": "Well", "depth": 12}
        request_ok(server, "POST", path % "v1", {**well, "metadata": {"name": name}})
    request_ok(server, "PATCH", crd_path, crd(group, "v1", "v2"))
    until(lambda: server.request("GET", path % "v2")[0] == 200, what="v2 is served")
    return crd_path, path % "v2"


def test_crd_versions_migrate_and_a_removed_version_is_not_fatal(
    server: ApiServerProcess,
) -> None:
    crd_path, path = create_wells(server, "gone", "put", "patched", "left", "lost")
    before = request_ok(server, "GET", f"{path}/put")
    migrated = request_ok(server, "PUT", f"{path}/put", before)
    assert migrated["metadata"]["generation"] == before["metadata"]["generation"]
    assert request_ok(server, "PUT", f"{path}/put", migrated) == migrated
    request_ok(server, "PATCH", f"{path}/patched", {})
    request_ok(server, "PATCH", f"{crd_path}/status", {"status": {"storedVersions": ["v2"]}})
    request_ok(server, "PATCH", crd_path, crd("gone", "v2"))
    for _ in range(2):
        assert [
            request_ok(server, "GET", f"{path}/{name}")["depth"] for name in ("put", "patched")
        ] == [12, 12]
        for request in (("GET", f"{path}/left"), ("GET", path), ("DELETE", f"{path}/left")):
            message = read_error(server, *request)
            assert "/registry/gone.example.com/wells/default/left" in message
            assert "invalid group/version: gone.example.com/v1" in message
        since = before["metadata"]["resourceVersion"]
        with server.watch(f"{path}?watch=1&resourceVersion={since}") as events:
            assert next(events)[1]["code"] == 410
        restart(server)

    request_ok(server, "DELETE", f"{path}/lost", UNSAFE)
    request_ok(server, "DELETE", crd_path)
    prefix = b"/registry/gone.example.com/"
    until(lambda: len(stored_values(server, prefix)) == 1, what="the readable objects are deleted")
    condition = request_ok(server, "GET", crd_path)["status"]["conditions"][-1]
    assert condition["reason"] == "InstanceDeletionFailed"
    assert "wells/default/left" in condition["message"]
    restart(server)
    request_ok(server, "PATCH", crd_path, crd("gone", "v1", "v2"))
    until(lambda: server.request("GET", crd_path)[0] == 404, what="the CRD is deleted")
    assert stored_values(server, prefix) == {}


def test_an_object_whose_conversion_fails_can_be_deleted(kube: ApiServerProcess) -> None:
    crd_path, path = create_wells(kube, "hooked", "old")
    service = {"namespace": "default", "name": "absent"}
    webhook = {"conversionReviewVersions": ["v1"], "clientConfig": {"service": service}}
    request_ok(
        kube,
        "PATCH",
        crd_path,
        {"spec": {"conversion": {"strategy": "Webhook", "webhook": webhook}}},
    )
    key = "/registry/hooked.example.com/wells/default/old"
    status, response = kube.request("GET", path)
    assert (status, response["details"]["causes"][0]["field"]) == (500, key)
    until_logged(lambda: kube.log("apiserver"), key)
    counter = 'apiserver_storage_decode_errors_total{group="hooked.example.com",resource="wells"}'
    assert f"{counter} 1.0" in request_ok(kube, "GET", "/metrics")
    assert kube.request("DELETE", f"{path}/old")[0] == 500
    request_ok(kube, "DELETE", f"{path}/old", UNSAFE)
    assert request_ok(kube, "GET", path)["items"] == []
