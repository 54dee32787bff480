"""Validation and defaulting of CRDs, especially of their schemas."""

from typing import Any

import pytest

from .conftest import Validator

Tree = dict[str, Any]

PORT: Tree = {
    "type": "object",
    "required": ["name"],
    "properties": {
        "name": {"type": "string"},
        "port": {
            "x-kubernetes-int-or-string": True,
            "anyOf": [{"type": "integer"}, {"type": "string"}],
        },
    },
}
SCHEMA: Tree = {
    "type": "object",
    "properties": {
        "apiVersion": {"type": "string"},
        "kind": {"type": "string"},
        "metadata": {"type": "object"},
        "spec": {
            "type": "object",
            "properties": {
                "ports": {
                    "type": "array",
                    "items": PORT,
                    "x-kubernetes-list-type": "map",
                    "x-kubernetes-list-map-keys": ["name"],
                },
                "color": {"type": "string", "default": "red", "enum": ["red", "blue"]},
                "labels": {"type": "object", "additionalProperties": {"type": "string"}},
                "template": {
                    "type": "object",
                    "x-kubernetes-embedded-resource": True,
                    "x-kubernetes-preserve-unknown-fields": True,
                },
            },
            "oneOf": [{"required": ["ports"]}, {"properties": {"color": {"enum": ["red"]}}}],
            "x-kubernetes-validations": [{"rule": "self.color != 'green'"}],
        },
    },
}
LAMPS: Tree = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "lamps.example.com"},
    "spec": {
        "group": "example.com",
        "names": {"plural": "lamps", "kind": "Lamp"},
        "scope": "Namespaced",
        "versions": [
            {
                "name": "v1",
                "served": True,
                "storage": True,
                "schema": {"openAPIV3Schema": SCHEMA},
                "subresources": {"status": {}},
            }
        ],
    },
}
VERSION = "spec.versions[0]"
PROPERTIES = f"{VERSION}.schema.openAPIV3Schema.properties"
ROOT = "spec.validation.openAPIV3Schema"


@pytest.mark.parametrize(
    ("changes", "messages"),
    [
        (
            {"metadata.name": "x.example.com", f"{VERSION}.schema": None, "spec.scope": "World"},
            [
                'metadata.name: Invalid value: "x.example.com": must be '
                'spec.names.plural+"."+spec.group',
                'spec.scope: Unsupported value: "World": supported values: "Cluster", "Namespaced"',
                f"{VERSION}.schema.openAPIV3Schema: Required value",
            ],
        ),
        (
            {f"{PROPERTIES}.spec.properties.color": {}},
            [
                f"{ROOT}.properties[spec].properties[color].type: Required value: must not be "
                "empty for specified object fields"
            ],
        ),
        (
            {
                f"{VERSION}.subresources": None,
                f"{VERSION}.schema.openAPIV3Schema.not": {"properties": {"size": {"title": "S"}}},
            },
            [
                f"{ROOT}.not.properties[size].title: Forbidden: must be empty to be structural",
                f"{ROOT}.properties[size]: Required value: because it is defined in "
                f"{ROOT}.not.properties[size]",
            ],
        ),
        (
            {f"{PROPERTIES}.metadata": {"type": "object", "properties": {"labels": {}}}},
            [
                f"{ROOT}.properties[metadata].properties[labels].type: Required value: must not "
                "be empty for specified object fields",
                f"{ROOT}.properties[metadata]: Forbidden: must not specify anything other than "
                "name and generateName, but metadata is implicitly specified",
            ],
        ),
        (
            {f"{PROPERTIES}.spec.properties.ports.items.required": None},
            [
                f"{ROOT}.properties[spec].properties[ports].items.properties[name].default: "
                "Required value: this property is in x-kubernetes-list-map-keys, so it must have a "
                "default or be a required property"
            ],
        ),
        (
            {
                f"{VERSION}.additionalPrinterColumns": [{"name": "A", "type": "text"}],
                f"{VERSION}.subresources.scale": {"specReplicasPath": ".status.replicas"},
            },
            [
                'spec.subresources.scale.specReplicasPath: Invalid value: ".status.replicas": '
                "should be a json path under .spec",
                "spec.subresources.scale.statusReplicasPath: Required value",
                'spec.additionalPrinterColumns[0].type: Invalid value: "text": must be one of '
                "boolean,date,integer,number,string",
                "spec.additionalPrinterColumns[0].JSONPath: Required value",
            ],
        ),
        (
            {"spec.conversion": {"strategy": "Webhook"}},
            [
                "spec.conversion.webhookClientConfig: Required value: required when strategy is "
                "set to Webhook",
                "spec.conversion.conversionReviewVersions: Required value",
            ],
        ),
    ],
)
def test_invalid_crd_reports_all_errors_in_order(
    validator: Validator, changes: Tree, messages: list[str]
) -> None:
    assert validator.create_errors(LAMPS, {}) == []
    assert validator.create_errors(LAMPS, changes) == messages


def test_errors_in_per_version_schemas_name_the_version(validator: Validator) -> None:
    first = LAMPS["spec"]["versions"][0]
    second = {**first, "name": "v2", "storage": False, "schema": {"openAPIV3Schema": {}}}
    assert validator.create_errors(LAMPS, {"spec.versions": [first, second]}) == [
        "spec.versions[1].schema.openAPIV3Schema.type: Required value: must not be empty at the "
        "root"
    ]


def test_scope_is_immutable_once_established(validator: Validator) -> None:
    crd = validator.create(LAMPS)
    changes = {"spec.scope": "Cluster"}
    assert validator.stored_update_errors(crd, changes) == []
    established = {"type": "Established", "status": "True"}
    established_crd = validator.update(crd, {"status.conditions": [established]}, "status")
    assert validator.stored_update_errors(established_crd, changes) == [
        'spec.scope: Invalid value: "Cluster": field is immutable'
    ]


def test_stored_version_cannot_be_removed(validator: Validator) -> None:
    (only,) = LAMPS["spec"]["versions"]
    messages = validator.update_errors(LAMPS, {"spec.versions": [{**only, "name": "v2"}]})
    assert [line.partition(": missing")[0] for line in messages] == [
        'status.storedVersions[0]: Invalid value: "v1"'
    ]


def test_crd_defaults_singular_list_kind_and_conversion(validator: Validator) -> None:
    crd = validator.create(LAMPS)
    names = crd["spec"]["names"]
    kind = names["kind"]
    assert (names["singular"], names["listKind"]) == (kind.lower(), f"{kind}List")
    assert crd["spec"]["conversion"] == {"strategy": "None"}
    assert crd["status"]["storedVersions"] == ["v1"]


def test_schema_keyword_is_refused_unless_stored(validator: Validator) -> None:
    changes = {f"{PROPERTIES}.spec.$schema": "http://json-schema.org/schema#"}
    refusal = [f"{ROOT}: Invalid value: \"\": OpenAPIV3Schema 'schema' is not supported"]
    assert validator.create_errors(LAMPS, changes) == refusal
    assert validator.update_errors(LAMPS, changes) == refusal
    stored = validator.create(LAMPS)
    (version,) = stored["spec"]["versions"]
    version["schema"]["openAPIV3Schema"]["properties"]["spec"]["$schema"] = "a"
    assert validator.stored_update_errors(stored, {"metadata.labels": {"a": "b"}}) == []
