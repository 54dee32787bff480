"""Validation of core/v1 and events.k8s.io/v1 Events."""

from typing import Any

import pytest

from .conftest import Validator

Tree = dict[str, Any]

OLD: Tree = {
    "apiVersion": "v1",
    "kind": "Event",
    "involvedObject": {"kind": "Pod", "name": "web", "namespace": "default"},
    "reason": "Pulled",
}
NEW: Tree = {
    "apiVersion": "events.k8s.io/v1",
    "kind": "Event",
    "regarding": {"kind": "Pod", "name": "web", "namespace": "default"},
    "eventTime": "2026-01-01T00:00:00.000000Z",
    "type": "Normal",
    "reason": "Pulled",
    "action": "Pulling",
    "reportingController": "example.com/agent",
    "reportingInstance": "n1",
}


@pytest.mark.parametrize(
    ("good", "changes", "said"),
    [
        (
            OLD,
            {"involvedObject.namespace": "other"},
            [
                'involvedObject.namespace: Invalid value: "other": does not match event.namespace',
            ],
        ),
        (
            OLD,
            {"eventTime": "2026-01-01T00:00:00.000000Z", "reportingComponent": "agent"},
            ["reportingInstance: Required value", "action: Required value"],
        ),
        (
            NEW,
            {"type": "Odd", "note": "x" * 1025, "series": {"count": 1}, "deprecatedCount": 3},
            [
                'message: Invalid value: "": can have at most 1024 characters',
                'series.count: Invalid value: "": should be at least 2',
                "series.lastObservedTime: Required value",
                'type: Invalid value: "": has invalid value: Odd',
                'count: Invalid value: "": needs to be unset',
            ],
        ),
    ],
)
def test_a_bad_one_hears_all_that_is_wrong_in_order(
    validator: Validator, good: Tree, changes: Tree, said: list[str]
) -> None:
    assert validator.create_errors(good, {}) == []
    assert validator.create_errors(good, changes) == said


def test_a_new_event_may_go_on_but_not_say_something_else(validator: Validator) -> None:
    again = {"count": 2, "lastObservedTime": "2026-01-01T00:01:00.000000Z"}
    assert validator.update_errors(NEW, {"series": again}) == []
    assert validator.update_errors(NEW, {"regarding.name": "api", "note": "oh"}) == [
        'involvedObject: Invalid value: {"Kind":"Pod","Namespace":"default","Name":"api",'
        '"UID":"","APIVersion":"","ResourceVersion":"","FieldPath":""}: field is immutable',
        'message: Invalid value: "oh": field is immutable',
    ]


def test_an_old_event_may_say_anything_else(validator: Validator) -> None:
    assert validator.update_errors(OLD, {"involvedObject.name": "api", "reason": "Other"}) == []
