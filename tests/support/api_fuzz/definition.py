"""A CRD with two versions whose schema uses every feature."""

import copy
from typing import Final

from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema.custom import CustomType, Handling

GROUP: Final = "fuzz.example.com"
PATH: Final = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"

_STRING: Final = {"type": "string"}
_TEMPLATE: Final = {
    "type": "object",
    "x-kubernetes-embedded-resource": True,
    "x-kubernetes-preserve-unknown-fields": True,
}
_PARTS: Final = {
    "type": "array",
    "maxItems": 5,
    "x-kubernetes-list-type": "map",
    "x-kubernetes-list-map-keys": ["name", "port"],
    "items": {
        "type": "object",
        "required": ["name"],
        "properties": {
            "name": {"type": "string", "pattern": "^[a-z]", "maxLength": 10},
            "port": {"type": "integer", "format": "int32", "default": 80},
            "share": {"type": "number", "multipleOf": 0.5, "nullable": True},
        },
    },
}
_SPEC: Final = {
    "type": "object",
    "required": ["replicas"],
    "properties": {
        "replicas": {"type": "integer", "minimum": 0, "default": 1},
        "mode": {"type": "string", "enum": ["a", "b"], "nullable": True},
        "since": {"type": "string", "format": "date-time"},
        "port": {"x-kubernetes-int-or-string": True},
        "tags": {"type": "array", "x-kubernetes-list-type": "set", "items": _STRING},
        "labels": {"type": "object", "additionalProperties": _STRING, "maxProperties": 3},
        "any": {"x-kubernetes-preserve-unknown-fields": True},
        "pod": _TEMPLATE,
        "parts": _PARTS,
    },
    "oneOf": [{"required": ["mode"]}, {"required": ["parts"]}],
    "anyOf": [{"properties": {"replicas": {"maximum": 3}}}, {"required": ["tags"]}],
    "not": {"required": ["any", "pod"]},
}
_EXAMPLE: Final = {
    "replicas": 2,
    "since": "2026-01-31T12:00:00Z",
    "port": "http",
    "tags": ["x", "y"],
    "labels": {"a": "b"},
    "pod": {"apiVersion": "v1", "kind": "Pod", "metadata": {"labels": {"a": "b"}}, "spec": {}},
    "parts": [{"name": "a", "share": 0.5}, {"name": "a", "port": 81}],
}


def definition() -> Json:
    """Return the CRD."""
    names = {"plural": "oddities", "kind": "Oddity", "shortNames": ["odd"], "categories": ["all"]}
    schema = {
        "type": "object",
        "properties": {"spec": _SPEC, "status": {"type": "object", "additionalProperties": True}},
    }
    subresources = {
        "status": {},
        "scale": {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"},
    }
    versions = [
        {
            "name": name,
            "served": True,
            "storage": name == "v1",
            "schema": {"openAPIV3Schema": schema},
            "subresources": subresources,
            "selectableFields": [{"jsonPath": ".spec.mode"}],
            "additionalPrinterColumns": [
                {"name": "Parts", "type": "string", "jsonPath": ".spec.parts[*].name"}
            ],
        }
        for name in ("v1", "v1beta1")
    ]
    spec = {"group": GROUP, "scope": "Namespaced", "names": names, "versions": versions}
    return {"metadata": {"name": f"oddities.{GROUP}"}, "spec": spec}


def _no_handling() -> Handling:
    raise AssertionError("only the server judges objects")


TYPES: Final = {
    version: CustomType(
        Resource(GROUP, version, "Oddity", "oddities", namespaced=True), _no_handling
    )
    for version in ("v1", "v1beta1")
}


def example(type_: CustomType) -> Json:
    """Return a valid object of a version."""
    spec = copy.deepcopy(_EXAMPLE)
    return {"apiVersion": type_.api_version, "kind": type_.short_name, "spec": spec}
