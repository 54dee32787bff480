"""Go-compatible regular expressions."""

import pytest

from pybernetes.formats import regexps


@pytest.mark.parametrize(
    ("pattern", "text", "matches"),
    [
        ("b", "abc", True),
        ("^[a-z]+$", "abc\n", False),  # `$` does not match before a trailing newline
        (r"^\d+$", "٣", False),
        (r"^\w$", "é", False),
        (r"^.$", "é", True),
        (r"^(?i)ABC$", "abc", True),
        (r"^(?<name>a)(?P<other>b)$", "ab", True),
        (r"^\Qa.b\E$", "a.b", True),
        (r"^\Qa.b\E$", "axb", False),
        (r"^[\x{61}-\x{63}]\x64$", "bd", True),
        (r"^\p{Greek}$", "α", True),
        (r"^a{,2}$", "a{,2}", True),
        (r"^\\Z$", r"\Z", True),
    ],
)
def test_patterns_match_as_in_go(pattern: str, text: str, matches: bool) -> None:
    assert (regexps.compile(pattern).search(text) is not None) is matches


@pytest.mark.parametrize(
    ("pattern", "why"),
    [
        ("(a", "missing closing ): `(a`"),
        ("a)", "unexpected ): `a)`"),
        ("[a", "missing closing ]: `[a`"),
        ("a**", "invalid nested repetition operator: `**`"),
        ("*a", "missing argument to repetition operator: `*`"),
        ("a{1001}", "invalid repeat count: `{1001}`"),
        ("[b-a]", "invalid character class range: `b-a`"),
        ("(?=a)", "invalid or unsupported Perl syntax: `(?=`"),
        (r"(a)\1", r"invalid escape sequence: `\1`"),
        (r"a\Z", r"invalid escape sequence: `\Z`"),
        ("a\\", "trailing backslash at end of expression: ``"),
    ],
)
def test_invalid_pattern_has_go_error_message(pattern: str, why: str) -> None:
    with pytest.raises(regexps.RegexpError) as raised:
        regexps.compile(pattern)
    assert str(raised.value) == f"error parsing regexp: {why}"


def test_matching_has_no_catastrophic_backtracking() -> None:
    assert regexps.compile("^(a+)+$").search("a" * 50_000 + "b") is None
