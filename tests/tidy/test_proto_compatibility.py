"""The protos stay compatible with the previous release's, which are read from git.

gRPC clients and rolling upgrades rely on that. Names count as well as numbers, because JSON clients
use them.
"""

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import grpc_tools
import pytest
from google.protobuf.descriptor_pb2 import (
    DescriptorProto,
    EnumDescriptorProto,
    FieldDescriptorProto,
    FileDescriptorSet,
)
from grpc_tools import protoc

from tests.support.paths import ROOT

INTENDED_BREAKS: set[str] = set()
"""The promises of the previous release that were given up. Each has a step in the changelog."""


def promises(protos: Path, scratch: Path) -> set[str]:
    """Return a line for each thing that a client of the .proto files in a directory relies on."""
    output = scratch / "descriptors"
    includes = (f"-I{protos}", f"-I{Path(grpc_tools.__file__).parent / '_proto'}")
    files = map(str, protos.rglob("*.proto"))
    assert protoc.main(["protoc", *includes, f"-o{output}", *files]) == 0
    lines = set()
    for file in FileDescriptorSet.FromString(output.read_bytes()).file:
        for definition in (*file.message_type, *file.enum_type):
            lines.update(type_promises(file.package, definition))
        for field in file.extension:
            lines.update(field_promises(field.extendee, field))
        for service in file.service:
            for rpc in service.method:
                request = "stream " * rpc.client_streaming + rpc.input_type
                response = "stream " * rpc.server_streaming + rpc.output_type
                lines.add(f"{file.package}.{service.name}.{rpc.name}({request}): {response}")
    return lines


def type_promises(scope: str, definition: DescriptorProto | EnumDescriptorProto) -> Iterator[str]:
    name = f"{scope}.{definition.name}"
    yield name
    if isinstance(definition, EnumDescriptorProto):
        yield from (f"{name}.{value.name} = {value.number}" for value in definition.value)
        return
    for field in definition.field:
        yield from field_promises(name, field)
        is_in_oneof = field.HasField("oneof_index") and not field.proto3_optional
        oneof = definition.oneof_decl[field.oneof_index].name if is_in_oneof else "no oneof"
        yield f"{name}.{field.name} is in {oneof}"
    for nested in (*definition.nested_type, *definition.enum_type):
        yield from type_promises(name, nested)


def field_promises(scope: str, field: FieldDescriptorProto) -> Iterator[str]:
    name = f"{scope}.{field.name}"
    yield f"{name} = {field.number}"
    yield f"{name} has {field.type_name or field.Type.Name(field.type)}"
    yield f"{name} has {field.Label.Name(field.label)}"
    yield f"{name} is {field.json_name} in JSON"
    if field.proto3_optional and field.type != field.TYPE_MESSAGE:  # a message always has it
        yield f"{name} has presence"


def git(*arguments: str) -> bytes:
    return subprocess.check_output(("git", "-C", ROOT, *arguments))


@pytest.mark.needs("git-history")
def test_the_protos_keep_the_promises_of_the_previous_release(tmp_path: Path) -> None:
    # A clone may have no tags. `tools/version.py` describes this subject.
    log = git("log", "--no-show-signature", "--format=%H %s", "--grep=^Release ").decode()
    release = re.search(r"(?m)^(\w+) Release \d+\.\d+\.\d+$", log)
    assert release is not None, "no commit has the subject `Release X.Y.Z`"
    subprocess.run(("tar", "-xC", tmp_path), input=git("archive", release[1], "protos"), check=True)
    broken = promises(tmp_path / "protos", tmp_path) - promises(ROOT / "protos", tmp_path)
    assert broken == INTENDED_BREAKS, "add a new field or method instead"


RELEASED = """
syntax = "proto3";
package shop.v1;
service Shop {
  rpc Get(Item) returns (Item);
  rpc Watch(Item) returns (stream Item);
}
message Item {
  string short_name = 1;
  optional int32 count = 2;
  repeated string tags = 3;
  map<string, int64> prices = 4;
  oneof place { string shelf = 5; string box = 6; }
  message Part { bool is_spare = 1; }
}
message Empty {}
enum Color { RED = 0; BLUE = 1; }
"""


def broken_by(old: str, new: str, directory: Path) -> str:
    """Return the promises that a replacement in RELEASED breaks."""
    (directory / "shop.proto").write_text(RELEASED)
    released = promises(directory, directory)
    (directory / "shop.proto").write_text(RELEASED.replace(old, new))
    return "\n".join(released - promises(directory, directory))


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("old", "new", "reported"),
    [
        ("string short_name = 1;", "reserved 1;", "Item.short_name = 1"),
        ("short_name = 1", "short_name = 9", "Item.short_name = 1"),
        ("short_name = 1", "name = 1", "Item.short_name = 1"),
        ("short_name = 1", 'short_name = 1 [json_name = "n"]', "is shortName in JSON"),
        ("int32 count", "sint32 count", "count has TYPE_INT32"),
        ("optional int32", "int32", "count has presence"),
        ("repeated string", "string", "tags has LABEL_REPEATED"),
        ("string short_name", "repeated string short_name", "short_name has LABEL_OPTIONAL"),
        ("string, int64", "string, double", "PricesEntry.value has TYPE_INT64"),
        ("string box = 6; }", "} string box = 6;", "box is in place"),
        ("bool is_spare", "string is_spare", "Item.Part.is_spare has TYPE_BOOL"),
        ("message Empty {}", "", "shop.v1.Empty"),
        ("BLUE = 1;", "BLUE = 2;", "Color.BLUE = 1"),
        ("BLUE", "AZURE", "Color.BLUE = 1"),
        ("rpc Get", "rpc Read", "Shop.Get("),
        ("Get(Item)", "Get(Empty)", "Shop.Get("),
        ("Get(Item)", "Get(stream Item)", "Shop.Get("),
        ("(stream Item)", "(Item)", "Shop.Watch("),
        ("shop.v1", "shop.v2", "shop.v1.Item"),
    ],
)
def test_a_breaking_change_is_reported(tmp_path, old, new, reported) -> None:
    assert reported in broken_by(old, new, tmp_path)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("message Empty {}", "message Empty { string note = 1; }"),
        ("message Empty {}", "message Empty {} message More {}"),
        ("BLUE = 1;", "BLUE = 1; GREEN = 2;"),
        ("service Shop {", "service Shop { rpc Put(Item) returns (Empty);"),
        ("string short_name", "optional string short_name"),
    ],
)
def test_an_addition_is_compatible(tmp_path, old, new) -> None:
    assert broken_by(old, new, tmp_path) == ""
