"""CRDs: strict field validation, OpenAPI publishing and status updates.

Source: Kubernetes' conformance suite, "FieldValidation", "CustomResourcePublishOpenAPI" and
"CustomResourceDefinition resources".
"""

from typing import Any

import pytest

from tests.support.api_session import APPLY, JSON_PATCH, ApiSession
from tests.support.custom_resources import (
    ANYTHING,
    DEFINITIONS,
    define,
    version,
)
from tests.support.waiting import until

EMBEDDED = {
    "type": "object",
    "x-kubernetes-embedded-resource": True,
    "properties": {
        "metadata": {"type": "object", "properties": {"name": {"type": "string"}}},
        "spec": {"type": "object"},
    },
}
PROPERTIES = {"foo": {"type": "string"}, "template": EMBEDDED}
CLOSED = {"type": "object", "properties": {"spec": {"type": "object", "properties": PROPERTIES}}}
OPEN = {
    "type": "object",
    "properties": {"spec": {**ANYTHING, "properties": PROPERTIES}},
}


@pytest.mark.parametrize(
    ("name", "schema", "text", "faults"),
    [
        ("inks", CLOSED, "spec: {foo: a}", []),
        ("pens", ANYTHING, "spec: {unknown: a, foo: a}", []),
        (
            "nibs",
            CLOSED,
            "unknown: a\nspec: {foo: a}",
            [".unknown: field not declared in schema"],
        ),
        (
            "jars",
            OPEN,
            "  unknown: a\nspec:\n  template: {apiVersion: v1, kind: A, metadata: {unknown: a}}",
            [
                ".metadata.unknown: field not declared in schema",
                ".spec.template.metadata.unknown: field not declared in schema",
            ],
        ),
        ("lids", OPEN, "spec:\n  foo: a\n  foo: b", ['line 7: key "foo" already set in map']),
    ],
)
def test_strict_apply_reports_unknown_and_duplicate_fields(
    api: ApiSession, name: str, schema: Any, text: str, faults: list[str]
) -> None:
    path = define(api.server, name, version(schema=schema))
    kind = name.title()[:-1]
    body = f"apiVersion: stable.example.com/v1\nkind: {kind}\nmetadata:\n  name: one\n{text}"
    options = "fieldManager=test&fieldValidation=Strict"
    response = api.request("PATCH", f"{path}/one?{options}", body.encode(), content_type=APPLY)
    message = response.body.get("message", "")
    assert [fault for fault in faults if fault not in message] == []
    assert (response.status == 201) == (not faults), message


@pytest.mark.core
def test_openapi_schema_is_published_only_for_served_versions(api: ApiSession) -> None:
    schema = {**CLOSED, "description": "What holds books."}
    define(api.server, "shelves", version(schema=schema), version("v2", schema=schema))
    path = f"{DEFINITIONS}/shelves.stable.example.com"

    def published() -> list[str]:
        definitions = api.get("/openapi/v2")["definitions"]
        names = [name.rsplit(".", 2)[-2:] for name in definitions if name.endswith(".Shelve")]
        return sorted(version for version, _ in names)

    until(published, ["v1", "v2"])
    definition = api.get("/openapi/v2")["definitions"]["com.example.stable.v2.Shelve"]
    assert definition["description"] == "What holds books."
    rename = [{"op": "replace", "path": "/spec/versions/1/name", "value": "v3"}]
    api.patch(path, rename, JSON_PATCH)
    until(published, ["v1", "v3"])
    assert "/openapi/v3/apis/stable.example.com/v3" in str(api.get("/openapi/v3"))
    api.patch(
        path, [{"op": "replace", "path": "/spec/versions/1/served", "value": False}], JSON_PATCH
    )
    until(published, ["v1"])
    api.delete(path)
    until(published, [])


def test_crd_status_accepts_arbitrary_conditions(api: ApiSession) -> None:
    define(api.server, "desks")
    path = f"{DEFINITIONS}/desks.stable.example.com/status"
    crd = api.get(path)
    crd["status"]["conditions"].append({"message": "updated"})
    assert api.put(path, crd)["status"]["conditions"][-1]["message"] == "updated"
    operation = {"op": "add", "path": "/status/conditions", "value": [{"message": "patched"}]}
    patched = api.patch(path, [operation], JSON_PATCH)
    assert [each["message"] for each in patched["status"]["conditions"]] == ["patched"]
