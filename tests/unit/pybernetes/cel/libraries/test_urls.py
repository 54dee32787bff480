import pytest

from pybernetes.cel.errors import EvaluationError
from pybernetes.cel.libraries.url_functions import is_url, url


def test_url_is_split_into_its_components() -> None:
    parts = url("https://user:pass@example.com:80/a%20b?k=v&k=w&q=%2B#fragment").parts
    assert (parts.scheme, parts.host, parts.hostname, parts.port) == (
        "https",
        "example.com:80",
        "example.com",
        "80",
    )
    assert parts.path == "/a%20b"
    assert parts.values() == {"k": ["v", "w"], "q": ["+"]}


def test_bracketed_ipv6_address_is_parsed_as_the_host() -> None:
    parts = url("https://[::1]:80/path").parts
    assert (parts.host, parts.hostname, parts.port) == ("[::1]:80", "::1", "80")
    parts = url("https://[::1]").parts
    assert (parts.host, parts.hostname, parts.port) == ("[::1]", "::1", "")


def test_url_path_is_percent_encoded() -> None:
    assert url("/a path/%C3%A9").parts.path == "/a%20path/%C3%A9"


def test_url_equality_ignores_the_case_of_the_scheme() -> None:
    assert url("HTTPS://example.com/") == url("https://example.com/")
    assert url("https://example.com/") != url("https://example.com")


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "empty url"),
        ("../relative", "invalid URI for request"),
        ("example.com/path", "invalid URI for request"),
        (":foo", "missing protocol scheme"),
        ("https://a:b/", 'invalid port ":b" after host'),
        ("https://[::1", "missing ']' in host"),
        ("https://a b/", 'invalid character " " in host name'),
        ("/%zz", 'invalid URL escape "%zz"'),
    ],
)
def test_invalid_url_has_go_error_message(text: str, reason: str) -> None:
    assert not is_url(text)
    with pytest.raises(EvaluationError) as raised:
        url(text)
    expected = f'URL parse error during conversion from string: parse "{text}": {reason}'
    assert str(raised.value) == expected
