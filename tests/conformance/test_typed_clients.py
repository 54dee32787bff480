"""Every kind round-trips through protobuf, the encoding that typed Go clients use."""

from copy import deepcopy
from pathlib import Path
from typing import Any

import pytest

from pybernetes.machinery.releases import NEWEST
from pybernetes.schema import nulls, scheme
from tests.support.api_session import MERGE, SERVER_CONDITIONS, ApiSession
from tests.support.apiserver_process import ApiServerProcess
from tests.support.kube_messages import decode_body, encode_body
from tests.support.sample_kinds import SampleKind, sample_kinds

KINDS = sample_kinds(Path(__file__).parent / "kinds.yaml", NEWEST)
PROTOBUF = "application/vnd.kubernetes.protobuf"
ORPHAN = {"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Orphan"}


def protobuf_request(
    kube: ApiServerProcess, method: str, path: str, body: Any = None
) -> tuple[int, Any]:
    raw = encode_body(deepcopy(body)) if body is not None else None  # which normalises in place
    headers = {"Accept": f"{PROTOBUF},application/json", "Content-Type": PROTOBUF}
    response, payload = kube.exchange(method, path, raw, headers=headers)
    return response.status, decode_body(payload)


@pytest.mark.sampled
@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.resource)
def test_kind_round_trips_through_protobuf(
    api: ApiSession, kube: ApiServerProcess, kind: SampleKind, namespace: str
) -> None:
    collection = kind.collection(namespace)
    body = kind.make(7, namespace, typed="true")
    path = f"{collection}/{body['metadata']['name']}"
    name = api.get(collection)["kind"].removesuffix("List")
    body |= {"apiVersion": kind.group_version, "kind": name}
    status, created = protobuf_request(kube, "POST", collection, body)
    assert (status, created["metadata"]["labels"]["typed"]) == (201, "true")
    as_json = api.get_settled(path)
    if kind.plural in SERVER_CONDITIONS:  # the server has updated its status meanwhile
        created = protobuf_request(kube, "GET", path)[1]
    assert created == protobuf_request(kube, "GET", path)[1]
    group, _, version = kind.group_version.rpartition("/")
    with_nulls = nulls.with_nulls(scheme.load().kind(group, version, name), created)
    assert {**with_nulls, "status": {}} == {**as_json, "status": {}}
    created["metadata"].setdefault("annotations", {})["typed"] = "twice"
    status, updated = protobuf_request(kube, "PUT", path, created)
    assert (status, updated["metadata"]["annotations"]["typed"]) == (200, "twice")
    assert {**updated, "metadata": {}} == {**created, "metadata": {}}
    _, response = protobuf_request(kube, "GET", f"{collection}?labelSelector=typed")
    assert {**updated, **response["items"][0]} == updated
    status, deleted = protobuf_request(kube, "DELETE", path, ORPHAN)
    assert status == 200
    assert deleted.get("status") == "Success" or "deletionTimestamp" in deleted["metadata"]
    api.request("PATCH", path, {"metadata": {"finalizers": None}}, content_type=MERGE)
