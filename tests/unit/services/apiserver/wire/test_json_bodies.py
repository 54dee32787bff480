"""JSON bodies: Go's error messages, duplicate fields and size limits."""

import json
import tracemalloc

import orjson
import pytest
from hypothesis import given
from hypothesis import strategies as st

from pybernetes.services.apiserver.wire.json_bodies import (
    DEPTH_MARGIN,
    JsonError,
    check,
    load,
    strict_errors,
    syntax_error,
)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (b"", "unexpected end of JSON input"),
        (b"  ", "unexpected end of JSON input"),
        (b'{"a":1', "unexpected end of JSON input"),
        (b'{"a', "unexpected end of JSON input"),
        (b"tru", "unexpected end of JSON input"),
        (b"-", "unexpected end of JSON input"),
        (b"hello", "invalid character 'h' looking for beginning of value"),
        (b"NaN", "invalid character 'N' looking for beginning of value"),
        (b"\x1f\x8b", "invalid character '\\x1f' looking for beginning of value"),
        (b"\xff", "invalid character 'ÿ' looking for beginning of value"),
        (b"'a'", "invalid character '\\'' looking for beginning of value"),
        (b"{a:1}", "invalid character 'a' looking for beginning of object key string"),
        (b'{"a":1,}', "invalid character '}' looking for beginning of object key string"),
        (b'{"a" 1}', "invalid character '1' after object key"),
        (b'{"a":1 "b":2}', "invalid character '\"' after object key:value pair"),
        (b"[1 2]", "invalid character '2' after array element"),
        (b"[1,]", "invalid character ']' looking for beginning of value"),
        (b"{} x", "invalid character 'x' after top-level value"),
        (b"01", "invalid character '1' after top-level value"),
        (b"1.x", "invalid character 'x' after decimal point in numeric literal"),
        (b"1ex", "invalid character 'x' in exponent of numeric literal"),
        (b"-x", "invalid character 'x' in numeric literal"),
        (b"nule", "invalid character 'e' in literal null (expecting 'l')"),
        (b'"a\nb"', "invalid character '\\n' in string literal"),
        (b'"\\x"', "invalid character 'x' in string escape code"),
        (b'"\\u00g0"', "invalid character 'g' in \\u hexadecimal character escape"),
    ],
)
def test_syntax_errors_match_go(text: bytes, message: str) -> None:
    with pytest.raises(JsonError) as raised:
        load(text)
    assert str(raised.value) == message


@pytest.mark.parametrize("text", [b'"\xff"', b'{"a":"\xc3"}', b'"\\ud800"'])
def test_invalid_unicode_is_rejected(text: bytes) -> None:
    with pytest.raises(JsonError, match="invalid UTF-8"):
        load(text)


VALUES = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**53), 2**53) | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=3), inner),
    max_leaves=8,
)


@pytest.mark.core
@given(VALUES, st.booleans())
def test_valid_json_has_no_errors(value: object, indented: bool) -> None:
    text = json.dumps(value, indent=2 if indented else None).encode()
    assert syntax_error(text) == ""
    assert strict_errors(text, check(orjson.loads(text), len(text))) == []


@pytest.mark.core
@given(st.text('{}[]:,"0123eE.-+truefalsn\\u ', max_size=12) | st.text(max_size=6))
def test_syntax_error_agrees_with_the_json_module(text: str) -> None:
    try:
        json.loads(text, parse_constant=_refuse)
    except ValueError:
        assert syntax_error(text.encode())
    else:
        assert syntax_error(text.encode()) == ""


def _refuse(name: str) -> None:
    raise ValueError(name)


def duplicates(text: bytes) -> list[str]:
    errors = strict_errors(text, check(load(text), len(text)))
    return [error.message.split('"')[1] for error in errors if error.is_certain]


def test_duplicate_fields_are_reported_by_path() -> None:
    text = b'{"a":1,"spec":{"b":[{"c":1,"c":2}],"b":3,"d":":","b":4},"a":2}'
    assert duplicates(text) == ["spec.b[0].c", "spec.b", "a"]


def test_strict_errors_are_reported_in_document_order() -> None:
    text = b'{"b":{"c":1},"a":1,"a":2,"d":1}'
    errors = strict_errors(text, check(load(text), len(text)))
    assert [error.message for error in errors] == [
        'unknown field "b"',
        'unknown field "b.c"',
        'unknown field "a"',
        'duplicate field "a"',
        'unknown field "d"',
    ]


def test_escaped_colon_does_not_hide_a_duplicate() -> None:
    text = b'{"a\\u003a":1,"b":1,"b":2}'
    assert duplicates(text) == ["b"]


@pytest.mark.core
def test_nesting_depth_and_value_count_are_limited() -> None:
    deep = b"[" * 254 + b"]" * 254
    with pytest.raises(JsonError, match="exceeded max depth"):
        check(load(deep), len(deep))
    fits = 254 - DEPTH_MARGIN
    check(load(b"[" * fits + b"]" * fits), 1)
    many = b"[" + b"{}," * 300_000 + b"{}]"
    with pytest.raises(JsonError, match="more than 200000 values"):
        check(load(many), len(many))
    text = orjson.dumps({"data": {"a": "{},[]:" * 200_000}})
    check(load(text), len(text))


@pytest.mark.core
def test_late_syntax_error_is_reported_without_a_full_scan() -> None:
    text = b"[" + b"1," * 100_000 + b"x]"
    assert syntax_error(text) is None
    with pytest.raises(JsonError, match=r"line 1 column 200002 \(char 200001\)"):
        load(text)


def test_unterminated_string_is_scanned_in_constant_memory() -> None:
    text = b'"' + b"a\\n" * 100_000
    tracemalloc.start()
    try:
        assert syntax_error(text) == "unexpected end of JSON input"
        assert tracemalloc.get_traced_memory()[1] < len(text)
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize(
    ("hidden", "message"),
    [
        (b"[" + b"1," * 200_000 + b"1]", "more than 200000 values"),
        (b"[" * 1_000 + b"]" * 1_000, "exceeded max depth"),
    ],
    ids=["many", "deep"],
)
def test_limits_apply_to_values_overridden_by_a_duplicate_field(
    hidden: bytes, message: str
) -> None:
    with pytest.raises(JsonError, match=message):
        duplicates(b'{"a":%b,"a":1}' % hidden)


def test_reports_of_duplicates_are_bounded_in_number_and_length() -> None:
    fields = b",".join(b'"%d":1,"%d":1' % (n, n) for n in range(1_000))
    assert duplicates(b"{%b}" % fields) == [str(n) for n in range(100)]
    assert duplicates(b'{"%b":{%b}}' % (b"k" * 10_000, fields)) == ["k" * 512]
