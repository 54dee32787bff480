"""Env files, as init containers write them."""

import pytest

from pybernetes.services.nodeagent.core.pods.env_files import value_of

TEXT = """
# what the database is called
 NAME='shop'  # and not "test"
EMPTY=''
LATER= 'no'
LINES='one
two # three
'
"""


@pytest.mark.parametrize(
    ("name", "value"),
    [("NAME", "shop"), ("EMPTY", ""), ("LATER", ""), ("LINES", "one\ntwo # three\n"), ("X", None)],
)
def test_values_are_single_quoted(name: str, value: str | None) -> None:
    assert value_of(TEXT, name) == value
    assert value_of(TEXT.replace("\n", "\r\n"), name) == value


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("\nNAME", "line 2: missing '='"),
        ("NAME ='a'", "whitespace before '='"),
        ("NAME=a", "single quotes"),
        ("NAME='a' b", "single quotes"),
        ("NAME='a", "single quotes"),
    ],
)
def test_syntax_error_is_reported_with_its_line(text: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        value_of(text, "OTHER")
