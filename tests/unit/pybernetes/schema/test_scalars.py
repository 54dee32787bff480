"""Byte fields are standard base64; invalid input fails at the same offset as in Go."""

import re

import pytest

from pybernetes.schema.scalars import canonical_bytes


@pytest.mark.parametrize("text", ["", "YQ==", "YWI=", "YWJj", "YWJjZA=="])
def test_valid_base64_is_unchanged(text: str) -> None:
    assert canonical_bytes(text) == text


def test_line_breaks_are_removed() -> None:
    assert canonical_bytes("YW\nJj\r\n") == "YWJj"


@pytest.mark.parametrize(
    ("text", "byte"),
    [
        ("!!!", 0),
        ("ab!d", 2),
        ("abc", 0),
        ("abcdY", 4),
        ("YQ=", 3),
        ("YQ=x", 2),
        ("YQ==x", 4),
        ("abcd=", 4),
        ("abcd====", 4),
        ("=", 0),
    ],
)
def test_invalid_base64_error_names_the_byte_offset(text: str, byte: int) -> None:
    message = f"illegal base64 data at input byte {byte}"
    with pytest.raises(ValueError, match=f"^{re.escape(message)}$"):
        canonical_bytes(text)
