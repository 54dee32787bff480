"""Every kind round-trips through protobuf, the encoding that typed Go clients use."""

from pathlib import Path
from typing import Any

import pytest

from tests.support.api_session import JUDGED, MERGE, ApiSession
from tests.support.apiserver_process import ApiServerProcess
from tests.support.kube_messages import closed, opened
from tests.support.sample_kinds import SampleKind, sample_kinds

KINDS = sample_kinds(Path(__file__).parent / "kinds.yaml")
PROTOBUF = "application/vnd.kubernetes.protobuf"
ORPHAN = {"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Orphan"}


def spoken(kube: ApiServerProcess, method: str, path: str, body: Any = None) -> tuple[int, Any]:
    raw = closed(body) if body is not None else None
    headers = {"Accept": f"{PROTOBUF},application/json", "Content-Type": PROTOBUF}
    response, said = kube.exchange(method, path, raw, headers=headers)
    return response.status, opened(said)


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.resource)
def test_a_kind_is_written_and_read_in_protobuf(
    api: ApiSession, kube: ApiServerProcess, kind: SampleKind, namespace: str
) -> None:
    collection = kind.collection(namespace)
    body = kind.make(7, namespace, typed="true")
    path = f"{collection}/{body['metadata']['name']}"
    name = api.get(collection)["kind"].removesuffix("List")
    body |= {"apiVersion": kind.group_version, "kind": name}
    status, made = spoken(kube, "POST", collection, body)
    assert (status, made["metadata"]["labels"]["typed"]) == (201, "true")
    whole = api.judged(path)
    if kind.plural in JUDGED:  # the server has updated its status meanwhile
        made = spoken(kube, "GET", path)[1]
    assert made == spoken(kube, "GET", path)[1]
    assert {**made, "status": {}} == {**whole, "status": {}}
    made["metadata"].setdefault("annotations", {})["typed"] = "twice"
    status, updated = spoken(kube, "PUT", path, made)
    assert (status, updated["metadata"]["annotations"]["typed"]) == (200, "twice")
    assert {**updated, "metadata": {}} == {**made, "metadata": {}}
    _, listed = spoken(kube, "GET", f"{collection}?labelSelector=typed")
    assert {**updated, **listed["items"][0]} == updated
    status, gone = spoken(kube, "DELETE", path, ORPHAN)
    assert status == 200
    assert gone.get("status") == "Success" or "deletionTimestamp" in gone["metadata"]
    api.ask("PATCH", path, {"metadata": {"finalizers": None}}, content_type=MERGE)
