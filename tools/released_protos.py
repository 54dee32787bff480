"""Check that protos/ is compatible with every release; with --release, record a new one.

released_protos.txt has a line for each released message, enum and service, with its members:

    message  NUMBER:name:type   `[]`: repeated; `?`: has presence; `@oneof`; `=jsonName` if unusual
    enum     NUMBER:NAME
    service  Method:request>response   `*`: streamed

Types in the same package are written without it. Anything may be added, and a scalar field may
become `optional`. Names count as well as numbers, because JSON clients use them.
"""

import argparse
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

import grpc_tools
from google.protobuf import descriptor_pb2 as pb
from grpc_tools import protoc

BASELINE = Path(__file__).with_suffix(".txt")
PROTOS = Path(__file__).parents[1] / "protos"
HEADER = "# What releases have promised to gRPC clients. Written by `make proto-release`.\n"

Api = dict[str, list[str]]
"""Members, by the kind and full name of their message, enum or service."""
Field = pb.FieldDescriptorProto


def compile_api(directory: Path) -> Api:
    """Return the API that the .proto files below a directory define."""
    files = sorted(map(str, directory.rglob("*.proto")))
    standard = Path(grpc_tools.__file__).parent / "_proto"
    with tempfile.TemporaryDirectory() as scratch:
        out = Path(scratch) / "all.fds"
        if protoc.main(["protoc", f"-I{directory}", f"-I{standard}", f"-o{out}", *files]):
            raise SystemExit(f"{directory}: protoc has failed")
        descriptors = pb.FileDescriptorSet.FromString(out.read_bytes())
    api: Api = {}
    for file in descriptors.file:
        for name, members in _definitions(file):
            api.setdefault(name, []).extend(members)
    return api


def _definitions(file: pb.FileDescriptorProto) -> Iterator[tuple[str, list[str]]]:
    """Yield the name and the members of everything that a .proto file defines."""
    package = file.package
    yield from _types(package, package, file.message_type, file.enum_type)
    for field in file.extension:
        yield f"extend {field.extendee[1:]}", [_format_field(package, field, pb.DescriptorProto())]
    for service in file.service:
        methods = [_format_method(package, method) for method in service.method]
        yield f"service {package}.{service.name}", methods


def _format_method(package: str, method: pb.MethodDescriptorProto) -> str:
    request = _relative_name(package, method.input_type)
    if method.client_streaming:
        request = f"*{request}"
    response = _relative_name(package, method.output_type)
    if method.server_streaming:
        response = f"*{response}"
    return f"{method.name}:{request}>{response}"


def _types(
    package: str,
    scope: str,
    messages: Sequence[pb.DescriptorProto],
    enums: Sequence[pb.EnumDescriptorProto],
) -> Iterator[tuple[str, list[str]]]:
    """Yield the name and the members of each enum and message, including nested ones."""
    for enum in enums:
        yield f"enum {scope}.{enum.name}", [f"{value.number}:{value.name}" for value in enum.value]
    for message in messages:
        if not message.options.map_entry:
            name = f"{scope}.{message.name}"
            yield (
                f"message {name}",
                [_format_field(package, field, message) for field in message.field],
            )
            yield from _types(package, name, message.nested_type, message.enum_type)


def _format_field(package: str, field: Field, message: pb.DescriptorProto) -> str:
    text = f"{field.number}:{field.name}:{_format_type(package, field, message)}"
    first, *others = field.name.split("_")
    if field.json_name != first + "".join(word[:1].upper() + word[1:] for word in others):
        text += f"={field.json_name}"
    if field.proto3_optional:
        # messages always have presence
        return text if field.type == Field.TYPE_MESSAGE else f"{text}?"
    if field.HasField("oneof_index"):
        return f"{text}@{message.oneof_decl[field.oneof_index].name}"
    return text


def _format_type(package: str, field: Field, message: pb.DescriptorProto) -> str:
    # protoc represents a map as a nested message with a key field and a value field.
    for entry in message.nested_type:
        if entry.options.map_entry and field.type_name.endswith(f".{message.name}.{entry.name}"):
            key, value = entry.field
            return f"map<{_format_type(package, key, entry)},{_format_type(package, value, entry)}>"
    scalar = Field.Type.Name(field.type).removeprefix("TYPE_").lower()
    name = _relative_name(package, field.type_name) or scalar
    return f"[]{name}" if field.label == Field.LABEL_REPEATED else name


def _relative_name(package: str, type_name: str) -> str:
    return type_name.removeprefix(f".{package}.")


def breaks(released: Api, current: Api) -> Iterator[str]:
    """Yield each released definition or member that was removed or changed."""
    for name, members in released.items():
        if name not in current:
            yield f"{name} was removed or renamed"
            continue
        current_members = current[name]
        for member in members:
            if member in current_members or f"{member}?" in current_members:
                continue
            key = member.partition(":")[0]  # a number, or a method's name
            replacements = [other for other in current_members if other.startswith(f"{key}:")]
            if replacements:
                yield f"{name}: {member} became {replacements[0]}"
            else:
                yield f"{name}: {member} was removed"


def read(baseline: Path) -> Api:
    """Return the released API from a baseline file."""
    rows = (line.split() for line in baseline.read_text().splitlines() if not line.startswith("#"))
    return {f"{kind} {name}": members for kind, name, *members in rows}


def main(argv: Sequence[str] | None = None) -> int:
    """Return 1 for an incompatible change, which is never recorded."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--release", action="store_true", help="add these protos to the baseline")
    parser.add_argument("--protos", type=Path, default=PROTOS)
    parser.add_argument("--baseline", type=Path, default=BASELINE)
    arguments = parser.parse_args(argv)
    current = compile_api(arguments.protos)
    if breaking_changes := list(breaks(read(arguments.baseline), current)):
        print(
            "Incompatible with a release; add a new field or method instead:",
            *breaking_changes,
            sep="\n  ",
        )
        return 1
    if arguments.release:
        lines = (" ".join((name, *members)) + "\n" for name, members in sorted(current.items()))
        arguments.baseline.write_text(HEADER + "".join(lines))
    return 0


if __name__ == "__main__":
    sys.exit(main())
