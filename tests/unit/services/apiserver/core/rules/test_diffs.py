"""The diff in the error for a forbidden change."""

from pybernetes.services.apiserver.core.rules import diffs


def test_diff_shows_changed_lines_with_three_context_lines() -> None:
    old = dict.fromkeys("abcdefghi", 1)
    assert diffs.unified(old, {**old, "e": 2}).splitlines() == [
        "@@ -3,7 +3,7 @@",
        *(f'   "{name}": 1,' for name in "bcd"),
        '-  "e": 1,',
        '+  "e": 2,',
        *(f'   "{name}": 1,' for name in "fgh"),
    ]


def test_a_repeated_line_is_added_once() -> None:
    lines = diffs.unified({"a": [1, 1]}, {"a": [1, 1, 1]}).splitlines()
    assert [line for line in lines if line[0] in "+-"] == ["+    1,"]


def test_long_diff_is_truncated() -> None:
    lines = diffs.unified({"a": [0]}, {"a": list(range(1, 10_001))}).splitlines()
    assert "+... 9950 more lines" in lines
    assert len(lines) < 60
