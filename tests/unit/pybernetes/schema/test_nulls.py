"""The nulls that Go writes for unset fields."""

import copy
from random import Random

import orjson
import pytest

from pybernetes.schema import nulls, scheme
from pybernetes.schema.normalise import normalise
from tests.support.random_trees import tree_of

TYPES = scheme.load().types


def served(name, tree, *, is_stored=True):
    return orjson.loads(nulls.in_json(TYPES[name], orjson.dumps(tree), is_stored=is_stored))


def test_unset_times_and_pointers_are_null():
    times = dict.fromkeys(("firstTimestamp", "lastTimestamp", "eventTime"))
    assert served("core.v1.Event", {"count": 1}) == {"count": 1, **times}
    source = {"kind": "PersistentVolumeClaim", "name": "a"}
    claim = served("core.v1.PersistentVolumeClaim", {"spec": {"dataSource": source}})
    assert claim == {"spec": {"dataSource": {**source, "apiGroup": None}}}


def test_an_empty_list_is_null_only_once_it_is_stored():
    assert served("rbac.v1.Role", {}) == served("rbac.v1.Role", {"rules": []}) == {"rules": None}
    assert served("rbac.v1.Role", {"rules": []}, is_stored=False) == {"rules": []}


@pytest.mark.parametrize("tree", [{"later": 1}, {"series": 5}])
def test_a_stored_object_that_does_not_fit_the_schema_loses_nothing(tree):
    assert served("core.v1.Event", tree).items() >= tree.items()


@pytest.mark.core
def test_both_forms_agree_and_normalising_undoes_them():
    random = Random(1)
    for resource in scheme.load().resources():
        for _ in range(3):
            type_ = resource.type
            tree = tree_of(resource.type, random, density=0.5)
            before = copy.deepcopy(tree)
            filled = served(type_.name, tree, is_stored=False)
            assert filled == nulls.with_nulls(type_, tree)
            assert normalise(type_, filled) == []
            assert filled == tree == before
