"""Recursive protobuf types, such as the schemas of CRDs."""

from pathlib import Path
from typing import Any

import pytest
from grpc_tools import protoc

from pybernetes.schema import wire
from pybernetes.schema.types import Type, Types
from pybernetes.schema.wire_decode import LEVELS_MAX
from pybernetes.schema.wire_parts import varint
from tests.support.paths import ROOT

PROTOS = ROOT / "protos"
SCHEMAS = """
syntax = "proto3";
package kube.apiextensions.v1;
import "kube/options.proto";
option (group) = "apiextensions.k8s.io";
option (version) = "v1";

message JSON {
  option (m) = {json: "raw"};
  bytes raw = 1;
}
message JSONSchemaProps {
  string type = 5;
  JSON default = 8;
  optional double maximum = 9;
  repeated JSON enum = 20;
  JSONSchemaPropsOrArray items = 24;
  JSONSchemaProps not = 28;
  map<string, JSONSchemaProps> properties = 29;
  JSONSchemaPropsOrBool additionalProperties = 30;
  map<string, JSONSchemaPropsOrStringArray> dependencies = 32;
}
message JSONSchemaPropsOrArray {
  option (m) = {json: "schema_or_array"};
  JSONSchemaProps schema = 1;
  repeated JSONSchemaProps jSONSchemas = 2;
}
message JSONSchemaPropsOrBool {
  option (m) = {json: "schema_or_bool"};
  bool allows = 1;
  JSONSchemaProps schema = 2;
}
message JSONSchemaPropsOrStringArray {
  option (m) = {json: "schema_or_strings"};
  JSONSchemaProps schema = 1;
  repeated string property = 2;
}
"""


@pytest.fixture(scope="module")
def props(tmp_path_factory: pytest.TempPathFactory) -> Type:
    directory = tmp_path_factory.mktemp("protos")
    (directory / "schemas.proto").write_text(SCHEMAS)
    descriptor_set = directory / "schemas.fds"
    google = Path(protoc.__file__).parent / "_proto"
    arguments = [
        f"-I{directory}",
        f"-I{PROTOS}",
        f"-I{google}",
        f"--descriptor_set_out={descriptor_set}",
    ]
    assert protoc.main(["", *arguments, "--include_imports", "schemas.proto"]) == 0
    return Types(descriptor_set.read_bytes())["apiextensions.v1.JSONSchemaProps"]


@pytest.mark.parametrize(
    "schema",
    [
        {"type": "object", "properties": {"a": {"type": "string"}, "b": {"maximum": 1.5}}},
        {"items": {"type": "integer"}},
        {"items": [{"type": "integer"}, {"not": {"type": "null"}}]},
        {"additionalProperties": True},
        {"additionalProperties": False},
        {"additionalProperties": {"type": "string"}},
        {"dependencies": {"a": ["b", "c"], "d": {"type": "string"}}},
        {"default": {"a": [1, None]}, "enum": ["a", 1, {"b": 2}]},
    ],
)
def test_schemas_survive_the_round_trip(props: Type, schema: Any) -> None:
    assert wire.decode(props, wire.encode(props, schema)) == schema


def test_schema_or_bool_encoding_matches_go(props: Type) -> None:
    assert wire.encode(props, {"additionalProperties": False})[-5:] == b"\xf2\x01\x02\x08\0"
    inner = wire.encode(props, {})
    expected = b"\x08\x01\x12" + bytes([len(inner)]) + inner
    assert wire.encode(props, {"additionalProperties": {}}).endswith(expected)


@pytest.mark.parametrize("field", ["not", "items", "additionalProperties"])
def test_nesting_is_bounded(props: Type, field: str) -> None:
    def nested(levels: int) -> bytes:
        tree: dict[str, Any] = {}
        for _ in range(levels):
            tree = {field: tree}
        return wire.encode(props, tree)

    wire.decode(props, nested(LEVELS_MAX))
    with pytest.raises(wire.WireError, match="exceeded max depth"):
        wire.decode(props, nested(LEVELS_MAX + 1))


def test_deeply_nested_input_is_rejected_quickly(props: Type) -> None:
    body = b""
    while len(body) < 100_000:
        body = b"\xe2\x01" + varint(len(body)) + body
    with pytest.raises(wire.WireError):
        wire.decode(props, body)
