from datetime import UTC, datetime, timedelta

import pytest

from pybernetes.machinery import conditions, names, patch
from pybernetes.machinery.errors import BadRequest, Invalid, RequestEntityTooLarge

OBJECT = {"metadata": {"labels": {"a": "1"}}, "spec": {"list": [1, 2, 3]}}


def test_a_merge_patch_removes_merges_and_replaces() -> None:
    change = {"metadata": {"labels": {"a": None, "b": "2"}}, "spec": {"list": [4]}}
    merged = patch.merge(OBJECT, change)
    assert merged == {"metadata": {"labels": {"b": "2"}}, "spec": {"list": [4]}}
    assert OBJECT == {"metadata": {"labels": {"a": "1"}}, "spec": {"list": [1, 2, 3]}}
    assert patch.merge(OBJECT, patch.diff(OBJECT, merged)) == merged


def test_json_patch_edits_by_path_without_mutating_the_original() -> None:
    result = patch.apply_json_patch(
        OBJECT,
        [
            {"op": "test", "path": "/spec/list/0", "value": 1},
            {"op": "add", "path": "/spec/list/-", "value": 4},
            {"op": "add", "path": "/spec/list/0", "value": 0},
            {"op": "remove", "path": "/spec/list/1"},
            {"op": "replace", "path": "/metadata/labels/a", "value": "x"},
            {"op": "copy", "from": "/metadata/labels/a", "path": "/metadata/labels/b~1c"},
            {"op": "move", "from": "/metadata/labels/a", "path": "/metadata/labels/d"},
        ],
    )
    assert result == {
        "metadata": {"labels": {"b/c": "x", "d": "x"}},
        "spec": {"list": [0, 2, 3, 4]},
    }
    assert OBJECT["spec"] == {"list": [1, 2, 3]}


@pytest.mark.parametrize(
    "operation",
    [
        {"op": "test", "path": "/spec/list/0", "value": 9},
        {"op": "remove", "path": "/spec/nothing"},
        {"op": "add", "path": "/spec/nothing/deeper", "value": 1},
        {"op": "add", "path": "/spec/list/9", "value": 1},
        {"op": "add", "path": "/spec/list/-5", "value": 1},
        {"op": "replace", "path": "/spec/list/-", "value": 1},
        {"op": "replace", "path": "", "value": {}},
        {"op": "test", "path": "/spec/list/0", "value": True},
        {"op": "shout", "path": "/spec"},
        {"op": "add"},
    ],
)
def test_inapplicable_json_patch_is_invalid(operation: object) -> None:
    with pytest.raises(Invalid):
        patch.apply_json_patch(OBJECT, [operation])


def test_json_patch_is_more_lenient_than_the_rfc() -> None:
    operations = [
        {"op": "replace", "path": "/spec/new", "value": 1},
        {"op": "add", "path": "/spec/null"},
        {"op": "copy", "from": "/spec/nothing", "path": "/spec/none"},
        {"op": "replace", "path": "/spec/list/-1", "value": 9},
        {"op": "add", "path": "/spec/list/-2", "value": 8},
        {"op": "remove", "path": "/spec/list/+0"},
        {"op": "test", "path": "/spec/nothing", "value": None},
    ]
    spec = patch.apply_json_patch(OBJECT, operations)["spec"]
    assert spec == {"new": 1, "null": None, "none": None, "list": [2, 8, 9]}


def test_merge_patch_drops_nulls_from_objects_in_lists() -> None:
    assert patch.merge({"a": [1]}, {"a": [{"b": None}, None]}) == {"a": [{}, None]}
    assert patch.merge({"a": {}}, {"a": [{"b": None}]}) == {"a": [{"b": None}]}


def test_json_patch_operation_count_is_limited() -> None:
    operations = [{"op": "test", "path": "/x"}] * (patch.OPERATIONS_MAX + 1)
    with pytest.raises(RequestEntityTooLarge, match="maximum operations in a JSON patch is 10000"):
        patch.apply_json_patch(OBJECT, operations)


@pytest.mark.parametrize("operations", [{}, [1], [{"op": "add", "path": 1}]])
def test_a_malformed_json_patch_is_a_bad_request(operations: object) -> None:
    with pytest.raises(BadRequest):
        patch.apply_json_patch(OBJECT, operations)


def test_transition_time_changes_only_with_the_condition_status() -> None:
    start = datetime(2026, 1, 1, tzinfo=UTC)
    later = start + timedelta(minutes=1)
    first = conditions.put(None, "Ready", "False", now=start, reason="Starting")
    same = conditions.put(first, "Ready", "False", now=later, reason="Waiting")
    changed = conditions.put(same, "Ready", "True", now=later)
    assert same[0]["lastTransitionTime"] == "2026-01-01T00:00:00Z"
    assert same[0]["reason"] == "Waiting"
    assert changed == [
        {"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:01:00Z"}
    ]
    assert conditions.is_true(changed, "Ready")


def test_invalid_names_have_kubernetes_error_messages() -> None:
    assert names.dns1123_subdomain_errors("web.example-1") == ()
    assert names.dns1123_subdomain_errors("Web") == (
        "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' "
        "or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex "
        r"used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*"
        "')",
    )
    assert names.dns1123_label_errors("a" * 64) == ("must be no more than 63 bytes",)
    assert names.qualified_name_errors("example.com/My.Name") == ()
    assert names.qualified_name_errors("a/b/c")
    assert names.qualified_name_errors("/b") == ("prefix part must be non-empty",)
    assert names.label_value_errors("") == ()
    assert names.config_key_errors("..data") == ("must not start with '..'",)
    assert names.generated("x" * 70, "abcde") == "x" * 58 + "abcde"


def test_json_patch_copy_size_is_limited() -> None:
    bomb = [{"op": "copy", "from": "/a", "path": "/a/-"}] * 64
    with pytest.raises(Invalid):
        patch.apply_json_patch({"a": ["x"]}, bomb)
