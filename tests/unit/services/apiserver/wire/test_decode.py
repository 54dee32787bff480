"""Decoding of request bodies: JSON, YAML and protobuf."""

import gzip
from importlib import resources
from random import Random

import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from pybernetes.machinery.errors import BadRequest, UnsupportedMediaType
from pybernetes.machinery.resource import Json
from pybernetes.schema import scheme as schemes
from pybernetes.schema import wire
from pybernetes.schema.types import Type
from pybernetes.schema.wire_parts import varint
from pybernetes.services.apiserver.wire import protobuf
from pybernetes.services.apiserver.wire.decode import FieldValidation, decode, options_of, parse
from tests.support.random_trees import tree_of as tree_of_type

SCHEME = schemes.load()
WARN = FieldValidation.WARN
NO_VERSION = "couldn't get version/kind; json parse error: "


def kind(group: str, name: str) -> Type:
    schema_type = SCHEME.kind(group, "v1", name)
    assert schema_type is not None
    return schema_type


def test_yaml_decoding_matches_kubernetes() -> None:
    tree = parse(b"day: 2026-01-01\nyes: true\nn: 3\n", "application/yaml")
    assert tree["day"] == "2026-01-01"
    assert (tree["true"], tree["false"]) == (True, 3)


def test_non_object_bodies_are_rejected() -> None:
    config_map = kind("", "ConfigMap")
    for body in (b"{", b"[]", b"3", b""):
        with pytest.raises(BadRequest):
            decode(body, "application/json", config_map, WARN)
    with pytest.raises(
        UnsupportedMediaType, match="accepted media types include: application/json"
    ):
        decode(b"x", "text/csv", config_map, WARN)


def test_mismatched_kind_or_api_version_is_rejected() -> None:
    config_map = kind("", "ConfigMap")
    with pytest.raises(BadRequest, match="cannot be handled as a ConfigMap"):
        decode(b'{"kind":"Pod","apiVersion":"v1"}', "application/json", config_map, WARN)
    with pytest.raises(BadRequest, match='no kind "ConfigMap" is registered for version "v2"'):
        decode(b'{"kind":"ConfigMap","apiVersion":"v2"}', "application/json", config_map, WARN)
    event = b'{"kind":"Event","apiVersion":"events.k8s.io/v1"}'
    with pytest.raises(BadRequest, match="does not match the expected API version"):
        decode(event, "application/json", kind("", "Event"), WARN)


@pytest.mark.parametrize(
    ("body", "message"),
    [
        (
            b"",
            f"{NO_VERSION}unexpected end of JSON input (<empty>)",
        ),
        (
            b'{"a"',
            'couldn\'t get version/kind; json parse error: unexpected end of JSON input ({"a")',
        ),
        (
            b"xyz",
            f"{NO_VERSION}invalid character 'x' looking for beginning of value (78797a)",
        ),
        (
            b"[" * 40,
            f"{NO_VERSION}unexpected end of JSON input ({'5b' * 30} ...)",
        ),
        (
            b"[]",
            f"{NO_VERSION}json: cannot unmarshal array into Go value "
            'of type struct { APIVersion string "json:\\"apiVersion,omitempty\\""; '
            'Kind string "json:\\"kind,omitempty\\"" } (5b5d)',
        ),
        (
            b'{"kind":3}',
            f"{NO_VERSION}json: cannot unmarshal number "
            'into Go struct field .kind of type string ({"kind":3})',
        ),
        (
            b'{"apiVersion":"a/b/c"}',
            'unexpected GroupVersion string: a/b/c ({"apiVersion":"a/b/c"})',
        ),
        (
            b'{"data":' + b'{"a":' * 245 + b"1" + b"}" * 246,
            f'{NO_VERSION}exceeded max depth ({{"data":{{"a":{{"a":{{"a":{{"a":{{" ...)',
        ),
    ],
)
def test_undecodable_body_has_kubernetes_error_message(body: bytes, message: str) -> None:
    with pytest.raises(BadRequest) as raised:
        decode(body, "application/json", kind("", "ConfigMap"), WARN)
    prefix = "the object provided is unrecognized (must be of type ConfigMap): "
    assert raised.value.message == prefix + message


def test_gzip_body_is_not_decompressed() -> None:
    with pytest.raises(BadRequest, match="invalid character '.x1f' looking for"):
        decode(gzip.compress(b"{}"), "application/json", kind("", "ConfigMap"), WARN)


def test_unknown_and_duplicate_fields_are_reported_in_order() -> None:
    body = b'{"x":1,"data":{"a":"b"},"metadata":{"name":"a","name":"b"},"y":1}'
    assert decode(body, "application/json", kind("", "ConfigMap"), WARN).warnings == [
        'unknown field "x"',
        'duplicate field "metadata.name"',
        'unknown field "y"',
    ]


@pytest.mark.parametrize(
    ("body", "media_type", "message"),
    [
        (
            b'{"metadata":{"name":"a","name":"b"},"x":1}',
            "application/json",
            'duplicate field "metadata.name"',
        ),
        (
            b"metadata:\n  name: a\n  name: b\nx: 1\n",
            "application/yaml",
            'yaml: unmarshal errors:\n  line 3: key "name" already set in map',
        ),
    ],
)
def test_duplicate_fields_follow_the_field_validation_mode(
    body: bytes, media_type: str, message: str
) -> None:
    config_map = kind("", "ConfigMap")
    with pytest.raises(BadRequest) as raised:
        decode(body, media_type, config_map, FieldValidation.STRICT)
    assert raised.value.message == (
        'ConfigMap in version "v1" cannot be handled as a ConfigMap: '
        f'strict decoding error: {message}, unknown field "x"'
    )
    warned = decode(body, media_type, config_map, WARN)
    assert warned.warnings == [message, 'unknown field "x"']
    assert warned.tree["metadata"]["name"] == "b"
    assert decode(body, media_type, config_map, FieldValidation.IGNORE).warnings == []


@pytest.mark.parametrize("media_type", ["application/json", "application/yaml"])
def test_delete_options_accept_any_group_version(media_type: str) -> None:
    type_ = SCHEME.kind("", "v1", "DeleteOptions")
    assert type_ is not None
    body = b'{"kind":"DeleteOptions","apiVersion":"apps/v1","gracePeriodSeconds":0}'
    assert options_of(body, media_type, type_)["gracePeriodSeconds"] == 0
    assert options_of(b"", media_type, type_) == {}
    for wrong in (b'{"kind":"Pod","apiVersion":"v1"}', b"[]", b'{"gracePeriodSeconds":"x"}'):
        with pytest.raises(BadRequest):
            options_of(wrong, media_type, type_)


def test_unknown_fields_follow_the_field_validation_mode() -> None:
    config_map = kind("", "ConfigMap")
    body = b'{"metadata":{"name":"a"},"colour":"red"}'
    decoded = decode(body, "application/json", config_map, WARN)
    assert "colour" not in decoded.tree
    assert decoded.warnings == ['unknown field "colour"']
    ignored = decode(body, "application/json", config_map, FieldValidation.IGNORE)
    assert ignored.warnings == []
    with pytest.raises(BadRequest, match='strict decoding error: unknown field "colour"'):
        decode(body, "application/json", config_map, FieldValidation.STRICT)


def test_values_of_the_wrong_type_are_always_refused() -> None:
    body = b'{"metadata":{"name":"a"},"spec":{"replicas":"three"}}'
    with pytest.raises(BadRequest, match="cannot unmarshal string into Go struct field"):
        decode(body, "application/json", kind("apps", "Deployment"), FieldValidation.IGNORE)


def _messages() -> dict[str, type]:
    raw = resources.files("pybernetes.schema").joinpath("protos/kube.fds").read_bytes()
    files = descriptor_pb2.FileDescriptorSet.FromString(raw)
    pool = descriptor_pool.DescriptorPool()
    names = []
    for file in files.file:
        pool.Add(file)
        names.append(file.name)
    return message_factory.GetMessageClassesForFiles(names, pool)


def _field(number: int, raw: bytes) -> bytes:
    size = len(raw)
    prefix = bytes([number << 3 | 2])
    while size > 0x7F:
        prefix += bytes([size & 0x7F | 0x80])
        size >>= 7
    return prefix + bytes([size]) + raw


def _enveloped(api_version: str, kind_name: str, raw: bytes) -> bytes:
    type_meta = _field(1, api_version.encode()) + _field(2, kind_name.encode())
    return b"k8s\0" + _field(1, type_meta) + _field(2, raw)


def _decoded(type_: Type, message: object) -> Json:
    raw = message.SerializeToString()
    body = _enveloped(type_.api_version, type_.short_name, raw)
    return decode(body, protobuf.MEDIA_TYPE, type_, FieldValidation.STRICT).tree


def test_protobuf_decodes_to_the_same_tree_as_json() -> None:
    type_ = kind("apps", "Deployment")
    classes = _messages()
    (name,) = [name for name in classes if name.endswith("apps.v1.Deployment")]
    message = classes[name]()
    message.metadata.name = "web"
    message.metadata.labels["a"] = "b" * 200
    message.metadata.creationTimestamp.seconds = 1_767_225_600
    message.spec.replicas = 3
    message.spec.selector.matchLabels["a"] = "b"
    container = message.spec.template.spec.containers.add()
    container.name = "c"
    container.image = "x"
    container.resources.limits["cpu"].string = "1500m"
    container.command.extend(["a", "b"])
    port = container.livenessProbe.handler.httpGet.port
    port.type = 1
    port.strVal = "http"
    tree = _decoded(type_, message)
    assert tree["metadata"] == {
        "name": "web",
        "labels": {"a": "b" * 200},
        "creationTimestamp": "2026-01-01T00:00:00Z",
    }
    assert tree["spec"]["replicas"] == 3
    (decoded_container,) = tree["spec"]["template"]["spec"]["containers"]
    assert decoded_container["resources"] == {"limits": {"cpu": "1500m"}}
    assert decoded_container["command"] == ["a", "b"]
    assert decoded_container["livenessProbe"]["httpGet"]["port"] == "http"


def test_malformed_protobuf_is_refused() -> None:
    type_ = kind("", "ConfigMap")
    for body in (b"", b"nonsense", b"k8s\0\xff", _enveloped("v1", "ConfigMap", b"\x0a\xff\x01")):
        with pytest.raises(BadRequest):
            decode(body, protobuf.MEDIA_TYPE, type_, WARN)


@pytest.mark.core
def test_corrupted_protobuf_raises_only_bad_request() -> None:
    type_ = kind("", "Pod")
    random = Random(2)
    outcomes = {"read": 0, "refused": 0}
    for seed in range(40):
        tree = tree_of_type(type_, Random(seed), density=0.4)
        body = wire.wrap("v1", "Pod", wire.encode(type_, tree))
        for _ in range(40):
            broken = bytearray(body)
            for _ in range(random.randint(1, 5)):
                at = random.randrange(len(broken))
                match random.randrange(3):
                    case 0:
                        broken[at] = random.randrange(256)
                    case 1:
                        broken[at:at] = random.randbytes(3)
                    case _:
                        del broken[at : at + random.randint(1, 20)]
            try:
                decode(bytes(broken), protobuf.MEDIA_TYPE, type_, WARN)
                outcomes["read"] += 1
            except BadRequest:
                outcomes["refused"] += 1
    assert min(outcomes.values()) > 20


def length_delimited(number: int, inner: bytes) -> bytes:
    return varint(number << 3 | 2) + varint(len(inner)) + inner


def many_schemas() -> bytes:
    """A CRD with a property whose `items` are many schemas."""
    message = length_delimited(2, b"") * 210_000
    for number in (24, 2, 29, 1, 4, 7, 2):
        message = length_delimited(number, message)
    return message


@pytest.mark.core
@pytest.mark.parametrize(
    ("group", "name", "make"),
    [
        ("", "Pod", lambda: length_delimited(2, length_delimited(2, b"") * 210_000)),
        ("", "Pod", lambda: length_delimited(1, length_delimited(14, b"") * 210_000)),
        ("", "ConfigMap", lambda: length_delimited(2, b"") * 210_000),
        ("apiextensions.k8s.io", "CustomResourceDefinition", many_schemas),
    ],
)
def test_values_in_protobuf_are_counted_before_decoding(group: str, name: str, make) -> None:
    type_ = kind(group, name)
    body = wire.wrap(type_.api_version, name, make())
    with pytest.raises(wire.WireError, match="more than 200000 values"):
        protobuf.decode(body, type_)


@pytest.mark.core
def test_a_large_protobuf_body_within_the_limit_is_read() -> None:
    container = {"name": "c", "args": ["a"], "resources": {"limits": {"cpu": "1"}}}
    spec = {"containers": [container] * 20_000}
    type_ = kind("", "Pod")
    body = wire.wrap("v1", "Pod", wire.encode(type_, {"spec": spec}))
    assert len(body) > 400_000
    assert len(protobuf.decode(body, type_)["spec"]["containers"]) == 20_000


def test_raw_json_in_protobuf_is_bounded_as_well() -> None:
    type_ = kind("apps", "ControllerRevision")
    raw = b"[" * 300 + b"]" * 300
    inner = b"\x0a" + varint(len(raw)) + raw
    body = wire.wrap("apps/v1", "ControllerRevision", b"\x12" + varint(len(inner)) + inner)
    with pytest.raises(BadRequest, match="exceeded max depth"):
        decode(body, protobuf.MEDIA_TYPE, type_, WARN)
