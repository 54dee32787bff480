"""Strategic merge patch: merge keys and directives."""

import contextlib
import copy
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pybernetes.machinery.resource import Json
from pybernetes.schema import opaque, scheme
from pybernetes.schema.merge import strategic_merge
from pybernetes.schema.merge_lists import ListsOfListsError

KINDS = scheme.load()
POD = KINDS.types["core.v1.Pod"]
DEPLOYMENT = KINDS.types["apps.v1.Deployment"]


def merge_spec(current: Json, patch: Json) -> Any:
    return strategic_merge(POD, {"spec": current}, {"spec": patch})["spec"]


def named(*names: str, **more: Any) -> list[Json]:
    return [{"name": name, **more} for name in names]


def names(items: list[Json]) -> list[str]:
    return [item["name"] for item in items]


def test_a_list_with_a_merge_key_merges_item_by_item() -> None:
    current = {"containers": named("a", "b", image="1")}
    spec = merge_spec(current, {"containers": [{"name": "b", "image": "2"}]})
    assert spec == {"containers": [{"name": "a", "image": "1"}, {"name": "b", "image": "2"}]}


def test_a_new_item_is_added_and_others_keep_their_order() -> None:
    spec = merge_spec({"containers": named("a", "b")}, {"containers": named("z")})
    assert sorted(names(spec["containers"])) == ["a", "b", "z"]
    assert [name for name in names(spec["containers"]) if name != "z"] == ["a", "b"]


def test_null_deletes_and_plain_lists_are_replaced() -> None:
    current = {"nodeName": "n", "containers": [{"name": "a", "args": ["1", "2"]}]}
    spec = merge_spec(current, {"nodeName": None, "containers": [{"name": "a", "args": ["3"]}]})
    assert spec == {"containers": [{"name": "a", "args": ["3"]}]}


def test_nulls_and_directives_are_dropped_from_new_fields() -> None:
    affinity = {"nodeAffinity": None, "podAffinity": {"$patch": "delete"}, "x": [{"y": None}]}
    patch = {"affinity": affinity, "securityContext": {"$patch": "replace", "runAsUser": 1}}
    assert merge_spec({}, patch) == {"affinity": {"x": [{}]}}


def test_new_list_item_is_added_verbatim() -> None:
    new = {"name": "n", "image": None, "ports": [{"$patch": "delete", "containerPort": 1}]}
    spec = merge_spec({"containers": named("a")}, {"containers": [new]})
    assert spec == {"containers": [new, {"name": "a"}]}


def test_patch_delete_removes_an_item_by_its_key() -> None:
    patch = {"containers": [{"$patch": "delete", "name": "a"}]}
    assert merge_spec({"containers": named("a", "b")}, patch) == {"containers": named("b")}


def test_patch_replace_replaces_the_whole_list() -> None:
    patch = {"containers": [{"$patch": "replace"}, {"name": "z"}]}
    assert merge_spec({"containers": named("a", "b")}, patch) == {"containers": named("z")}


def test_patch_replace_replaces_an_object() -> None:
    patch = {"securityContext": {"$patch": "replace", "runAsUser": 1}}
    current = {"securityContext": {"runAsGroup": 2}}
    assert merge_spec(current, patch) == {"securityContext": {"runAsUser": 1}}


def test_retain_keys_drops_the_members_it_does_not_name() -> None:
    current = {"spec": {"strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1}}}}
    patch = {"spec": {"strategy": {"$retainKeys": ["type"], "type": "Recreate"}}}
    merged = strategic_merge(DEPLOYMENT, current, patch)
    assert merged == {"spec": {"strategy": {"type": "Recreate"}}}


def test_primitive_lists_merge_as_sets_and_support_deletion() -> None:
    current = {"metadata": {"finalizers": ["a", "b"]}}
    patch = {"metadata": {"finalizers": ["c", "b"]}}
    merged = strategic_merge(POD, current, patch)
    assert sorted(merged["metadata"]["finalizers"]) == ["a", "b", "c"]
    patch = {"metadata": {"$deleteFromPrimitiveList/finalizers": ["a"]}}
    assert strategic_merge(POD, current, patch) == {"metadata": {"finalizers": ["b"]}}


def test_set_element_order_orders_without_items() -> None:
    patch = {"$setElementOrder/containers": named("b", "a")}
    spec = merge_spec({"containers": named("a", "b")}, patch)
    assert names(spec["containers"]) == ["b", "a"]


def test_items_missing_from_set_element_order_keep_their_place() -> None:
    # $setElementOrder lists only user-managed items; the server injected "side"
    patch = {
        "$setElementOrder/containers": named("a", "new", "b"),
        "containers": [{"name": "new", "image": "i"}],
    }
    spec = merge_spec({"containers": named("a", "side", "b")}, patch)
    assert names(spec["containers"]) == ["a", "new", "side", "b"]


def test_maps_merge_and_labels_can_be_removed() -> None:
    current = {"metadata": {"labels": {"a": "1", "b": "2"}}}
    patch = {"metadata": {"labels": {"a": None, "c": "3"}}}
    assert strategic_merge(POD, current, patch) == {"metadata": {"labels": {"b": "2", "c": "3"}}}


@pytest.mark.parametrize(
    ("patch", "message"),
    [
        (
            {"containers": [{"image": "x"}]},
            "map: map[image:x] does not contain declared merge key: name",
        ),
        ({"containers": ["x"]}, "list element types are not identical: [[map[name:a]] [x]]"),
        ({"containers": [["x"]]}, "list element types are not identical: [[map[name:a]] [[x]]]"),
        (
            {"containers": [{"name": {}}]},
            "runtime error: hash of unhashable type map[string]interface {}",
        ),
        (
            {"securityContext": {"$patch": "explode"}},
            "unknown patch type: explode in map: map[$patch:explode]",
        ),
        (
            {"containers": [{"$patch": 3}]},
            "unknown patch type: %!s(int64=3) in map: map[$patch:3]",
        ),
        (
            {"containers": [{"$patch": "merge", "name": "a"}]},
            "merging lists cannot yet be specified in the patch",
        ),
        (
            {"$setElementOrder/colors": []},
            'unable to find api field in struct PodSpec for the json field "colors"',
        ),
        ({"$setElementOrder/containers": "a"}, "expected a []interface {}, but received a string"),
        ({"$setElementOrder": []}, "invalid patch format of setElementOrder list"),
        ({"$deleteFromPrimitiveList": []}, "invalid patch format of primitive list"),
        (
            {"$setElementOrder/containers": named("a", "b"), "containers": named("b", "a")},
            "The order in patch list:\n[map[name:b] map[name:a]]\n doesn't match "
            "$setElementOrder list:\n[map[name:a] map[name:b]]\n",
        ),
        ({"$retainKeys": ["hostname"], "nodeName": "n"}, "invalid patch format of retainKeys"),
        ({"$retainKeys": "hostname"}, "invalid patch format of retainKeys"),
        (
            {"nodeSelector": {"a": {"b": "c"}}},
            "merging an object in json but data type is not struct, instead is: map",
        ),
    ],
)
def test_invalid_patches_are_rejected(patch: Json, message: str) -> None:
    current = {"containers": named("a"), "securityContext": {}, "nodeSelector": {"a": {}}}
    with pytest.raises(ValueError) as raised:  # noqa: PT011  all of the text is compared
        merge_spec(current, patch)
    assert str(raised.value) == message


def test_opaque_json_is_merged_only_at_its_top_level() -> None:
    type_ = KINDS.types["apps.v1.ControllerRevision"]
    stored = opaque.loads(type_, b'{"data": {"a": 1, "nested": {}}}')
    merged = strategic_merge(type_, stored, {"data": {"b": 2}})
    assert merged == {"data": {"a": 1, "nested": {}, "b": 2}}
    with pytest.raises(ValueError, match='in struct RawExtension for the json field "nested"'):
        strategic_merge(type_, stored, {"data": {"nested": {}}})


def test_lists_of_lists_are_not_merged() -> None:
    with pytest.raises(ListsOfListsError):
        strategic_merge(POD, {"metadata": {"finalizers": [["a"]]}}, {"metadata": FINALIZERS})


FINALIZERS = {"finalizers": [["b"]]}


@pytest.mark.parametrize(
    ("current", "patch", "order", "merged"),
    [
        ("abc", "x", None, "xabc"),
        ("abc", "cx", None, "abcx"),
        ("abc", "ca", None, "bca"),
        ("abc", "", "cab", "cab"),
        ("abc", "x", "xb", "xabc"),
        ("", "ba", "ba", "ba"),
        ("asb", "n", "anb", "ansb"),
    ],
)
def test_merged_order_follows_the_patch_then_the_original(
    current: str, patch: str, order: str | None, merged: str
) -> None:
    changes: Json = {"containers": named(*patch)}
    if order is not None:
        changes["$setElementOrder/containers"] = named(*order)
    spec = merge_spec({"containers": named(*current)}, changes)
    assert "".join(names(spec["containers"])) == merged


ANY_PATCH_VALUE = st.recursive(
    st.none() | st.booleans() | st.sampled_from((0, 1.5, "a", "merge", "replace", "delete")),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(
            st.sampled_from(
                (
                    "$patch",
                    "$retainKeys",
                    "$setElementOrder/containers",
                    "name",
                    "ports",
                    "containers",
                    "$deleteFromPrimitiveList/finalizers",
                    "env",
                    "volumes",
                    "x",
                )
            ),
            inner,
            max_size=4,
        )
    ),
    max_leaves=12,
)


@pytest.mark.core
@given(st.dictionaries(st.sampled_from(("containers", "volumes", "$patch")), ANY_PATCH_VALUE))
def test_arbitrary_patch_merges_or_raises_value_error(patch: Json) -> None:
    with contextlib.suppress(ValueError):
        merge_spec({"containers": named("a", "b"), "volumes": named("v")}, patch)


CONTAINERS = st.lists(
    st.fixed_dictionaries(
        {"name": st.sampled_from("abcd")}, optional={"image": st.sampled_from("xy")}
    ),
    max_size=4,
    unique_by=lambda item: item["name"],
)
SPECS = st.fixed_dictionaries(
    {},
    optional={
        "containers": CONTAINERS,
        "nodeName": st.sampled_from("nm"),
        "nodeSelector": st.dictionaries(st.sampled_from("kl"), st.sampled_from("vw")),
    },
)


@pytest.mark.core
@given(SPECS, SPECS)
def test_merge_is_idempotent_and_does_not_mutate_its_arguments(current: Json, patch: Json) -> None:
    before = copy.deepcopy((current, patch))
    once = merge_spec(current, patch)
    assert (current, patch) == before
    assert merge_spec(once, patch) == once
    assert merge_spec(current, {}) == current


def test_unchanged_subtrees_are_shared_not_copied() -> None:
    current = {"spec": {"containers": named("a", "b")}, "metadata": {"labels": {}}}
    merged = strategic_merge(POD, current, {"spec": {"containers": [{"name": "b", "tty": True}]}})
    assert merged["metadata"] is current["metadata"]
    assert merged["spec"]["containers"][0] is current["spec"]["containers"][0]
