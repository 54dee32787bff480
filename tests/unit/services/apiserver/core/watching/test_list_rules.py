"""Validation of list and watch options."""

from typing import Any

import pytest

from pybernetes.machinery.errors import Invalid
from pybernetes.services.apiserver.core.watching.list_rules import check_list, check_watch

LIST: dict[str, Any] = {"match": "", "version": "", "continue_": "", "send_initial_events": None}
WATCH: dict[str, Any] = {"match": "", "continue_": "", "send_initial_events": None}
MATCH = "resourceVersionMatch"
FORBIDDEN = "FieldValueForbidden"
UNSUPPORTED = "FieldValueNotSupported"


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"continue_": "x"},
        {"match": "Exact", "version": "7"},
        {"match": "NotOlderThan", "version": "0"},
    ],
)
def test_valid_list_options_are_accepted(options: dict[str, Any]) -> None:
    check_list(**LIST | options)


@pytest.mark.parametrize(
    ("options", "causes"),
    [
        (
            {"match": "Exact"},
            [(MATCH, FORBIDDEN, "is forbidden unless resourceVersion is provided")],
        ),
        (
            {"match": "Exact", "version": "0"},
            [(MATCH, FORBIDDEN, 'is forbidden for resourceVersion "0"')],
        ),
        (
            {"match": "Exact", "version": "7", "continue_": "x"},
            [(MATCH, FORBIDDEN, "is forbidden when continue is provided")],
        ),
        (
            {"match": "Some", "version": "7"},
            [(MATCH, UNSUPPORTED, 'supported values: "Exact", "NotOlderThan", ""')],
        ),
        (
            {"send_initial_events": True},
            [("sendInitialEvents", FORBIDDEN, "sendInitialEvents is forbidden for list")],
        ),
    ],
)
def test_invalid_list_options_are_rejected(
    options: dict[str, Any], causes: list[tuple[str, str, str]]
) -> None:
    with pytest.raises(Invalid, match='ListOptions.meta.k8s.io "" is invalid') as caught:
        check_list(**LIST | options)
    assert cause_suffixes(caught.value, causes) == causes


@pytest.mark.parametrize(
    "options", [{}, {"match": "NotOlderThan", "send_initial_events": False}, {"continue_": "x"}]
)
def test_valid_watch_options_are_accepted(options: dict[str, Any]) -> None:
    check_watch(**WATCH | options)


@pytest.mark.parametrize(
    ("options", "causes"),
    [
        (
            {"send_initial_events": True},
            [(MATCH, FORBIDDEN, "requires setting resourceVersionMatch to NotOlderThan")],
        ),
        (
            {"match": "NotOlderThan"},
            [(MATCH, FORBIDDEN, "is forbidden for watch unless sendInitialEvents is provided")],
        ),
        (
            {"match": "Exact", "send_initial_events": True, "continue_": "x"},
            [
                (MATCH, FORBIDDEN, "requires setting resourceVersionMatch to NotOlderThan"),
                (MATCH, UNSUPPORTED, 'supported values: "NotOlderThan"'),
                (MATCH, FORBIDDEN, "is forbidden when continue is provided"),
            ],
        ),
    ],
)
def test_invalid_watch_options_are_rejected(
    options: dict[str, Any], causes: list[tuple[str, str, str]]
) -> None:
    with pytest.raises(Invalid) as caught:
        check_watch(**WATCH | options)
    assert cause_suffixes(caught.value, causes) == causes


def cause_suffixes(
    error: Invalid, expected: list[tuple[str, str, str]]
) -> list[tuple[str, str, str]]:
    """Return the causes, with each message cut to the length of the expected suffix."""
    return [
        (cause.field, cause.reason, cause.message[-len(text) :])
        for cause, (_, _, text) in zip(error.causes, expected, strict=True)
    ]
