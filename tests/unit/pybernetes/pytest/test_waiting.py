"""A predicate that meets a missing field keeps waiting."""

from typing import Any

import pytest

from pybernetes.pytest.waiting import Attempts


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
    attempts = Attempts(is_ready)
    assert not attempts(obj)
    assert attempts.last_error.startswith(f"The predicate last raised {error}")
    assert not attempts({"status": {"conditions": [{"count": 0}]}})
    assert attempts.last_error == ""


def test_a_mistake_in_the_predicate_is_raised() -> None:
    with pytest.raises(TypeError, match="not supported between"):
        Attempts(is_ready)({"status": {"conditions": [{"count": "1"}]}})
