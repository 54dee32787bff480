"""Reading, writing and capping of managedFields entries."""

import json
from typing import Any

import pytest

from pybernetes.schema import entries, fieldsets
from pybernetes.schema.entries import ANCIENT, APPLY, UPDATE, UPDATERS_MAX, Manager, Owned

Tree = dict[str, Any]
FIELDS: Tree = {"fieldsType": "FieldsV1", "fieldsV1": {"f:spec": {}}}
APPLIED: Tree = {"operation": APPLY, "apiVersion": "v1", **FIELDS}


def test_entries_round_trip() -> None:
    key = Manager("m", UPDATE, "v1", "status")
    managers = {key: Owned({"f:status": {}}, "2026-01-01T00:00:00Z")}
    (entry,) = entries.write(managers)
    assert entry == {
        "manager": "m",
        "operation": "Update",
        "apiVersion": "v1",
        "time": "2026-01-01T00:00:00Z",
        "fieldsType": "FieldsV1",
        "fieldsV1": {"f:status": {}},
        "subresource": "status",
    }
    assert entries.read([entry]) == managers


def test_fields_are_written_in_the_order_of_kubernetes() -> None:
    port = {"f:protocol": {}, ".": {}, "f:port": {}}
    ports = {'k:{"port":443}': port, 'k:{"port":80}': port}
    sent = {"operation": APPLY, "apiVersion": "v1", "fieldsType": "FieldsV1"}
    (entry,) = entries.write(entries.read([{**sent, "fieldsV1": {"f:spec": {"f:ports": ports}}}]))
    assert json.dumps(entry["fieldsV1"], separators=(",", ":")) == (
        r'{"f:spec":{"f:ports":{"k:{\"port\":80}":{".":{},"f:port":{},"f:protocol":{}},'
        r'"k:{\"port\":443}":{".":{},"f:port":{},"f:protocol":{}}}}}'
    )


@pytest.mark.parametrize(
    "entry",
    [
        {
            "operation": "Apply",
            "apiVersion": "v1",
            "fieldsType": "FieldsV1",
            "fieldsV1": {"f:a": 1},
        },
        {**APPLIED, "fieldsV1": {"a": {}}},
        {**APPLIED, "operation": "Create"},
        {**APPLIED, "fieldsType": "FieldsV2"},
        {**APPLIED, "apiVersion": ""},
    ],
)
def test_malformed_entries_are_dropped(entry: Tree) -> None:
    assert entries.read([entry]) == {}


def test_oldest_update_entries_are_merged_above_the_cap() -> None:
    managers = {
        Manager(f"m{n:02}", UPDATE, "v1"): Owned({f"f:{n}": {}}, f"2026-01-{n + 1:02}")
        for n in range(14)
    }
    capped = entries.capped(managers)
    assert len(capped) == UPDATERS_MAX
    assert capped[Manager(ANCIENT, UPDATE, "v1")].fields == {f"f:{n}": {} for n in range(5)}


def test_update_entries_are_merged_per_api_version() -> None:
    versions = ["v1", "v2", "v1", *["v2"] * 9]
    managers = {
        Manager(f"m{n:02}", UPDATE, version): Owned({f"f:{n}": {}}, f"2026-01-{n + 1:02}")
        for n, version in enumerate(versions)
    }
    capped = entries.capped(managers)
    assert len(capped) == UPDATERS_MAX
    assert capped[Manager(ANCIENT, UPDATE, "v1")].fields == {"f:0": {}, "f:2": {}}
    assert capped[Manager(ANCIENT, UPDATE, "v2")].fields == {"f:1": {}, "f:3": {}}


def test_apply_entries_of_one_manager_in_two_versions_are_one() -> None:
    both = [
        {"manager": "a", "operation": APPLY, "apiVersion": version, **FIELDS}
        for version in ("autoscaling/v1", "autoscaling/v2")
    ]
    assert list(entries.read(both)) == [Manager("a", APPLY, "autoscaling/v2")]


@pytest.mark.parametrize("is_stored", [False, True])
def test_unescaped_steps_name_the_same_items(is_stored: bool) -> None:
    fields = {"f:a&b": {'k:{"name":"<a>"}': {'v:"a&b"': {}}}}
    entry = {"operation": "Apply", "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": fields}
    (owned,) = entries.read([entry], is_stored=is_stored).values()
    key = fieldsets.key_step({"name": "<a>"})
    assert key == r'k:{"name":"\u003ca\u003e"}'
    assert owned.fields == {"f:a&b": {key: {fieldsets.value_step("a&b"): {}}}}


def test_both_spellings_of_a_step_keep_their_fields() -> None:
    key = fieldsets.key_step({"name": "a&b"})
    fields = {key: {".": {}, "f:name": {}}, 'k:{"name":"a&b"}': {"f:value": {}}}
    entry = {"operation": "Update", "apiVersion": "v1", "fieldsType": "FieldsV1"}
    (owned,) = entries.read([entry | {"fieldsV1": fields}], is_stored=True).values()
    assert owned.fields == {key: {".": {}, "f:name": {}, "f:value": {}}}
