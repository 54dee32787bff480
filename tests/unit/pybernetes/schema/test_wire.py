"""The protobuf codec, against Kubernetes' bytes, google.protobuf, and hostile input."""

from random import Random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.machinery.resource import Json
from pybernetes.schema import scheme, wire
from pybernetes.schema.normalise import normalise
from pybernetes.schema.types import Type
from pybernetes.schema.wire_parts import varint
from tests.support import kube_messages
from tests.support.random_trees import tree_of

from .test_normalise import type_of

KINDS = [type_ for type_ in scheme.load().types if type_.kind is not None]
SEEDS_PER_KIND = 4


POD = type_of("Pod")


def random_trees(type_: Type) -> list[Json]:
    density = (0.9, 0.5, 0.25, 0.1)
    return [
        tree_of(type_, Random(f"{type_.name} {seed}"), density=density[seed % 4])
        for seed in range(SEEDS_PER_KIND)
    ]


@pytest.mark.sampled
@pytest.mark.parametrize("type_", KINDS, ids=lambda type_: type_.name)
def test_every_kind_round_trips_and_matches_google_protobuf(type_: Type) -> None:
    for tree in random_trees(type_):
        raw = wire.encode(type_, tree)
        decoded = wire.decode(type_, raw)
        assert normalise(type_, decoded) == []
        assert decoded == tree
        oracle = kube_messages.message_of(type_, tree)
        assert kube_messages.message_class(type_).FromString(raw) == oracle
        decoded = wire.decode(type_, oracle.SerializeToString())
        assert normalise(type_, decoded) == []
        assert decoded == tree


@pytest.mark.core
@given(st.sampled_from(KINDS), st.integers(), st.floats(0.05, 0.95))
@settings(max_examples=100, deadline=None)
def test_any_tree_survives_the_round_trip(type_: Type, seed: int, density: float) -> None:
    tree = tree_of(type_, Random(seed), density=density)
    decoded = wire.decode(type_, wire.encode(type_, tree))
    assert normalise(type_, decoded) == []
    assert decoded == tree


@given(st.binary(max_size=200))
def test_arbitrary_bytes_decode_or_raise_wire_error(raw: bytes) -> None:
    try:
        normalise(POD, wire.decode(POD, raw))
    except wire.WireError:
        return


def test_encoding_matches_kubernetes_bytes() -> None:
    tree = {
        "metadata": {"name": "a", "creationTimestamp": "2026-01-31T12:00:00Z"},
        "data": {"b": "2", "a": ""},
    }
    metadata = (
        b"\x0a\x01a\x12\0\x1a\0\x22\0\x2a\0\x32\0\x38\0\x42\x08\x08\xc0\xdd\xf7\xcb\x06\x10\0"
    )
    # Go encodes non-pointer strings and numbers even if empty, and sorts maps.
    expected = b"\x0a" + varint(len(metadata)) + metadata
    expected += b"\x12\x05\x0a\x01a\x12\0" + b"\x12\x06\x0a\x01b\x12\x012"
    assert wire.encode(type_of("ConfigMap"), tree) == expected


def test_pointers_to_zero_are_written_and_absent_ones_are_not() -> None:
    deployment = type_of("Deployment", "apps")
    with_zero = wire.encode(deployment, {"spec": {"replicas": 0}})
    assert wire.decode(deployment, with_zero)["spec"]["replicas"] == 0
    without = wire.encode(deployment, {"spec": {}})
    assert "replicas" not in wire.decode(deployment, without)["spec"]


def test_inlined_structs_are_nested_on_the_wire() -> None:
    volume = {"name": "v", "emptyDir": {}}
    raw = wire.encode(POD, {"spec": {"volumes": [volume], "containers": []}})
    message = kube_messages.message_class(POD).FromString(raw)
    assert message.spec.volumes[0].volumeSource.HasField("emptyDir")
    assert wire.decode(POD, raw)["spec"]["volumes"] == [volume]


def test_empty_creation_timestamp_is_encoded_but_not_decoded() -> None:
    raw = wire.encode(POD, {"metadata": {"name": "a"}})
    assert b"\x42\x00" in raw
    assert "creationTimestamp" not in wire.decode(POD, raw)["metadata"]


def test_unknown_fields_of_every_wire_type_are_skipped() -> None:
    encoded = wire.encode(POD, {"metadata": {"name": "a"}})
    unknown = b"\xf8\x07\x01" + b"\xf9\x07" + bytes(8) + b"\xfa\x07\x02ab" + b"\xfd\x07" + bytes(4)
    group = b"\xfb\x07\x08\x01\xfc\x07"
    assert wire.decode(POD, unknown + encoded + group) == wire.decode(POD, encoded)


def test_repeated_occurrences_of_a_message_are_merged() -> None:
    first = wire.encode(POD, {"metadata": {"name": "a", "labels": {"x": "1"}}})
    second = b"\x0a\x0c" + b"\x5a\x06\x0a\x01y\x12\x012" + b"\x1a\x02ns"
    assert wire.decode(POD, first + second)["metadata"] == {
        "name": "a",
        "namespace": "ns",
        "labels": {"x": "1", "y": "2"},
    }


def test_numbers_in_a_list_may_be_packed() -> None:
    type_ = scheme.load().types["core.v1.PodSecurityContext"]
    assert wire.decode(type_, b"\x22\x03\x01\x80\x01")["supplementalGroups"] == [1, 128]
    assert wire.decode(type_, b"\x20\x01\x20\x80\x01")["supplementalGroups"] == [1, 128]


@pytest.mark.parametrize(
    "raw",
    [
        b"\x0a",
        b"\x0a\x05ab",
        b"\x0a\xff\xff\xff\xff\xff\xff\xff\xff\x7f",
        b"\xff" * 20,
        b"\x08\x01",  # metadata as a number
        b"\x00\x00",
        b"\x0a\x03\x0a\x01\xff",  # invalid UTF-8
        b"\x0f\x00",
        b"\xfb\x07" * 1000,
        b"\xfb\x07",
        b"\x0a\x06\x42\x04\x0a\x02ab",  # a time whose seconds are text
        b"\x0a\x0e\x42\x0c\x08" + b"\xff" * 8 + b"\x7f\x10\x00",  # a time out of range
    ],
)
def test_malformed_bytes_raise_wire_error(raw: bytes) -> None:
    with pytest.raises(wire.WireError):
        wire.decode(POD, raw)


@pytest.mark.core
def test_truncated_or_corrupted_bytes_raise_only_wire_error() -> None:
    random = Random(1)
    rejected = 0
    for tree in random_trees(POD):
        raw = wire.encode(POD, tree)
        for _ in range(150):
            broken = bytearray(raw)
            for _ in range(random.randint(1, 4)):
                broken[random.randrange(len(broken))] = random.randrange(256)
            cut = bytes(broken[: random.randint(0, len(broken))])
            for body in (bytes(broken), cut):
                try:
                    wire.decode(POD, body)
                except wire.WireError:
                    rejected += 1
    assert rejected > 100


def test_envelope_carries_api_version_and_kind() -> None:
    body = wire.wrap("v1", "Pod", b"abc")
    assert body == b"k8s\0\x0a\x09\x0a\x02v1\x12\x03Pod\x12\x03abc\x1a\0\x22\0"
    assert wire.unwrap(body) == wire.Envelope("v1", "Pod", b"abc")
    assert wire.message_of(body) == b"abc"


@pytest.mark.parametrize(
    "body", [b"", b"k8s", b"k8s\0", b"{}", b"k8s\0\x0a\x05a", b"k8s\0\x08\x01\x10\x01"]
)
def test_invalid_envelope_is_rejected(body: bytes) -> None:
    with pytest.raises(wire.WireError):
        wire.unwrap(body)


def test_list_encoding_is_the_concatenation_of_its_items() -> None:
    pod_list = type_of("PodList")
    pods = [tree_of(POD, Random(seed), density=0.2) for seed in range(3)]
    expected = wire.encode(pod_list, {"metadata": {"resourceVersion": "7"}, "items": pods})
    metadata = scheme.load().types["meta.v1.ListMeta"]
    joined = wire.list_head(wire.encode(metadata, {"resourceVersion": "7"}))
    joined += b"".join([wire.list_item(wire.encode(POD, pod)) for pod in pods])
    assert joined == expected


def test_list_of_every_resource_can_be_built_from_encoded_items() -> None:
    for resource_type in scheme.load().resources():
        resource = resource_type.resource
        list_type = scheme.load().kind(resource.group, resource.version, resource_type.list_kind)
        if list_type is not None:
            fields: Any = [(field.json, field.number) for field in list_type.own_fields]
            assert fields == [("metadata", 1), ("items", 2)]


def test_a_watch_frame_is_a_length_and_an_event_without_an_envelope() -> None:
    body = wire.wrap("v1", "Pod", wire.encode(POD, {"metadata": {"name": "a"}}))
    frame = wire.watch_frame("ADDED", body)
    assert int.from_bytes(frame[:4], "big") == len(frame) - 4
    event = kube_messages.classes()["kube.meta.v1.WatchEvent"].FromString(frame[4:])
    assert event.type == "ADDED"
    assert event.object.raw == body
