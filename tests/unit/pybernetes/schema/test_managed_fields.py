"""Field ownership: the algebra of field sets, and server-side apply against a model."""

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pybernetes.schema import apply, fieldsets, managed, scheme
from pybernetes.schema.entries import APPLY, UPDATE, Manager, Managers, Owned
from pybernetes.schema.fieldsets import Fields, Path
from pybernetes.schema.managed import Conflicts
from pybernetes.schema.normalise import normalise
from pybernetes.schema.shapes import of_type
from pybernetes.schema.types import Type

PATHS = st.sets(
    st.lists(st.sampled_from(["f:a", "f:b", 'k:{"name":"x"}', "v:1"]), min_size=1, max_size=3).map(
        tuple
    ),
    max_size=12,
)
KEYS = st.sampled_from("abcd")
Tree = dict[str, Any]


def kind(group: str, name: str, version: str = "v1") -> Type:
    resource_type = scheme.load().by_kind(group, version, name)
    assert resource_type is not None
    return resource_type.type


MAP = kind("", "ConfigMap")
DEPLOYMENT = kind("apps", "Deployment")


def field_set(field_paths: set[Path]) -> Fields:
    fields: Fields = {}
    for path in field_paths:
        one: Fields = {}
        for step in reversed(path):
            one = {step: one}
        fields = fieldsets.union(fields, one)
    return fields


@pytest.mark.core
@given(PATHS, PATHS)
def test_field_set_operations_match_python_sets(a: set[Path], b: set[Path]) -> None:
    assert set(fieldsets.paths(field_set(a))) == a
    assert set(fieldsets.paths(fieldsets.union(field_set(a), field_set(b)))) == a | b
    assert set(fieldsets.paths(fieldsets.difference(field_set(a), field_set(b)))) == a - b
    assert set(fieldsets.paths(fieldsets.intersection(field_set(a), field_set(b)))) == a & b
    below = {path for path in a if any(path[: len(above)] == above for above in b)}
    assert set(fieldsets.paths(fieldsets.without(field_set(a), field_set(b)))) == a - below


@pytest.mark.core
@given(PATHS)
def test_field_set_has_a_canonical_form(a: set[Path]) -> None:
    assert field_set(a) == fieldsets.union(field_set(a), field_set(a))
    assert fieldsets.difference(field_set(a), field_set(a)) == {}


APPLIES = st.lists(
    st.tuples(st.sampled_from("ab"), st.dictionaries(KEYS, st.sampled_from("12"))), max_size=12
)


@pytest.mark.core
@given(APPLIES, st.dictionaries(KEYS, st.just("0")))
def test_forced_applies_of_a_map_match_the_model(
    applies: list[tuple[str, dict[str, str]]], first: dict[str, str]
) -> None:
    live: Tree = {"data": dict(first)} if first else {}
    managers: Managers = managed.created(MAP, live, Manager("c", UPDATE, "v1"), "t", {})
    owned: dict[str, set[str]] = {"a": set(), "b": set(), "c": set(first)}
    data = dict(first)
    for name, desired in applies:
        live, managers = applied(live, desired, managers, name)
        for key in owned[name] - set(desired):
            if not any(key in keys for other, keys in owned.items() if other != name):
                del data[key]
        for key, value in desired.items():
            if data.get(key) != value:
                for keys in owned.values():
                    keys.discard(key)
            data[key] = value
        owned[name] = set(desired)
        assert (live.get("data") or {}) == data
        actual = {
            key.name: {path[-1][2:] for path in fieldsets.paths(each.fields) if len(path) == 2}
            for key, each in managers.items()
        }
        assert {name: keys for name, keys in actual.items() if keys} == {
            name: keys for name, keys in owned.items() if keys
        }


def applied(
    live: Tree, desired: dict[str, str], managers: Managers, name: str, *, force: bool = True
) -> tuple[Tree, Managers]:
    key = Manager(name, APPLY, "v1")
    config = {"data": desired} if desired else {}
    return managed.applied(MAP, live, config, managers, key, "t", ignored={}, force=force)


@pytest.mark.core
@given(st.dictionaries(KEYS, st.just("1")), st.dictionaries(KEYS, st.sampled_from("12")))
def test_apply_without_force_conflicts_on_changed_fields(
    first: dict[str, str], second: dict[str, str]
) -> None:
    live, managers = applied({}, first, {}, "a")
    contested = {key for key in first if second.get(key, "1") != "1"}
    if not contested:
        merged, _ = applied(live, second, managers, "b", force=False)
        assert merged.get("data", {}) == first | second
        return
    with pytest.raises(Conflicts) as caught:
        applied(live, second, managers, "b", force=False)
    assert {each.path[-1][2:] for each in caught.value.found} == contested


@given(st.lists(KEYS, unique=True), st.lists(KEYS, unique=True))
def test_apply_keeps_item_order_and_preserves_other_items(
    live: list[str], config: list[str]
) -> None:
    shape = of_type(DEPLOYMENT)

    def of(names: list[str]) -> Tree:
        containers = [{"name": name} for name in names]
        return {"spec": {"template": {"spec": {"containers": containers}}}}

    merged = apply.merge(shape, of(live), of(config))
    names = [each["name"] for each in merged["spec"]["template"]["spec"]["containers"]]
    assert sorted(names) == sorted({*live, *config})
    assert [name for name in names if name in config] == config
    others = [name for name in live if name not in config]
    assert [name for name in names if name not in config] == others


def test_managed_fields_of_a_new_deployment_match_kubernetes() -> None:
    obj: Tree = {
        "metadata": {"name": "web", "labels": {"app": "web"}},
        "spec": {
            "selector": {"matchLabels": {"app": "web"}},
            "template": {"spec": {"containers": [{"name": "a", "ports": [{"containerPort": 80}]}]}},
        },
    }
    assert normalise(DEPLOYMENT, obj) == []
    key = Manager("kubectl-create", UPDATE, "apps/v1")
    ((_, owned),) = managed.created(DEPLOYMENT, obj, key, "t", {"f:status": {}}).items()
    assert owned.fields["f:metadata"] == {"f:labels": {".": {}, "f:app": {}}}
    spec = owned.fields["f:spec"]
    assert spec["f:selector"] == {}
    container = spec["f:template"]["f:spec"]["f:containers"]['k:{"name":"a"}']
    assert container["."] == {}
    assert container["f:ports"] == {
        ".": {},
        'k:{"containerPort":80,"protocol":"TCP"}': {
            ".": {},
            "f:containerPort": {},
            "f:protocol": {},
        },
    }


MAP_OF_B = Manager("b", UPDATE, "v1")


def test_emptied_map_keeps_its_other_owner() -> None:
    live = {"data": {"a": "1"}}
    managers = {
        Manager("a", APPLY, "v1"): Owned({"f:data": {"f:a": {}}}, "t"),
        MAP_OF_B: Owned({"f:data": {}}, "t"),
    }
    live, managers = applied(live, {}, managers, "a")
    assert live == {"data": None}
    assert managers == {MAP_OF_B: Owned({"f:data": {}}, "t")}


def test_null_clears_only_atomic_fields() -> None:
    shape = of_type(DEPLOYMENT)
    selector = {"matchLabels": {"a": "b"}}
    live = {"spec": {"replicas": 3, "selector": selector, "template": {"spec": {"x": 1}}}}
    config = {"spec": {"replicas": None, "selector": None, "template": None}}
    merged = apply.merge(shape, live, config)
    assert merged == {"spec": {"replicas": None, "selector": None, "template": {"spec": {"x": 1}}}}


def test_duplicate_list_items_are_replaced_not_merged() -> None:
    def of(*items: Tree) -> Tree:
        return {"spec": {"template": {"spec": {"containers": list(items)}}}}

    live = of({"name": "a", "image": "1"}, {"name": "b"}, {"name": "a", "tty": True})
    merged = apply.merge(of_type(DEPLOYMENT), live, of({"name": "a", "stdin": True}))
    assert merged == of({"name": "a", "stdin": True}, {"name": "b"})
    fields = apply.fields_of(of_type(DEPLOYMENT), live)["f:spec"]["f:template"]["f:spec"]
    assert fields["f:containers"] == {
        'k:{"name":"a"}': {},
        'k:{"name":"b"}': {".": {}, "f:name": {}},
    }


def test_ignored_fields_cause_no_conflict() -> None:
    status = {"f:status": {"f:replicas": {}}}
    managers = {Manager("c", UPDATE, "apps/v1", "status"): Owned(status, "t")}
    live = {"status": {"replicas": 1}}
    config = {"status": {"replicas": 2}}
    key = Manager("a", APPLY, "apps/v1")
    _, after = managed.applied(
        DEPLOYMENT, live, config, managers, key, "u", ignored={"f:status": {}}, force=False
    )
    assert after == managers


def test_apply_time_changes_only_when_the_object_changes() -> None:
    key = Manager("a", APPLY, "v1")
    live, managers = applied({}, {"a": "1", "b": "1"}, {}, "a")
    managers[key] = Owned(managers[key].fields, "long ago")
    managers[Manager("b", APPLY, "v1")] = Owned({"f:data": {"f:b": {}}}, "t")
    _, after = applied(live, {"a": "1"}, managers, "a")
    assert after[key] == Owned({"f:data": {"f:a": {}}}, "long ago")
    _, after = applied(live, {"a": "2"}, managers, "a")
    assert after[key].time == "t"


PORTS = st.lists(
    st.fixed_dictionaries(
        {"port": st.sampled_from([80, 81])},
        optional={"protocol": st.sampled_from(["TCP", "UDP"]), "name": st.sampled_from("xy")},
    ),
    max_size=3,
    unique_by=lambda item: (item["port"], item.get("protocol", "TCP")),
)


@pytest.mark.core
@given(st.lists(st.tuples(st.sampled_from("abc"), PORTS), max_size=8))
def test_forced_applies_of_a_list_match_the_model(
    applies: list[tuple[str, list[Tree]]],
) -> None:
    service = kind("", "Service")
    live: Tree = {}
    managers: Managers = {}
    ports: dict[tuple[int, str], Tree] = {}
    owned: dict[str, set[tuple[Any, ...]]] = {name: set() for name in "abc"}
    for name, desired in applies:
        config = {"spec": {"ports": desired}}
        live, managers = managed.applied(
            service, live, config, managers, Manager(name, APPLY, "v1"), "t", ignored={}, force=True
        )
        items = {(item["port"], item.get("protocol", "TCP")): item for item in desired}
        applied_fields = {(*key, field) for key, item in items.items() for field in (".", *item)}
        others = set().union(*(fields for other, fields in owned.items() if other != name))
        for *key, field in owned[name] - applied_fields - others:
            if field == ".":
                ports.pop((key[0], key[1]), None)
            else:
                ports.get((key[0], key[1]), {}).pop(field, None)
        for key, item in items.items():
            current = ports.setdefault(key, {})
            changed = {
                (*key, field) for field, value in item.items() if current.get(field) != value
            }
            current.update(item)
            for other in owned:
                owned[other] -= changed
        owned = {
            other: {path for path in fields if path[:2] in ports} for other, fields in owned.items()
        }
        owned[name] = applied_fields
        live_ports = (live.get("spec") or {}).get("ports") or []
        assert {(item["port"], item.get("protocol", "TCP")): item for item in live_ports} == ports
        ownership = {key.name: _ports_of(each.fields) for key, each in managers.items()}
        assert {manager: fields for manager, fields in ownership.items() if fields} == {
            manager: fields for manager, fields in owned.items() if fields
        }


def _ports_of(fields: Fields) -> set[tuple[Any, ...]]:
    ports = set()
    for path in fieldsets.paths(fields):
        if len(path) > 2:
            key = json.loads(path[2][2:])
            ports.add((key["port"], key["protocol"], path[3][2:] if len(path) > 3 else "."))
    return ports


def test_paths_are_formatted_as_in_conflict_messages() -> None:
    path = ("f:spec", "f:ports", 'k:{"port":80,"protocol":"TCP"}', "f:x", 'v:"a"', "k:broken")
    assert fieldsets.path_text(path) == '.spec.ports[port=80,protocol="TCP"].x[="a"][broken]'


def test_paths_are_sorted_by_key_value() -> None:
    ports = {f'k:{{"port":{port}}}': {".": {}, "f:name": {}} for port in (443, 80)}
    fields: Fields = {"f:a": {"f:z": {}}, "f:b": {}, "f:ports": ports}
    assert [fieldsets.path_text(path) for path in fieldsets.paths(fields)] == [
        ".b",
        ".a.z",
        ".ports[port=80]",
        ".ports[port=443]",
        ".ports[port=80].name",
        ".ports[port=443].name",
    ]


def test_compare_skips_equal_subtrees() -> None:
    shape = of_type(DEPLOYMENT)
    nameless: Tree = {"conditions": [None]}  # an item without a key
    old: Tree = {"status": {**nameless, "replicas": 1}}
    comparison = apply.compare(shape, old, {"status": {**nameless, "replicas": 2}})
    assert (comparison.changed, comparison.removed) == ({"f:status": {"f:replicas": {}}}, {})
    with pytest.raises(ValueError, match="may not have a null element"):
        apply.compare(shape, old, {"status": {"conditions": [{"type": "A"}]}})


@pytest.mark.parametrize(
    ("first", "second", "fields"),
    [
        ({"a": "1"}, {"a": "2"}, {"f:data": {".": {}, "f:a": {}}}),
        ({"a": "1"}, {"b": "1"}, {"f:data": {".": {}, "f:b": {}}}),
        ({"a": "1"}, {"a": ""}, {"f:data": {".": {}, "f:a": {}}}),
        ({"a": "1"}, {"a": "1", "b": "1"}, {"f:data": {".": {}, "f:a": {}, "f:b": {}}}),
    ],
)
def test_creator_owns_its_fields_regardless_of_earlier_creates(
    first: Tree, second: Tree, fields: Fields
) -> None:
    for data in (first, second):
        created = managed.created(MAP, {"data": data}, MAP_OF_B, "now", {})
    assert created == {MAP_OF_B: Owned(fields, "now")}


def test_field_can_be_granular_though_its_type_is_atomic() -> None:
    claim_ref = {"name": "c", "namespace": "n"}
    fields = apply.fields_of(
        of_type(kind("", "PersistentVolume")), {"spec": {"claimRef": claim_ref}}
    )
    assert fields == {"f:spec": {"f:claimRef": {"f:name": {}, "f:namespace": {}}}}


def test_supplied_entries_keep_fields_that_the_creator_does_not_own() -> None:
    data = {"f:data": {"f:a": {}}}
    created: Managers = {MAP_OF_B: Owned(data, "now")}
    status = {"f:status": {"f:x": {}}}
    supplied: Managers = {
        Manager("c", UPDATE, "v1"): Owned(data, "t"),
        Manager("d", UPDATE, "v1", "status"): Owned({**data, **status}, "t"),
        MAP_OF_B: Owned({"f:data": {"f:b": {}}}, "t"),
    }
    assert managed.inherited(supplied, created) == {
        MAP_OF_B: Owned({"f:data": {"f:a": {}, "f:b": {}}}, "now"),
        Manager("d", UPDATE, "v1", "status"): Owned(status, "t"),
    }
