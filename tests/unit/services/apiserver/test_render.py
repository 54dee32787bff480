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
from pybernetes.services.apiserver.http.body import ListBody
from pybernetes.services.apiserver.http.negotiate import (
    PARTIAL,
    PARTIAL_LIST,
    PROTOBUF_TYPE,
    TABLE,
    Form,
)
from pybernetes.services.apiserver.http.render import Renderer, error_response
from pybernetes.services.apiserver.reading.reader import Listed
from pybernetes.services.apiserver.reading.watching import Bookmark
from tests.support import kube_messages

NOW = datetime(2026, 1, 31, tzinfo=UTC)
JSON = Form()
PROTOBUF = Form(PROTOBUF_TYPE)


def served(plural: str = "configmaps", group: str = "") -> ResourceType:
    found = scheme.load().by_plural(group, "v1", plural)
    assert found is not None
    return found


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


def opened(body: Any) -> Json:
    envelope = wire.unwrap(body if isinstance(body, bytes) else body.whole())
    group, _, version = envelope.api_version.rpartition("/")
    type_ = scheme.load().kind(group, version, envelope.kind)
    assert type_ is not None
    return {"kind": envelope.kind, **wire.decode(type_, envelope.raw)}


async def test_an_object_is_encoded_once_for_gets_lists_and_watches(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    made: list[Json] = []
    encode = wire.encode

    def counted(type_: Any, tree: Json) -> bytes:
        if "data" in tree:
            made.append(tree)
        return encode(type_, tree)

    monkeypatch.setattr(wire, "encode", counted)
    one = entry("a", k="v")
    speaking = renderer(PROTOBUF)
    assert opened(speaking.entry(one).body)["data"] == {"k": "v"}
    for _ in range(2):
        answer = await speaking.many(Listed(tuple(cut([one])), 9))
        assert opened(answer.body)["items"][0]["data"] == {"k": "v"}
        assert b"k8s\0" in speaking.event(Delivery("ADDED", one))
    assert len(made) == 1


async def test_a_list_of_many_segments_says_its_length_first() -> None:
    answer = await renderer(PROTOBUF).many(listed(300))
    assert not isinstance(answer.body, bytes)
    whole = answer.body.whole()
    assert len(whole) == answer.body.size
    tree = opened(whole)
    assert tree["metadata"] == {"resourceVersion": "9"}
    assert len(tree["items"]) == 300


async def test_an_empty_list_has_no_items() -> None:
    answer = await renderer(PROTOBUF).many(Listed((), 9))
    assert opened(answer.body) == {"kind": "ConfigMapList", "metadata": {"resourceVersion": "9"}}


def test_a_watch_that_fails_says_so_in_its_own_encoding() -> None:
    error = Gone("too old resource version: 1 (7)")
    line = renderer().error(error)
    assert isinstance(line.body, bytes)
    assert orjson.loads(line.body)["object"]["code"] == 410
    frame = renderer(PROTOBUF).error(error)
    assert frame.content_type == "application/vnd.kubernetes.protobuf;stream=watch"
    assert isinstance(frame.body, bytes)
    event = kube_messages.classes()["kube.meta.v1.WatchEvent"].FromString(frame.body[4:])
    assert event.type == "ERROR"
    assert opened(event.object.raw)["reason"] == "Expired"


def test_bookmarks_are_objects_with_nothing_but_a_version() -> None:
    frame = renderer(PROTOBUF).event(Bookmark(12, ends_initial=True))
    event = kube_messages.classes()["kube.meta.v1.WatchEvent"].FromString(frame[4:])
    assert event.type == "BOOKMARK"
    assert opened(event.object.raw)["metadata"] == {
        "resourceVersion": "12",
        "annotations": {"k8s.io/initial-events-end": "true"},
    }


@pytest.mark.parametrize("media_type", ["application/json", PROTOBUF_TYPE])
async def test_metadata_alone_is_all_that_is_sent(media_type: str) -> None:
    def read(body: Any) -> Json:
        if media_type == PROTOBUF_TYPE:
            return opened(body)
        tree: Json = orjson.loads(body)
        return tree

    one = read(renderer(Form(media_type, PARTIAL, "v1")).one(entry("a", k="v").raw).body)
    assert one["kind"] == PARTIAL
    assert set(one) <= {"kind", "apiVersion", "metadata"}
    answer = await renderer(Form(media_type, PARTIAL_LIST, "v1")).many(listed(2))
    tree = read(answer.body)
    assert tree["kind"] == PARTIAL_LIST
    assert [item["metadata"]["name"] for item in tree["items"]] == ["m-000", "m-001"]


async def test_tables_carry_what_include_object_says() -> None:
    for include, kind in (("", PARTIAL), ("Metadata", PARTIAL), ("Object", "ConfigMap")):
        answer = await renderer(Form(convert=TABLE, version="v1"), include).many(listed(1))
        assert isinstance(answer.body, bytes)
        assert orjson.loads(answer.body)["rows"][0]["object"]["kind"] == kind
    answer = await renderer(Form(convert=TABLE, version="v1"), "None").many(listed(1))
    assert isinstance(answer.body, bytes)
    assert "object" not in orjson.loads(answer.body)["rows"][0]


def test_a_table_watch_sends_its_columns_once() -> None:
    speaking = renderer(Form(convert=TABLE, version="v1"))
    first, second = (orjson.loads(speaking.event(Delivery("ADDED", entry("a")))) for _ in range(2))
    assert first["object"]["columnDefinitions"]
    assert not second["object"].get("columnDefinitions")


async def test_yaml_says_the_same() -> None:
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
    answer = renderer(form).one(one.raw)
    assert isinstance(answer.body, bytes)
    assert yaml.safe_load(answer.body)["data"] == texts
    many = await renderer(form).many(Listed(tuple(cut([one, entry("b")])), 9))
    assert isinstance(many.body, bytes)
    tree = yaml.safe_load(many.body)
    typed = [{"kind": "ConfigMap", "apiVersion": "v1"} | item for item in tree["items"]]
    assert typed == [one.tree(), entry("b").tree()]
    assert (tree["kind"], tree["metadata"]) == ("ConfigMapList", {"resourceVersion": "9"})
    empty = await renderer(form).many(Listed((), 9))
    assert isinstance(empty.body, bytes)
    assert yaml.safe_load(empty.body)["items"] == []


async def test_a_long_table_has_its_columns_once_and_every_row() -> None:
    form = Form(convert=TABLE, version="v1")
    for count in (0, 300):
        answer = await renderer(form).many(listed(count))
        assert isinstance(answer.body, bytes)
        tree = orjson.loads(answer.body)
        assert [column["name"] for column in tree["columnDefinitions"]][:1] == ["Name"]
        assert len(tree["rows"]) == count


def test_metadata_of_an_event_is_made_once_for_all_who_watch_it() -> None:
    told = Delivery("ADDED", entry("a"))
    for media_type in ("application/json", PROTOBUF_TYPE):
        form = Form(media_type, PARTIAL, "v1")
        assert renderer(form).event(told) is renderer(form).event(told)
    assert renderer(PROTOBUF).event(told) is renderer(PROTOBUF).event(told)
    assert renderer().event(told) is renderer().event(told)


def test_refusals_come_in_the_form_asked_for() -> None:
    assert opened(error_response(Gone("too old"), PROTOBUF).body)["code"] == 410
    as_yaml = error_response(Gone("too old"), Form("application/yaml")).body
    assert isinstance(as_yaml, bytes)
    assert yaml.safe_load(as_yaml)["reason"] == "Expired"


async def test_list_items_have_no_kind_and_api_version() -> None:
    answer = await renderer().many(listed(2))
    assert isinstance(answer.body, ListBody)
    body = answer.body.whole()
    assert [list(item) for item in orjson.loads(body)["items"]] == [["metadata", "data"]] * 2
    assert answer.body.size == len(body)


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
    answer = await tables.many(Listed(tuple(cut(entries)), 1))
    assert isinstance(answer.body, bytes)
    assert [row["cells"][2] for row in orjson.loads(answer.body)["rows"]] == [1, 900, 1000]


def test_an_error_has_the_bytes_that_kubernetes_sends() -> None:
    assert error_response(not_found(served().resource, "a"), JSON).body == (
        b'{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure",'
        b'"message":"configmaps \\"a\\" not found","reason":"NotFound",'
        b'"details":{"name":"a","kind":"configmaps"},"code":404}\n'
    )
