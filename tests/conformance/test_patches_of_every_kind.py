"""Every kind accepts every patch type, and a patch's UID acts as a precondition."""

from pathlib import Path
from typing import Any

import pytest

from pybernetes.machinery.releases import NEWEST
from tests.support.api_session import (
    APPLY,
    JSON_PATCH,
    MERGE,
    STRATEGIC,
    ApiSession,
)
from tests.support.sample_kinds import SampleKind, sample_kinds

KINDS = sample_kinds(Path(__file__).parent / "kinds.yaml", NEWEST)
STRICT = "fieldValidation=Strict"


@pytest.mark.sampled
@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.resource)
def test_kind_accepts_every_patch_type(api: ApiSession, kind: SampleKind, namespace: str) -> None:
    collection = kind.collection(namespace)
    created = api.post(f"{collection}?{STRICT}", kind.make(3, namespace, first="true"))
    metadata = created["metadata"]
    path = f"{collection}/{metadata['name']}"
    spec = created.get("spec")
    identity = {key: metadata[key] for key in ("name", "namespace", "uid") if key in metadata}
    type_meta: dict[str, Any] = {"apiVersion": created["apiVersion"], "kind": created["kind"]}
    for number, patch_type in enumerate((STRATEGIC, MERGE, APPLY), 1):
        body = {**type_meta, "metadata": {**identity, "labels": {f"form-{number}": "patched"}}}
        options = f"{STRICT}&fieldManager=tester" + ("&force=true" if patch_type == APPLY else "")
        patched = api.patch(f"{path}?{options}", body, patch_type)
        assert patched["metadata"]["labels"][f"form-{number}"] == "patched"
        another = {**type_meta, "metadata": {**identity, "uid": "another"}}
        assert api.expect_error(422, "PATCH", f"{path}?{options}", another, content_type=patch_type)
    steps = [
        {"op": "test", "path": "/metadata/uid", "value": metadata["uid"]},
        {"op": "add", "path": "/metadata/labels/form-4", "value": "patched"},
        {"op": "remove", "path": "/metadata/labels/first"},
    ]
    patched = api.patch(f"{path}?{STRICT}", steps, JSON_PATCH)
    labels = {key: value for key, value in patched["metadata"]["labels"].items() if "form" in key}
    assert labels == {f"form-{number}": "patched" for number in range(1, 5)}
    assert "first" not in patched["metadata"]["labels"]
    assert patched.get("spec") == spec
    api.delete(path)
    api.request("PATCH", path, {"metadata": {"finalizers": None}}, content_type=MERGE)
