"""Schemas of custom resources as OpenAPI publishes them."""

from dataclasses import replace
from typing import Any

from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema import openapi, openapi_v2, openapi_wire, scheme
from pybernetes.schema.scheme import ResourceType, Scheme
from pybernetes.services.apiserver.core.custom.openapi import published_kinds

STRING = {"type": "string"}


def view(**spec: Any) -> Scheme:
    """Return a scheme that serves one custom resource, whose spec has these properties."""
    full_scheme = scheme.load()
    model = full_scheme.by_plural("", "v1", "configmaps")
    assert model is not None
    resource = Resource("a.example.com", "v1", "Thing", "things", namespaced=True)
    resource_type: ResourceType = replace(model, resource=resource, list_kind="ThingList")

    def read() -> Json:
        properties = {"spec": {"type": "object", "description": "Wanted.", "properties": spec}}
        return {"type": "object", "description": "A thing.", "properties": properties}

    kind, list_kind = published_kinds(resource_type, read, ("spec.a",))
    return full_scheme.only([replace(resource_type, type=kind)], [kind, list_kind])


def test_custom_resource_is_published_like_a_built_in_kind() -> None:
    document = openapi.document(view(a=STRING), "a.example.com", "v1")
    schemas = document["components"]["schemas"]
    thing = schemas["com.example.a.v1.Thing"]
    assert thing["description"] == "A thing."
    assert sorted(thing["properties"]) == ["apiVersion", "kind", "metadata", "spec"]
    assert thing["x-kubernetes-selectable-fields"] == [{"fieldPath": "spec.a"}]
    assert thing["x-kubernetes-group-version-kind"] == [
        {"group": "a.example.com", "version": "v1", "kind": "Thing"}
    ]
    items = schemas["com.example.a.v1.ThingList"]["properties"]["items"]
    assert items["items"] == {"$ref": "#/components/schemas/com.example.a.v1.Thing"}
    assert "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta" in schemas
    patch = document["paths"]["/apis/a.example.com/v1/namespaces/{namespace}/things/{name}"][
        "patch"
    ]
    assert sorted(patch["requestBody"]["content"]) == [
        "application/apply-patch+yaml",
        "application/json-patch+json",
        "application/merge-patch+json",
    ]
    assert "fieldValidation" in [parameter["name"] for parameter in patch["parameters"]]
    openapi_wire.encode(document)


def test_int_or_string_and_embedded_resource_are_expanded() -> None:
    port = {"x-kubernetes-int-or-string": True}
    pod = {"type": "object", "x-kubernetes-embedded-resource": True}
    document = openapi.document(view(port=port, pod=pod), "a.example.com", "v1")
    thing = document["components"]["schemas"]["com.example.a.v1.Thing"]
    spec = thing["properties"]["spec"]["properties"]
    assert spec["port"]["anyOf"] == [{"type": "integer"}, {"type": "string"}]
    assert sorted(spec["pod"]["properties"]) == ["apiVersion", "kind", "metadata"]
    assert spec["pod"]["required"] == ["kind", "apiVersion"]


def test_v2_document_omits_unsupported_keywords() -> None:
    rows = {"type": "array", "items": {"type": "object", "properties": {"a": STRING}}}
    document = openapi_v2.document(
        view(
            a={**STRING, "default": "x", "nullable": True},
            any={
                "type": "object",
                "x-kubernetes-preserve-unknown-fields": True,
                "properties": {"a": STRING},
            },
            rows={**rows, "anyOf": [{"minItems": 1}]},
        )
    )
    thing = document["definitions"]["com.example.a.v1.Thing"]
    assert thing["properties"]["metadata"]["$ref"].startswith("#/definitions/io.k8s.apimachinery")
    assert thing["properties"]["spec"]["properties"] == {
        "a": {},
        "any": {"x-kubernetes-preserve-unknown-fields": True},
        "rows": rows,
    }
    openapi_wire.encode(document)
