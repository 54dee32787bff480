"""Parsing of a registry's responses."""

from datetime import UTC, datetime

import pytest

from pybernetes.engine.images.registry_auth import parameters_of
from pybernetes.engine.images.registry_responses import RETRY_AFTER_MAX_S, retry_after_s


@pytest.mark.parametrize(
    ("header", "wait_s"),
    [
        ("120", 120),
        ("Thu, 01 Jan 2026 00:01:30 GMT", 90),
        ("Thu Jan  1 00:01:30 2026", 90),
        ("Wed, 31 Dec 2025 00:00:00 GMT", 0),
        ("9" * 400, RETRY_AFTER_MAX_S),
        *((invalid, 0) for invalid in ("", "-5", "nan", "soon", "²")),
    ],
)
def test_retry_after_has_seconds_or_a_date(header, wait_s):
    assert retry_after_s(header, datetime(2026, 1, 1, tzinfo=UTC)) == wait_s


def test_a_challenge_may_have_any_case_bare_values_and_escapes():
    challenge = r'Bearer Realm="https://a/t?b=c,d", service=hub,scope="x \"y\""'
    expected = {"realm": "https://a/t?b=c,d", "service": "hub", "scope": 'x "y"'}
    assert parameters_of(challenge) == expected
