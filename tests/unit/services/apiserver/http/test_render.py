"""Rendering of responses in every format, from the bytes in the watch cache."""

from datetime import UTC, datetime
from typing import Any

import orjson
import pytest
import yaml

from pybernetes.machinery.errors import Gone, not_found
from pybernetes.machinery.resource import Json
from pybernetes.schema import scheme, wire
from pybernetes.schema.scheme import ResourceType
from pybernetes.services.apiserver.core.watching.entry import Entry
from pybernetes.services.apiserver.core.watching.segments import cut
from pybernetes.services.apiserver.core.watching.watch_cache import Delivery
from pybernetes.services.apiserver.http.render import Renderer, error_response
from pybernetes.services.apiserver.reading.reader import Listed
from pybernetes.services.apiserver.reading.watching import Bookmark
from pybernetes.services.apiserver.wire.body import ListBody
from pybernetes.services.apiserver.wire.negotiate import (
    PARTIAL,
    PARTIAL_LIST,
    PROTOBUF_TYPE,
    TABLE,
    Form,
)
from tests.support import kube_messages

NOW = datetime(2026, 1, 31, tzinfo=UTC)
JSON = Form()
PROTOBUF = Form(PROTOBUF_TYPE)


def served(plural: str = "configmaps", group: str = "") -> ResourceType:
    resource_type = scheme.load().by_plural(group, "v1", plural)
    assert resource_type is not None
    return resource_type


def renderer(form: Form = JSON, include: str = "") -> Renderer:
    return Renderer(served(), form, include, lambda: NOW)


def entry(name: str, **data: str) -> Entry:
    tree = {
        "kind": "ConfigMap",
        "apiVersion": "v1",
        "metadata": {"resourceVersion": "7", "name": name, "namespace": "default"},
        "data": data,
    }
    key = f"/registry/configmaps/default/{name}"
    return Entry(key, "default", orjson.dumps(tree), 7, lambda tree: {})


def listed(count: int) -> Listed:
    return Listed(tuple(cut([entry(f"m-{number:03}") for number in range(count)])), 9)


def decode_protobuf(body: Any) -> Json:
    envelope = wire.unwrap(body if isinstance(body, bytes) else body.whole())
    group, _, version = envelope.api_version.rpartition("/")
    type_ = scheme.load().kind(group, version, envelope.kind)
    assert type_ is not None
    return {"kind": envelope.kind, **wire.decode(type_, envelope.raw)}


async def test_an_object_is_encoded_once_for_gets_lists_and_watches(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    encoded: list[Json] = []
    encode = wire.encode

    def counted(type_: Any, tree: Json) -> bytes:
        if "data" in tree:
            encoded.append(tree)
        return encode(type_, tree)

    monkeypatch.setattr(wire, "encode", counted)
    one = entry("a", k="v")
    form_renderer = renderer(PROTOBUF)
    assert decode_protobuf(form_renderer.render_entry(one).body)["data"] == {"k": "v"}
    for _ in range(2):
        response = await form_renderer.render_list(Listed(tuple(cut([one])), 9))
        assert decode_protobuf(response.body)["items"][0]["data"] == {"k": "v"}
        assert b"k8s\0" in form_renderer.event(Delivery("ADDED", one))
    assert len(encoded) == 1


async def test_list_of_many_segments_knows_its_size_in_advance() -> None:
    response = await renderer(PROTOBUF).render_list(listed(300))
    assert not isinstance(response.body, bytes)
    full_body = response.body.whole()
    assert len(full_body) == response.body.size
    tree = decode_protobuf(full_body)
    assert tree["metadata"] == {"resourceVersion": "9"}
    assert len(tree["items"]) == 300


async def test_an_empty_list_has_no_items() -> None:
    response = await renderer(PROTOBUF).render_list(Listed((), 9))
    assert decode_protobuf(response.body) == {
        "kind": "ConfigMapList",
        "metadata": {"resourceVersion": "9"},
    }


def test_watch_error_event_uses_the_watch_encoding() -> None:
    error = Gone("too old resource version: 1 (7)")
    line = renderer().error(error)
    assert isinstance(line.body, bytes)
    assert orjson.loads(line.body)["object"]["code"] == 410
    frame = renderer(PROTOBUF).error(error)
    assert frame.content_type == "application/vnd.kubernetes.protobuf;stream=watch"
    assert isinstance(frame.body, bytes)
    event = kube_messages.classes()["kube.meta.v1.WatchEvent"].FromString(frame.body[4:])
    assert event.type == "ERROR"
    assert decode_protobuf(event.object.raw)["reason"] == "Expired"


def test_bookmark_has_only_a_resource_version_and_annotation() -> None:
    frame = renderer(PROTOBUF).event(Bookmark(12, ends_initial=True))
    event = kube_messages.classes()["kube.meta.v1.WatchEvent"].FromString(frame[4:])
    assert event.type == "BOOKMARK"
    assert decode_protobuf(event.object.raw)["metadata"] == {
        "resourceVersion": "12",
        "annotations": {"k8s.io/initial-events-end": "true"},
    }


@pytest.mark.parametrize("media_type", ["application/json", PROTOBUF_TYPE])
async def test_partial_object_metadata_has_only_metadata(media_type: str) -> None:
    def read(body: Any) -> Json:
        if media_type == PROTOBUF_TYPE:
            return decode_protobuf(body)
        tree: Json = orjson.loads(body)
        return tree

    one = read(renderer(Form(media_type, PARTIAL, "v1")).render_object(entry("a", k="v").raw).body)
    assert one["kind"] == PARTIAL
    assert set(one) <= {"kind", "apiVersion", "metadata"}
    response = await renderer(Form(media_type, PARTIAL_LIST, "v1")).render_list(listed(2))
    tree = read(response.body)
    assert tree["kind"] == PARTIAL_LIST
    assert [item["metadata"]["name"] for item in tree["items"]] == ["m-000", "m-001"]


async def test_table_rows_follow_include_object() -> None:
    for include, kind in (("", PARTIAL), ("Metadata", PARTIAL), ("Object", "ConfigMap")):
        response = await renderer(Form(convert=TABLE, version="v1"), include).render_list(listed(1))
        assert isinstance(response.body, bytes)
        assert orjson.loads(response.body)["rows"][0]["object"]["kind"] == kind
    response = await renderer(Form(convert=TABLE, version="v1"), "None").render_list(listed(1))
    assert isinstance(response.body, bytes)
    assert "object" not in orjson.loads(response.body)["rows"][0]


def test_a_table_watch_sends_its_columns_once() -> None:
    form_renderer = renderer(Form(convert=TABLE, version="v1"))
    first, second = (
        orjson.loads(form_renderer.event(Delivery("ADDED", entry("a")))) for _ in range(2)
    )
    assert first["object"]["columnDefinitions"]
    assert not second["object"].get("columnDefinitions")


async def test_yaml_response_equals_the_json_tree() -> None:
    form = Form("application/yaml")
    texts = {
        "plain": "v",
        "lines": "a\n\n  b\nc\n",
        "long": "word " * 60,
        "odd": "- [x]: {y} # z",
        "unicode": "ü☃\t",
        "number": "012",
        "blank": " \n \n",
    }
    one = entry("a", **texts)
    response = renderer(form).render_object(one.raw)
    assert isinstance(response.body, bytes)
    assert yaml.safe_load(response.body)["data"] == texts
    many = await renderer(form).render_list(Listed(tuple(cut([one, entry("b")])), 9))
    assert isinstance(many.body, bytes)
    tree = yaml.safe_load(many.body)
    typed = [{"kind": "ConfigMap", "apiVersion": "v1"} | item for item in tree["items"]]
    assert typed == [one.tree(), entry("b").tree()]
    assert (tree["kind"], tree["metadata"]) == ("ConfigMapList", {"resourceVersion": "9"})
    empty = await renderer(form).render_list(Listed((), 9))
    assert isinstance(empty.body, bytes)
    assert yaml.safe_load(empty.body)["items"] == []


async def test_a_long_table_has_its_columns_once_and_every_row() -> None:
    form = Form(convert=TABLE, version="v1")
    for count in (0, 300):
        response = await renderer(form).render_list(listed(count))
        assert isinstance(response.body, bytes)
        tree = orjson.loads(response.body)
        assert [column["name"] for column in tree["columnDefinitions"]][:1] == ["Name"]
        assert len(tree["rows"]) == count


def test_encoded_event_is_shared_by_all_watchers() -> None:
    delivery = Delivery("ADDED", entry("a"))
    for media_type in ("application/json", PROTOBUF_TYPE):
        form = Form(media_type, PARTIAL, "v1")
        assert renderer(form).event(delivery) is renderer(form).event(delivery)
    assert renderer(PROTOBUF).event(delivery) is renderer(PROTOBUF).event(delivery)
    assert renderer().event(delivery) is renderer().event(delivery)


def test_error_response_uses_the_negotiated_format() -> None:
    assert decode_protobuf(error_response(Gone("too old"), PROTOBUF).body)["code"] == 410
    as_yaml = error_response(Gone("too old"), Form("application/yaml")).body
    assert isinstance(as_yaml, bytes)
    assert yaml.safe_load(as_yaml)["reason"] == "Expired"


async def test_list_items_have_no_kind_and_api_version() -> None:
    response = await renderer().render_list(listed(2))
    assert isinstance(response.body, ListBody)
    body = response.body.whole()
    assert [list(item) for item in orjson.loads(body)["items"]] == [["metadata", "data"]] * 2
    assert response.body.size == len(body)


async def test_a_table_of_flow_schemas_is_sorted_by_precedence() -> None:
    entries = [
        Entry(
            name,
            "",
            orjson.dumps({"metadata": {"name": name}, "spec": {"matchingPrecedence": rank}}),
            1,
            lambda _: {},
        )
        for name, rank in (("a", 1000), ("b", 900), ("c", 1))
    ]
    schemas = served("flowschemas", "flowcontrol.apiserver.k8s.io")
    tables = Renderer(schemas, Form(JSON.media_type, "Table", "v1"), "", lambda: datetime.now(UTC))
    response = await tables.render_list(Listed(tuple(cut(entries)), 1))
    assert isinstance(response.body, bytes)
    assert [row["cells"][2] for row in orjson.loads(response.body)["rows"]] == [1, 900, 1000]


def test_error_response_matches_kubernetes_byte_for_byte() -> None:
    assert error_response(not_found(served().resource, "a"), JSON).body == (
        b'{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure",'
        b'"message":"configmaps \\"a\\" not found","reason":"NotFound",'
        b'"details":{"name":"a","kind":"configmaps"},"code":404}\n'
    )
