"""JSON is read into a shape as Go reads it into a struct."""

from typing import Any

import pytest

from pybernetes.formats.go_json import unmarshal

SHAPE = {
    "n": int,
    "on": bool,
    "raw": bytes,
    "any": object,
    "map": {str: [str]},
    "all": [{"a": str}],
}


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (None, {}),
        (dict.fromkeys(SHAPE), {}),
        ({"other": 1, "N": 1, "any": [None]}, {"any": [None]}),
        ({"map": {"a": None, "b": [None]}}, {"map": {"a": [], "b": [""]}}),
        ({"all": [None, {"a": "b", "c": 1}]}, {"all": [{}, {"a": "b"}]}),
        ({"raw": "YW\r\nI="}, {"raw": b"ab"}),
        ({"raw": [97]}, {"raw": b"a"}),
    ],
)
def test_null_and_unknown_fields_are_dropped(value: Any, expected: Any) -> None:
    assert unmarshal(value, SHAPE) == expected


def test_case_is_folded_in_field_names_but_not_in_map_keys() -> None:
    value = {"n": 1, "N": 2, "MAP": {"Key": []}}
    assert unmarshal(value, SHAPE, folds_case=True) == {"n": 2, "map": {"Key": []}}


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ([], "cannot unmarshal array into Go value"),
        ({"n": True}, "cannot unmarshal bool into Go struct field .n"),
        ({"n": 1.0}, "cannot unmarshal number"),
        ({"on": "true"}, "cannot unmarshal string"),
        ({"all": [{"a": 1}]}, "cannot unmarshal number into Go struct field .all.a"),
        ({"raw": "YQ"}, "illegal base64"),
    ],
)
def test_a_value_of_another_type_is_refused(value: Any, expected: str) -> None:
    with pytest.raises(ValueError, match=expected):
        unmarshal(value, SHAPE)
