"""The goals of a wait, and predicates that meet a missing field."""

from typing import Any

import pytest

from pybernetes.pytest.waiting import TolerantPredicate, goal_of

CONDITIONS = [{"type": "Ready", "status": "True"}, {"type": "a.io/b", "status": "False"}]
OBJECT = {
    "metadata": {"labels": {"a.io/b": "c=d"}},
    "status": {"phase": "Running", "count": 2, "up": True, "conditions": CONDITIONS},
}


@pytest.mark.parametrize(
    "until",
    [
        "Ready",
        "condition=ready",
        "--for=condition=a.io/b=false",
        "--for create",
        "jsonpath={.status.phase}=Running",
        "--for=jsonpath='{.status.phase}'='Running'",
        "jsonpath=status.count=2",
        "jsonpath={.status.up}=true",
        "jsonpath={.status}",
        'jsonpath={.status.conditions[?(@.type=="Ready")].status}=True',
        "jsonpath=.status.conditions[?(@.type=='Ready')].status=True",
        r"jsonpath={.metadata.labels.a\.io/b}=c=d",
    ],
)
def test_the_goals_of_kubectl_are_accepted(until: str) -> None:
    assert goal_of(until).test(OBJECT)
    assert not goal_of(until).test(None)


@pytest.mark.parametrize(
    ("until", "instead"),
    [
        ("Ready=False", "Ready is True"),
        ("Redy", "it has no such condition, only Ready, a.io/b"),
        ("Running", 'wait for "jsonpath={.status.phase}=Running"'),
        ("deleted", 'wait for "delete"'),
        ("jsonpath={.status.count}=3", "the field is 2"),
        ("jsonpath={.status.other}", "the field is missing"),
        ("jsonpath={.status.conditions[2].type}=A", "index 2, length 2"),
    ],
)
def test_an_unmet_goal_says_what_the_object_has_instead(until: str, instead: str) -> None:
    goal = goal_of(until)
    assert not goal.test(OBJECT)
    assert goal.describe_actual(OBJECT).endswith(instead)


@pytest.mark.parametrize(
    "until",
    [
        "",
        None,
        "phase=Running",
        "status.phase=Running",
        "{.status.phase}=Running",
        "jsonpath=",
        "jsonpath={.a",
        "jsonpath={.a[}",
        "jsonpath={.a}=",
        "jsonpath={.a}==1",
        "jsonpath={.status}=a",
        "jsonpath={.status.conditions[*].type}=Ready",
        "Ready -n a",
    ],
)
def test_another_goal_shows_the_right_form(until: object) -> None:
    with pytest.raises(ValueError, match=r"^until: Invalid value: .*must .*\{\.status\.p"):
        goal_of(until).test(OBJECT)


def is_ready(obj: Any) -> bool:
    return bool(obj["status"]["conditions"][0]["count"] > 0)


@pytest.mark.parametrize(
    ("obj", "error"),
    [
        ({}, "KeyError('status')"),
        ({"status": None}, "TypeError("),
        ({"status": {"conditions": []}}, "IndexError("),
        ({"status": {"conditions": [{"count": None}]}}, "TypeError("),
    ],
)
def test_a_missing_field_is_false_and_its_error_is_kept(obj: Any, error: str) -> None:
    attempts = TolerantPredicate(is_ready)
    assert not attempts(obj)
    assert attempts.last_error.startswith(f"The predicate last raised {error}")
    assert not attempts({"status": {"conditions": [{"count": 0}]}})
    assert attempts.last_error == ""


def test_a_mistake_in_the_predicate_is_raised() -> None:
    with pytest.raises(TypeError, match="not supported between"):
        TolerantPredicate(is_ready)({"status": {"conditions": [{"count": "1"}]}})
