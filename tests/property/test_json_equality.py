"""A boolean is not a number in untyped fields: for generations, apply conflicts and patches."""

import copy

import orjson
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from pybernetes.component.clock import FakeClock
from pybernetes.component.ids import SequentialIds
from pybernetes.machinery import patch
from pybernetes.machinery.errors import Conflict
from pybernetes.machinery.json_values import equal
from pybernetes.services.apiserver.core.custom.definition import Definition
from pybernetes.services.apiserver.core.custom.kind import stored_by
from pybernetes.services.apiserver.writing.preparing import Options, Preparer
from tests.support import writes
from tests.support.custom_resources import definition, resource

EXAMPLES = settings(max_examples=60, deadline=None, derandomize=True)
SCALARS = st.sampled_from([[0, 0.0, False], [1, 1.0, True], ["1e"], [10**16, 1e16]])
PAIRS = st.recursive(
    SCALARS.flatmap(lambda each: st.tuples(st.sampled_from(each), st.sampled_from(each))),
    lambda pairs: (
        st.lists(pairs, min_size=1, max_size=2).map(
            lambda items: tuple(map(list, zip(*items, strict=True)))
        )
        | st.tuples(pairs, pairs).map(
            lambda two: ({"a": two[0][0], "b": two[1][0]}, {"b": two[1][1], "a": two[0][1]})
        )
    ),
    max_leaves=4,
)
"""Two values that are equal for Python."""


def differ(one, other):
    if isinstance(one, dict):
        return any(differ(one[key], other[key]) for key in one)
    if isinstance(one, list):
        return any(map(differ, one, other))
    return isinstance(one, bool) != isinstance(other, bool)


def has_float(value):
    if isinstance(value, dict):
        return any(map(has_float, value.values()))
    return any(map(has_float, value)) if isinstance(value, list) else isinstance(value, float)


@pytest.mark.core
@EXAMPLES
@given(PAIRS)
@example(([True, 1], [1, True]))
def test_values_are_equal_and_have_no_diff_unless_a_boolean_replaces_a_number(pair):
    assert equal(*pair) != differ(*pair)
    assert bool(patch.diff({"value": pair[0]}, {"value": pair[1]})) == differ(*pair)


@pytest.mark.core
@EXAMPLES
@given(PAIRS)
def test_such_a_change_of_a_custom_resource_has_a_generation_and_conflicts(pair):
    crd = definition("things")
    crd = writes.create(crd["kind"], crd["apiVersion"], **crd["metadata"], spec=crd["spec"])
    crd["status"]["acceptedNames"] = crd["spec"]["names"]
    served = stored_by(Definition(orjson.dumps(crd), 1))
    preparer = Preparer(FakeClock(), SequentialIds())
    old, config = (resource("Thing", "one", value=each) for each in pair)
    preparer.prepare_create(old, served, "default", Options(manager="first"))
    old["metadata"]["resourceVersion"] = "1"

    new = {**copy.deepcopy(old), "spec": config["spec"]}
    preparer.decide_update(served, "default", "one", old, new, Options())
    # As in Kubernetes, sending 1.0 for a stored 1 raises the generation too.
    adds_floats = has_float(pair[1]) and not has_float(pair[0])
    assert new["metadata"]["generation"] == 1 + (differ(*pair) or adds_floats)

    try:
        preparer.ownership.apply(served, old, config, "second", "", force=False)
    except Conflict:
        assert differ(*pair)
    else:
        assert not differ(*pair)


def test_immutable_untyped_data_cannot_change_from_a_number_to_a_boolean():
    old = writes.create("ControllerRevision", "apps/v1", data={"value": 1}, revision=1)
    errors = writes.update_errors(old, lambda new: new["data"].update(value=True))
    assert errors[0].startswith("data: Invalid value")
