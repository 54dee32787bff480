from collections.abc import Callable
from typing import Any

import pytest

from pybernetes.cel.errors import CostExceeded, EvaluationError
from pybernetes.cel.libraries import strings


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("function", "arguments", "expected"),
    [
        (strings.char_at, ("tacocat", 3), "o"),
        (strings.char_at, ("tacocat", 7), ""),
        (strings.char_at, ("©αT", 1), "α"),
        (strings.index_of, ("tacocat", ""), 0),
        (strings.index_of, ("tacocat", "ac"), 1),
        (strings.index_of, ("tacocat", "none"), -1),
        (strings.index_of, ("tacocat", "a", 3), 5),
        (strings.index_of, ("ta©o©αT", "©", 3), 4),
        (strings.index_of, ("tacocat", "", 30), 30),
        (strings.index_of, ("tacocat", "a", 30), -1),
        (strings.last_index_of, ("tacocat", ""), 7),
        (strings.last_index_of, ("tacocat", "at"), 5),
        (strings.last_index_of, ("tacocat", "ac", 3), 1),
        (strings.last_index_of, ("tacocat", "at", 3), -1),
        (strings.last_index_of, ("abc", "a", 9), -1),
        (strings.lower_ascii, ("TacoCÆt Xii",), "tacocÆt xii"),
        (strings.upper_ascii, ("tacoCæt",), "TACOCæT"),
        (strings.replace, ("12 days 12 hours", "{0}", "2"), "12 days 12 hours"),
        (strings.replace, ("{0} days {0} hours", "{0}", "2"), "2 days 2 hours"),
        (strings.replace, ("{0} days {0} hours", "{0}", "2", 1), "2 days {0} hours"),
        (strings.replace, ("1 ©αT", "", "_"), "_1_ _©_α_T_"),
        (strings.replace, ("aaa", "a", "b", -7), "bbb"),
        (strings.replace, ("aaa", "a", "b", 0), "aaa"),
        (strings.split, ("hello world", " "), ["hello", "world"]),
        (strings.split, ("hello world events!", " ", 0), []),
        (strings.split, ("hello world events!", " ", 1), ["hello world events!"]),
        (strings.split, ("o©o©o©o", "©", -1), ["o", "o", "o", "o"]),
        (strings.split, ("abc", ""), ["a", "b", "c"]),
        (strings.split, ("abc", "", 2), ["a", "bc"]),
        (strings.split, ("", ","), [""]),
        (strings.substring, ("tacocat", 4), "cat"),
        (strings.substring, ("tacocat", 0, 4), "taco"),
        (strings.substring, ("tacocat", 4, 4), ""),
        (strings.trim, ("\f\n\r\t\v\x85\xa0 text\u2028 ",), "text"),
        (strings.trim, ("\x1ftext\x1f",), "\x1ftext\x1f"),
        (strings.join, (["x", "y"],), "xy"),
        (strings.join, (["x", "y"], "-"), "x-y"),
        (strings.quote, ('first\nsecond "line" \\',), '"first\\nsecond \\"line\\" \\\\"'),
    ],
)
def test_string_functions_return_the_expected_values(
    function: Callable[..., Any], arguments: tuple[Any, ...], expected: Any
) -> None:
    assert function(*arguments) == expected


@pytest.mark.parametrize(
    ("function", "arguments", "message"),
    [
        (strings.char_at, ("tacocat", 30), "index out of range: 30"),
        (strings.index_of, ("tacocat", "a", -1), "index out of range: -1"),
        (strings.last_index_of, ("tacocat", "a", -1), "index out of range: -1"),
        (strings.substring, ("tacocat", 40), "index out of range: 40"),
        (strings.substring, ("tacocat", 1, 50), "index out of range: 50"),
        (strings.substring, ("tacocat", 49, 1), "invalid substring range. start: 49, end: 1"),
    ],
)
def test_out_of_range_index_is_named_in_the_error(
    function: Callable[..., Any], arguments: tuple[Any, ...], message: str
) -> None:
    with pytest.raises(EvaluationError) as raised:
        function(*arguments)
    assert str(raised.value) == message


def test_oversized_string_result_exceeds_the_cost_limit() -> None:
    long = "x" * 100_000
    with pytest.raises(CostExceeded):
        strings.replace(long, "", long)
    with pytest.raises(CostExceeded):
        strings.join([long] * 1000)
