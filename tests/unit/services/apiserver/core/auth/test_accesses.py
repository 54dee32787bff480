"""The selectors of a SubjectAccessReview."""

import pytest

from pybernetes.services.apiserver.core.auth.accesses import from_resource_attributes


@pytest.mark.parametrize(("values", "selected", "faults"), [(["n"], "n", 0), (["n", "m"], None, 1)])
def test_field_requirement_with_several_values_is_ignored(values, selected, faults):
    selector = {"requirements": [{"key": "a", "operator": "In", "values": values}]}
    access, found = from_resource_attributes({"fieldSelector": selector, "labelSelector": selector})
    assert (access.fields.required("a"), len(found)) == (selected, faults)
    assert [access.labels.matches({"a": value}) for value in "nx"] == [True, False]


@pytest.mark.parametrize("key", ["fieldSelector", "labelSelector"])
def test_valid_requirements_count_although_another_is_ignored(key):
    valid = {"key": "a", "operator": "In", "values": ["n"]}
    unknown = {"key": "b", "operator": "Near", "values": ["n"]}
    expected, _ = from_resource_attributes({key: {"requirements": [valid]}})
    assert from_resource_attributes({key: {"requirements": [unknown, valid]}}) == (
        expected,
        [f"spec.resourceAttributes.{key} partially ignored due to parse error"],
    )
    assert from_resource_attributes({key: {"rawSelector": "a in ("}}) == (
        from_resource_attributes({})[0],
        [f"spec.resourceAttributes.{key} ignored due to parse error"],
    )
