import pytest

from pybernetes.cel.libraries import formats


@pytest.mark.parametrize(
    ("name", "right", "wrong"),
    [
        ("dns1123Label", "my-name", "My.name"),
        ("dns1123Subdomain", "a.b", "a_b"),
        ("dns1035Label", "my-name", "1name"),
        ("dns1123LabelPrefix", "my-", "-my-"),
        ("qualifiedName", "example.com/name", "a/b/c"),
        ("labelValue", "", "a b"),
        ("uri", "https://example.com/", "example"),
        ("uuid", "123e4567-e89b-12d3-a456-426614174000", "123e4567"),
        ("byte", "aGVsbG8=", "aGVsbG8"),
        ("date", "2024-02-29", "2023-02-29"),
        ("datetime", "2021-01-01T00:00:00.5Z", "2021-01-01T25:00:00Z"),
    ],
)
def test_formats_accept_valid_and_reject_invalid_strings(name: str, right: str, wrong: str) -> None:
    rule = formats.named(name).value
    assert not formats.validate(rule, right).present
    assert formats.validate(rule, wrong).value


def test_format_error_has_a_message_and_unknown_format_is_absent() -> None:
    result = formats.validate(formats.named("date").value, "yesterday")
    assert result.value == ["invalid date"]
    assert not formats.named("colour").present
