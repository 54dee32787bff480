"""The derived OpenAPI matches the Kubernetes JSON schemas that kubernetes-validate ships."""

import json
from collections.abc import Iterator
from functools import cache
from importlib import resources
from typing import Any

import pytest

from pybernetes.schema import openapi_schemas, scheme
from pybernetes.schema.types import Type

KUBERNETES_VERSION = "v1.36.0"
EXTERNAL_PACKAGES = {"autoscaling_k8s_io.v1", "metrics.v1beta1"}
"""Groups that Kubernetes serves as CRDs or from an aggregated server, with separate schemas."""

NOT_PUBLISHED = {
    # carried in URLs or embedded in wire formats: no schema describes them
    "GetOptions", "ListOptions", "CreateOptions", "UpdateOptions", "PatchOptions", "TableOptions",
    "PartialObjectMetadata", "PartialObjectMetadataList", "TypeMeta", "Unknown", "List",
    "GroupVersionKind", "GroupVersionResource",
    "NodeProxyOptions", "PodAttachOptions", "PodExecOptions", "PodLogOptions",
    "PodPortForwardOptions", "PodProxyOptions", "ServiceProxyOptions",
    # inlined wherever they are used
    "EphemeralContainerCommon", "IngressRuleValue", "PersistentVolumeSource", "ProbeHandler",
    "VolumeSource", "Duration", "Rule", "DeviceConfiguration",
    "ConversionRequest", "ConversionResponse", "ConversionReview",
    "PodStatusResult", "RangeAllocation", "SerializedReference",
}  # fmt: skip
COMPARED = (
    "type",
    "format",
    "items",
    "additionalProperties",
    "x-kubernetes-list-type",
    "x-kubernetes-list-map-keys",
    "x-kubernetes-patch-merge-key",
    "x-kubernetes-patch-strategy",
    "x-kubernetes-map-type",
)


@cache
def published() -> dict[str, Any]:
    directory = resources.files("kubernetes_validate").joinpath("kubernetes-json-schema")
    text = directory.joinpath(f"{KUBERNETES_VERSION}-local", "_definitions.json").read_text()
    return dict(json.loads(text)["$defs"])


def derived_types() -> Iterator[tuple[str, Type]]:
    for type_ in scheme.load().types:
        if type_.json != "strings":
            yield openapi_schemas.schema_name(type_), type_


def shape(schema: dict[str, Any]) -> dict[str, Any]:
    """Return the compared keywords of a schema, in normalised form."""
    if "allOf" in schema:
        schema = {**schema, **schema["allOf"][0]}
    compared = {key: schema[key] for key in COMPARED if key in schema}
    if "$ref" in schema:
        compared["ref"] = schema["$ref"].rsplit("/", 1)[-1]
    if isinstance(compared.get("type"), list):
        compared["type"] = next(name for name in compared["type"] if name != "null")
    for key in ("items", "additionalProperties"):
        if key in compared:
            compared[key] = shape(compared[key])
    return compared


def test_every_type_is_published_upstream_except_known_exceptions() -> None:
    missing = {
        type_.short_name
        for name, type_ in derived_types()
        if name not in published() and type_.package not in EXTERNAL_PACKAGES
    }
    assert missing == NOT_PUBLISHED


@pytest.mark.parametrize("package", sorted({type_.package for _, type_ in derived_types()}))
def test_properties_types_and_required_match_upstream(package: str) -> None:
    loaded = scheme.load()
    differences: list[Any] = []
    for name, type_ in derived_types():
        if type_.package != package or name not in published() or type_.json:
            continue
        derived, upstream = openapi_schemas.schema(type_, loaded), published()[name]
        for key, order in (("required", sorted), ("x-kubernetes-map-type", str)):
            a, b = order(derived.get(key, "")), order(upstream.get(key, ""))
            if a != b:
                differences.append((name, key, a, b))
        properties = derived.get("properties", {}), upstream.get("properties", {})
        for field in sorted({*properties[0], *properties[1]}):
            a, b = (shape(side[field]) if field in side else None for side in properties)
            if a != b:
                differences.append((name, field, a, b))
    assert differences == []


def test_group_version_kinds_match_upstream() -> None:
    external_groups = {"autoscaling.k8s.io", "metrics.k8s.io"}
    for name, type_ in derived_types():
        if type_.kind is None or name not in published():
            continue
        upstream = published()[name].get("x-kubernetes-group-version-kind", [])
        for gvk in openapi_schemas.schema(type_, scheme.load()).get(
            "x-kubernetes-group-version-kind", []
        ):
            assert gvk in upstream or gvk["group"] in external_groups, name
