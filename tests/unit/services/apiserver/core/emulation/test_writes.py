import copy
from random import Random

import orjson
import pytest

from pybernetes.machinery import release_table
from pybernetes.machinery.releases import LATEST, OLDEST, Release
from pybernetes.schema import scheme
from pybernetes.schema.normalise import normalise
from pybernetes.services.apiserver.core.custom.definition import Definition
from pybernetes.services.apiserver.core.custom.kind import served_by
from pybernetes.services.apiserver.core.custom.schema import Structural
from pybernetes.services.apiserver.core.emulation.edits import EDITS
from pybernetes.services.apiserver.core.emulation.rules import RULES, UPDATE_RULES
from pybernetes.services.apiserver.core.emulation.strategies import STRATEGIES
from pybernetes.services.apiserver.core.emulation.writes import Emulation
from tests.support.random_trees import tree_of

TABLE = release_table.load()
FEATURES = (*TABLE.releases, *TABLE.gates.values())


def listed(*keys):
    return {entry for feature in FEATURES for key in keys for entry in feature.lists.get(key, ())}


def test_the_table_names_only_what_exists():
    fields = {f"{type_.name}.{name}" for type_ in scheme.load().types for name in type_.fields}
    entries = listed("fields", "drops", "drops35", "required", "optional", "values")
    assert {entry.partition("=")[0] for entry in entries} - fields == set()
    assert (listed("edits"), listed("rules")) == ({*EDITS}, {*RULES, *UPDATE_RULES})
    assert listed("strategies") == {*STRATEGIES}
    assert listed("needs") <= {*TABLE.gates}
    keys = {key for feature in FEATURES for key in feature.lists}
    header = release_table.PATH.read_text().partition("\n\n")[0]
    assert {key for key in keys if f" {key}" not in header} == set()


@pytest.mark.parametrize(("minor", "is_kept"), [(34, True), (35, False)])
def test_device_tolerations_are_dropped_from_1_35_on_while_their_gate_is_off(minor, is_kept):
    loaded = scheme.load()
    exactly = {"tolerations": [{"operator": "Exists"}]}
    claims = loaded.by_plural("resource.k8s.io", "v1", "resourceclaims")
    claim = {"spec": {"devices": {"requests": [{"exactly": exactly}]}}}
    Emulation(Release(minor)).drop(claims, claim)
    assert ("tolerations" in exactly) is is_kept


@pytest.mark.parametrize(("minor", "error_count"), [(35, 0), (36, 2)])
def test_fractional_limits_of_an_integer_are_errors_from_1_36_on(minor, error_count):
    count = {"type": "integer", "minimum": 0.5, "maximum": 10.5}
    schema = {"type": "object", "properties": {"count": count}}
    names = {"plural": "as", "singular": "a", "kind": "A", "listKind": "AList"}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    crd = {
        "metadata": {"name": "as.a.b", "uid": "u"},
        "spec": {"group": "a.b", "scope": "Cluster", "names": names, "versions": [version]},
        "status": {
            "acceptedNames": names,
            "conditions": [{"type": "Established", "status": "True"}],
        },
    }
    (served,) = served_by(Definition(orjson.dumps(crd), 1))
    obj = {"apiVersion": "a.b/v1", "kind": "A", "metadata": {"name": "a"}, "count": 5}
    causes = list(Structural(schema).validate(obj))
    assert len(Emulation(Release(minor)).causes(served, obj, None, "", causes)) == error_count


@pytest.mark.core
@pytest.mark.parametrize("minor", range(OLDEST, LATEST + 1))
def test_any_object_is_checked_and_loses_only_what_the_stored_one_does_not_use(minor):
    release = Release(minor)
    random = Random(minor)
    older = scheme.without(frozenset(release.without("fields")))
    emulation = Emulation(release)
    for served in older.resources():
        stored = tree_of(served.type, random, density=0.5)
        kept = copy.deepcopy(stored)
        new = copy.deepcopy(stored)
        emulation.drop(served, kept, stored)
        assert kept == stored
        assert emulation.causes(served, kept, stored, "", []) == []
        emulation.drop(served, new)
        once = copy.deepcopy(new)
        emulation.drop(served, new)
        assert new == once
        assert normalise(served.type, new) == []
