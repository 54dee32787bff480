"""Go-compatible regular expressions."""

import subprocess
import sys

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
        (r"^\0\012[\101]$", "\0\nA", True),
        (r"^[(?<a>]$", "P", False),
        (r"^[(?<=]+$", "(?<=", True),
        (r"^[][:digit:]]+$", "]1", True),
        (r"^[\b]$", "\b", True),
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
        ("))", "unexpected ): `))`"),
        (r"(?<n>[)]\)", r"missing closing ): `(?<n>[)]\)`"),
        ("a[]", "missing closing ]: `[]`"),
        ("(?<!a)", "invalid or unsupported Perl syntax: `(?<`"),
        ("(?P<é>a)", "invalid named capture: `(?P<é>`"),
        (r"\é", r"invalid escape sequence: `\é`"),
        (r"\pL{1000}\pL{1000}", r"expression too large: `\pL{1000}\pL{1000}`"),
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


@pytest.mark.parametrize(
    ("pattern", "text", "spans"),
    [("a*", "éa", [(0, 0), (1, 2), (2, 2)]), ("$", "ab", [(2, 2)]), ("", "é", [(0, 0), (1, 1)])],
)
def test_each_position_has_at_most_one_match(pattern: str, text: str, spans: list) -> None:
    assert [each.span() for each in regexps.matches(regexps.compile(pattern), text)] == spans


def test_a_pattern_fits_if_its_program_does() -> None:
    assert [regexps.fits(r"\w{1000}", size) for size in (1 << 20, 8 << 10)] == [True, False]


def test_an_invalid_pattern_is_not_logged(capfd: pytest.CaptureFixture[str]) -> None:
    assert not regexps.fits("(", 8 << 10)
    assert capfd.readouterr().err == ""


@pytest.mark.parametrize("pattern", [r"a{\062}", r"a{\x{32}}"])
def test_an_escaped_digit_is_no_repeat_count(pattern):
    assert regexps.compile(pattern).search("aa a{2}")[0] == "a{2}"


def test_a_package_that_hides_pyre2_stays_the_users(tmp_path):
    (tmp_path / "re2").mkdir()
    (tmp_path / "re2/__init__.py").write_text("OWNER = 'user'")
    program = (
        "from pybernetes.formats import regexps\n"
        "print(regexps.compile('a+').search('baa')[0], __import__('re2').OWNER)"
    )
    output = subprocess.check_output((sys.executable, "-c", program), cwd=tmp_path, text=True)
    assert output == "aa user\n"
