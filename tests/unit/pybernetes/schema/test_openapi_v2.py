"""OpenAPI v2: the same API in one document."""

import json
import re
from typing import Any

from pybernetes.schema import openapi_v2, scheme

LOADED = scheme.load()
DOCUMENT = openapi_v2.document(LOADED)


def references(document: Any) -> set[str]:
    return set(re.findall(r'"\$ref": "(.*?)"', json.dumps(document)))


def test_every_reference_resolves() -> None:
    defined = {f"#/definitions/{name}" for name in DOCUMENT["definitions"]}
    defined |= {f"#/parameters/{name}" for name in DOCUMENT["parameters"]}
    assert references(DOCUMENT) <= defined


def test_definitions_have_merge_keys_and_no_v3_only_keywords() -> None:
    spec = DOCUMENT["definitions"]["io.k8s.api.core.v1.PodSpec"]
    containers = spec["properties"]["containers"]
    assert containers["x-kubernetes-patch-merge-key"] == "name"
    assert containers["items"] == {"$ref": "#/definitions/io.k8s.api.core.v1.Container"}
    assert DOCUMENT["definitions"]["io.k8s.apimachinery.pkg.api.resource.Quantity"]["type"] == (
        "string"
    )
    definitions = DOCUMENT["definitions"].items()
    text = json.dumps(
        {name: definition for name, definition in definitions if "JSONSchema" not in name}
    )
    assert '"default"' not in text.replace('"default": {"description"', "")
    assert '"allOf"' not in text
    assert '"oneOf"' not in text


def test_patch_operation_has_inline_parameters() -> None:
    pod = DOCUMENT["paths"]["/api/v1/namespaces/{namespace}/pods/{name}"]
    names = {parameter["name"] for parameter in pod["patch"]["parameters"]}
    assert names == {"body", "dryRun", "fieldManager", "fieldValidation", "force"}
    assert "application/apply-patch+yaml" in pod["patch"]["consumes"]
    assert {"$ref": "#/parameters/namespace"} in pod["parameters"]


def test_watch_and_log_operations_declare_their_media_types() -> None:
    pods = DOCUMENT["paths"]["/api/v1/namespaces/{namespace}/pods"]
    assert "application/json;stream=watch" in pods["get"]["produces"]
    assert pods["post"]["responses"].keys() == {"200", "201", "202", "401"}
    log = DOCUMENT["paths"]["/api/v1/namespaces/{namespace}/pods/{name}/log"]
    assert log["get"]["produces"][0] == "text/plain"
    assert log["get"]["responses"]["200"]["schema"] == {"type": "string"}
