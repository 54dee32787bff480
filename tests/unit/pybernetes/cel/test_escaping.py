import pytest

from pybernetes.cel.escaping import escape, unescape


@pytest.mark.parametrize(
    ("name", "escaped"),
    [
        ("replicas", "replicas"),
        ("namespace", "__namespace__"),
        ("x-kubernetes", "x__dash__kubernetes"),
        ("example.com/name", "example__dot__com__slash__name"),
        ("__redacted", "__underscores__redacted"),
        ("a_b", "a_b"),
    ],
)
def test_reserved_words_and_special_characters_are_escaped(name: str, escaped: str) -> None:
    assert escape(name) == escaped
    assert unescape(escaped) == name


def test_some_names_cannot_be_escaped() -> None:
    assert [escape(name) for name in ("", "1a", "a b", "ä", "a$")] == [None] * 5
    assert unescape("a__plus__b") is None
