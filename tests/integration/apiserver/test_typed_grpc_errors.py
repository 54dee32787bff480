"""The errors, size limits and warnings of the typed gRPC services."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from pybernetes.schema.wire_parts import delimited
from tests.support.apiserver_process import (
    BOB_TOKEN,
)
from tests.support.typed_client import details, rpc_error
from tests.support.typed_harness import (
    CUSTOM,
    MAPS,
    SCOPE,
    Harness,
    running_harness,
    token_of,
)

ANY_MAPS = {"version": "v1", "resource": "configmaps"}


@pytest.fixture(scope="module")
def harness(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Harness]:
    with running_harness(tmp_path_factory.mktemp("typed")) as instance:
        yield instance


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


def test_sctp_gives_a_warning_and_ipv6_an_error_over_both_protocols(harness: Harness) -> None:
    sctp = {"protocol": "SCTP"}
    text = "SCTP is not supported; this port will receive no traffic"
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


def test_unenforced_network_policy_gets_a_warning(harness: Harness) -> None:
    warning = "NetworkPolicies are not enforced: the cluster has no node that runs containers"
    policy = {"metadata": {**SCOPE, "generateName": "closed-"}}
    harness.admin("networking.v1.NetworkPolicies/Create", policy)
    assert [value for key, value in harness.admin.headers if key == "warning"] == [warning]
    path = f"/apis/networking.k8s.io/v1/namespaces/{SCOPE['namespace']}/networkpolicies"
    assert harness.rest.request("POST", path, policy).warnings == (warning,)
