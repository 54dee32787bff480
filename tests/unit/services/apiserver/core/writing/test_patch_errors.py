"""Errors for patches that produce an invalid object match Kubernetes."""

import pytest

from pybernetes.services.apiserver.core.writing import patch_errors


def test_error_names_the_patch_not_the_object() -> None:
    error = patch_errors.invalid_patch('{"a":1}', "oops")
    assert error.message == ' "" is invalid: patch: Invalid value: "{\\"a\\":1}": oops'
    assert error.to_status()["details"] == {
        "causes": [
            {
                "reason": "FieldValueInvalid",
                "message": 'Invalid value: "{\\"a\\":1}": oops',
                "field": "patch",
            }
        ]
    }


@pytest.mark.parametrize(
    ("given", "wanted", "expected"),
    [
        ("number", "string", "cannot convert int64 to string"),
        ("number 3", "string", "cannot convert int64 to string"),
        ("bool", "string", "unrecognized type: string"),
        ("string", "int32", "unrecognized type: int32"),
        ("array", "map[string]string", "cannot restore map from slice"),
        ("object", "[]v1.Container", "cannot restore slice from map"),
        ("string", "v1.PodSpec", "cannot restore struct from: string"),
    ],
)
def test_strategic_merge_type_errors_use_converter_messages(
    given: str, wanted: str, expected: str
) -> None:
    message = f"json: cannot unmarshal {given} into Go struct field A.b of type {wanted}"
    assert patch_errors.reword_mismatch(message) == expected
    assert patch_errors.reword_mismatch("something else") == "something else"
