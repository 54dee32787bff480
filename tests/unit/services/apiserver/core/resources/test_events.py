"""Validation of core/v1 and events.k8s.io/v1 Events."""

from typing import Any

import pytest

from .conftest import Validator

Tree = dict[str, Any]

CORE_EVENT: Tree = {
    "apiVersion": "v1",
    "kind": "Event",
    "involvedObject": {"kind": "Pod", "name": "web", "namespace": "default"},
    "reason": "Pulled",
}
EVENTS_V1_EVENT: Tree = {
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
    ("good", "changes", "messages"),
    [
        (
            CORE_EVENT,
            {"involvedObject.namespace": "other"},
            [
                'involvedObject.namespace: Invalid value: "other": does not match event.namespace',
            ],
        ),
        (
            CORE_EVENT,
            {"eventTime": "2026-01-01T00:00:00.000000Z", "reportingComponent": "agent"},
            ["reportingInstance: Required value", "action: Required value"],
        ),
        (
            EVENTS_V1_EVENT,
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
def test_invalid_event_reports_all_errors_in_order(
    validator: Validator, good: Tree, changes: Tree, messages: list[str]
) -> None:
    assert validator.create_errors(good, {}) == []
    assert validator.create_errors(good, changes) == messages


def test_events_v1_update_may_change_only_the_series(validator: Validator) -> None:
    series = {"count": 2, "lastObservedTime": "2026-01-01T00:01:00.000000Z"}
    assert validator.update_errors(EVENTS_V1_EVENT, {"series": series}) == []
    assert validator.update_errors(EVENTS_V1_EVENT, {"regarding.name": "api", "note": "oh"}) == [
        'involvedObject: Invalid value: {"Kind":"Pod","Namespace":"default","Name":"api",'
        '"UID":"","APIVersion":"","ResourceVersion":"","FieldPath":""}: field is immutable',
        'message: Invalid value: "oh": field is immutable',
    ]


def test_core_event_fields_are_mutable(validator: Validator) -> None:
    assert (
        validator.update_errors(CORE_EVENT, {"involvedObject.name": "api", "reason": "Other"}) == []
    )
