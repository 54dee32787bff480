import pytest

from pybernetes.cel.errors import EvaluationError
from pybernetes.cel.libraries import versions
from pybernetes.cel.libraries.versions import parse


def test_versions_sort_by_semver_precedence() -> None:
    ordered = ["1.0.0-1", "1.0.0-2", "1.0.0-alpha", "1.0.0-alpha.1", "1.0.0", "1.0.1", "1.10.0"]
    actual = sorted({*ordered}, key=lambda text: parse(text).precedence)
    assert actual == ordered


def test_build_metadata_is_ignored_in_comparisons() -> None:
    assert parse("1.0.0+a") == parse("1.0.0+b")
    assert versions.compare(parse("1.2.3"), parse("1.2.3+x")) == 0


def test_normalize_accepts_v_prefix_short_versions_and_leading_zeros() -> None:
    assert parse("v1", True) == parse("1.0.0")
    assert parse("01.02", True) == parse("1.2.0")
    assert not versions.is_semver("v1.0.0")
    assert not versions.is_semver("1.0-alpha", True)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "Version string empty"),
        ("1.2", "No Major.Minor.Patch elements found"),
        ("a.2.3", 'Invalid character(s) found in major number "a"'),
        ("1.02.3", 'Minor number must not contain leading zeroes "02"'),
        ("1.2.3-", "Prerelease is empty"),
        ("1.2.3-01", 'Numeric PreRelease version must not contain leading zeroes "01"'),
        ("1.2.3+a_b", 'Invalid character(s) found in build meta data "a_b"'),
    ],
)
def test_invalid_semver_has_an_error_message(text: str, message: str) -> None:
    with pytest.raises(EvaluationError) as raised:
        parse(text)
    assert str(raised.value) == message
