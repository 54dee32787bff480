"""The API's protobuf descriptors as tables: one `Type` per message, one `Field` per field.

The descriptor set is package data, generated from protos/kube. `Types`, at the end of this file,
parses it and holds every `Type`. A type's fields are read on first use, because a process needs few
of the 500 messages. "Rules" are our custom protobuf options, which state what Kubernetes states in
Go tags and markers, such as defaults and merge keys.
"""

import copy
import enum
import json
from collections.abc import Iterator, Mapping
from functools import cached_property
from typing import Any, Final, Literal, Protocol

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

PACKAGE: Final = "kube."
# Protobuf locates a comment by a path of descriptor.proto's field numbers and list indexes:
# (4, 0, 2, 1) is the second field of a file's first message.
_MESSAGES_OF_FILE: Final = 4
_FIELDS_OF_MESSAGE: Final = 2


class Scalar(enum.Enum):
    """The type of a field's values."""

    STRING = "string"
    BOOL = "boolean"
    INT32 = "int32"
    INT64 = "int64"
    DOUBLE = "double"
    BYTES = "bytes"
    MESSAGE = "object"


_SCALARS: Final = {
    descriptor_pb2.FieldDescriptorProto.TYPE_STRING: Scalar.STRING,
    descriptor_pb2.FieldDescriptorProto.TYPE_BOOL: Scalar.BOOL,
    descriptor_pb2.FieldDescriptorProto.TYPE_INT32: Scalar.INT32,
    descriptor_pb2.FieldDescriptorProto.TYPE_INT64: Scalar.INT64,
    descriptor_pb2.FieldDescriptorProto.TYPE_DOUBLE: Scalar.DOUBLE,
    descriptor_pb2.FieldDescriptorProto.TYPE_BYTES: Scalar.BYTES,
    descriptor_pb2.FieldDescriptorProto.TYPE_MESSAGE: Scalar.MESSAGE,
}

ZERO: Final[Mapping[Scalar, Any]] = {
    Scalar.STRING: "",
    Scalar.BOOL: False,
    Scalar.INT32: 0,
    Scalar.INT64: 0,
    Scalar.DOUBLE: 0.0,
    Scalar.BYTES: "",
}
"""The JSON form of each type's zero value. Bytes are a base64 string."""


class _Absent(enum.Enum):
    ABSENT = enum.auto()


ABSENT: Final = _Absent.ABSENT
"""The value of `Field.default` if there is no default; `None` would mean JSON's null."""


@dataclass(frozen=True, slots=True, eq=False)
class Field:
    """One JSON field, with its rules from protos/kube/options.proto."""

    json: str
    """The field's name in JSON; `name` and `number` are those of protobuf."""
    name: str
    number: int
    scalar: Scalar
    type: Type | None
    """The message type of the field's values; None for scalars."""
    repeated: bool
    map: bool
    has_presence: bool
    """Whether an empty value differs from an absent one (a pointer in Go)."""
    required: bool
    keeps_empty: bool
    """Whether the field is serialized even when empty (no omitempty)."""
    is_struct_by_value: bool
    """Whether Go holds the struct by value, so that it is never absent."""
    inline: bool
    """Whether the message's fields appear directly in the parent's JSON object."""
    default: Any
    enum: tuple[str, ...]
    merge_key: str
    """The member that identifies an item in a strategic merge patch."""
    patch_strategies: frozenset[str]
    """The patch strategies: `merge`, `replace` or `retainKeys`."""
    merge_type: str
    """The merge type for server-side apply: `map`, `set`, `atomic`, `granular` or ""."""
    keys: tuple[str, ...]
    """The members that identify an item of a list of type `map`."""
    immutable: bool
    unique: bool
    """Whether items with duplicate keys are rejected."""
    may_be_empty: bool
    """Whether the field accepts an empty value although it is required."""

    @property
    def is_single(self) -> bool:
        """Whether the field holds one value: neither list nor map."""
        return not self.repeated and not self.map


@dataclass(frozen=True, slots=True)
class Subresource:
    """A subresource and the kind its requests carry."""

    group: str
    version: str
    kind: str
    verbs: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class KindRules:
    """The API metadata of a kind; a kind without a plural has no resource."""

    plural: str
    singular: str
    namespaced: bool
    short_names: tuple[str, ...]
    categories: tuple[str, ...]
    verbs: tuple[str, ...]
    subresources: Mapping[str, Subresource]


@dataclass(frozen=True, slots=True)
class Problem:
    """One schema violation in a tree."""

    path: str
    """The JSON field path, with list indexes: `spec.containers[0].image`."""
    code: Literal["unknown", "type", "format"]
    """An unknown field (pruned), a value of the wrong type, or one that cannot be parsed."""
    message: str


class Checker(Protocol):
    """Checks objects against an OpenAPI schema."""

    def normalise(self, tree: Json) -> list[Problem]:
        """Normalise a request's object to its stored form, in place; return the problems.

        Unknown fields are pruned and reported, and defaults are applied. `apiVersion` and `kind`
        have already been checked.
        """
        ...

    def faults(self, config: Json) -> list[str]:
        """Return the errors that prevent merging an apply configuration, with their paths."""
        ...


class Type:
    """One message: its group and version, and its fields by JSON name."""

    handling: Checker | None = None
    """Checks a custom resource by its OpenAPI schema, in place of `fields`; None if built in."""

    def __init__(self, types: Types, file: Any, index: int) -> None:
        """Describe the message at `index` in `file`, which is a FileDescriptorProto."""
        proto = file.message_type[index]
        self._types = types
        self._file = file
        self._index = index
        self._proto = proto
        rules = proto.options.Extensions[types.message_rules_option]
        self.short_name: str = proto.name
        """The message's name, such as `PodSpec`. For a kind, this is the name of the kind."""
        self.package: str = file.package.removeprefix(PACKAGE)
        self.group: str = file.options.Extensions[types.group_option]
        self.version: str = file.options.Extensions[types.version_option]
        self.json: str = rules.json
        """The special JSON form, such as `quantity` or `time`; "" for an ordinary object."""
        self.atomic: bool = rules.atomic
        self.kind: KindRules | None = (
            _kind_rules(self, rules.kind) if rules.HasField("kind") else None
        )
        """The plural, scope and verbs of a kind; None for a nested message such as PodSpec."""

    def __repr__(self) -> str:
        return f"<Type {self.name}>"

    @property
    def name(self) -> str:
        """Package and message, such as `apps.v1.Deployment`."""
        return f"{self.package}.{self.short_name}"

    @property
    def api_version(self) -> str:
        """The apiVersion string."""
        return f"{self.group}/{self.version}" if self.group else self.version

    @cached_property
    def own_fields(self) -> tuple[Field, ...]:
        """The fields as declared; an inlined message counts as one field."""
        fields = self._types.fields_of(self._file, self._proto)
        omitted = self._types.omitted
        return tuple(
            field for field in fields if not omitted or f"{self.name}.{field.json}" not in omitted
        )

    @cached_property
    def fields(self) -> Mapping[str, Field]:
        """The fields of the JSON object by their JSON name, with inlined messages flattened."""
        fields: dict[str, Field] = {}
        if self.kind is not None:
            fields["apiVersion"] = _type_meta_field("apiVersion", number=2)
            fields["kind"] = _type_meta_field("kind", number=1)
        for field in self.own_fields:
            if field.inline and field.type is not None:
                fields.update(field.type.fields)
            else:
                fields[field.json] = field
        return fields

    @cached_property
    def comment(self) -> str:
        """The comment above the message in its .proto file."""
        return self._types.comment(self._file, (_MESSAGES_OF_FILE, self._index))

    @cached_property
    def field_comments(self) -> Mapping[str, str]:
        """The comments above the fields, by JSON name."""
        comments: dict[str, str] = {}
        if self.kind is not None:
            comments["apiVersion"] = _API_VERSION_COMMENT
            comments["kind"] = _KIND_COMMENT
        path = (_MESSAGES_OF_FILE, self._index, _FIELDS_OF_MESSAGE)
        indexes = {field_proto.name: index for index, field_proto in enumerate(self._proto.field)}
        for field in self.own_fields:
            if field.inline and field.type is not None:
                comments.update(field.type.field_comments)
            else:
                comments[field.json] = self._types.comment(self._file, (*path, indexes[field.name]))
        return comments


_API_VERSION_COMMENT: Final = (
    "APIVersion defines the API group and version of the object, such as v1 or apps/v1."
)
_KIND_COMMENT: Final = "Kind of the object, such as Pod. Immutable."


class Types:
    """Every message of a descriptor set by name; iterating yields them in the files' order."""

    def __init__(self, descriptor_set: bytes) -> None:
        """Parse a serialized FileDescriptorSet that includes its imports."""
        self.omitted: frozenset[str] = frozenset()
        """The fields that are left out, such as `core.v1.PodSpec.resources`."""
        # The set is parsed twice: our options are readable only with a pool that defines them.
        file_set = descriptor_pb2.FileDescriptorSet.FromString(descriptor_set)
        pool = descriptor_pool.DescriptorPool()
        for file in file_set.file:
            if file.name in ("google/protobuf/descriptor.proto", "kube/options.proto"):
                pool.Add(file)
        set_class: Any = message_factory.GetMessageClass(
            pool.FindMessageTypeByName("google.protobuf.FileDescriptorSet")
        )
        # These four are the keys with which our options are read from `options.Extensions`.
        self.group_option: Any = pool.FindExtensionByName("kube.group")
        self.version_option: Any = pool.FindExtensionByName("kube.version")
        self.message_rules_option: Any = pool.FindExtensionByName("kube.m")
        self.field_rules_option: Any = pool.FindExtensionByName("kube.f")
        self._comments: dict[str, dict[tuple[int, ...], str]] = {}
        files = set_class.FromString(descriptor_set).file
        self._files = [file for file in files if file.package.startswith(PACKAGE)]
        self._types = self._create_types()

    def without(self, omitted: frozenset[str]) -> Types:
        """Return the same messages without these fields. Both share the parsed descriptors."""
        reduced = copy.copy(self)
        reduced.omitted = omitted
        reduced._types = reduced._create_types()
        return reduced

    def _create_types(self) -> dict[str, Type]:
        types = {}
        for file in self._files:
            for index in range(len(file.message_type)):
                type_ = Type(self, file, index)
                types[type_.name] = type_
        return types

    def __getitem__(self, name: str) -> Type:
        return self._types[name]

    def __contains__(self, name: object) -> bool:
        return name in self._types

    def __iter__(self) -> Iterator[Type]:
        return iter(self._types.values())

    def comment(self, file: Any, path: tuple[int, ...]) -> str:
        """The leading comment at a source location, as one line per paragraph."""
        comments = self._comments.get(file.name)
        if comments is None:
            comments = self._comments[file.name] = {
                tuple(location.path): _paragraphs(location.leading_comments)
                for location in file.source_code_info.location
                if location.leading_comments
            }
        return comments.get(path, "")

    def fields_of(self, file: Any, proto: Any) -> Iterator[Field]:
        """Read the fields of one message descriptor."""
        # Protobuf declares a map as a list of nested entry messages, with a key and a value field.
        map_entries = {
            f".{file.package}.{proto.name}.{entry.name}": entry for entry in proto.nested_type
        }
        for field_proto in proto.field:
            entry = map_entries.get(field_proto.type_name)
            value_proto = field_proto if entry is None else entry.field[1]
            scalar = _SCALARS[value_proto.type]
            rules = field_proto.options.Extensions[self.field_rules_option]
            is_message = scalar is Scalar.MESSAGE
            type_name = value_proto.type_name.removeprefix("." + PACKAGE)
            yield Field(
                json=field_proto.json_name,
                name=field_proto.name,
                number=field_proto.number,
                scalar=scalar,
                type=self._types[type_name] if is_message else None,
                repeated=field_proto.label == field_proto.LABEL_REPEATED and entry is None,
                map=entry is not None,
                has_presence=field_proto.proto3_optional or is_message,
                required=rules.required,
                keeps_empty=(rules.keep or rules.required) and not rules.omit,
                is_struct_by_value=rules.value,
                inline=rules.inline,
                default=json.loads(rules.default) if rules.default else ABSENT,
                enum=tuple(rules.enum),
                merge_key=rules.merge_key,
                patch_strategies=frozenset(rules.patch.split(",")) if rules.patch else frozenset(),
                merge_type=rules.list,
                keys=tuple(rules.keys),
                immutable=rules.immutable,
                unique=rules.unique,
                may_be_empty=rules.may_be_empty,
            )


ALL_VERBS: Final = (
    "create",
    "delete",
    "deletecollection",
    "get",
    "list",
    "patch",
    "update",
    "watch",
)
SUBRESOURCE_VERBS: Final = ("get", "patch", "update")


def _kind_rules(type_: Type, rules: Any) -> KindRules:
    subresources = {
        sub.name: Subresource(
            group=sub.group if sub.version else type_.group,
            version=sub.version or type_.version,
            kind=sub.kind or type_.short_name,
            verbs=tuple(sub.verbs) or SUBRESOURCE_VERBS,
        )
        for sub in rules.subresources
    }
    return KindRules(
        plural=rules.plural,
        singular=rules.singular,
        namespaced=rules.namespaced,
        short_names=tuple(rules.short_names),
        categories=tuple(rules.categories),
        verbs=tuple(rules.verbs) or ALL_VERBS,
        subresources=subresources,
    )


def _type_meta_field(json_name: str, number: int) -> Field:
    """The fields apiVersion and kind, which are in the protobuf envelope, not the message.

    Never required: clients leave them out of the items of a list.
    """
    return Field(
        json=json_name,
        name=json_name,
        number=number,
        scalar=Scalar.STRING,
        type=None,
        repeated=False,
        map=False,
        has_presence=False,
        required=False,
        keeps_empty=False,
        is_struct_by_value=False,
        inline=False,
        default=ABSENT,
        enum=(),
        merge_key="",
        patch_strategies=frozenset(),
        merge_type="",
        keys=(),
        immutable=False,
        unique=False,
        may_be_empty=False,
    )


def _paragraphs(comment: str) -> str:
    """Join the lines of each paragraph of a comment."""
    paragraphs = comment.strip().split("\n\n")
    return "\n".join(" ".join(text.split()) for text in paragraphs)
