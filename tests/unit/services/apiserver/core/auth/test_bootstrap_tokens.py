"""Bootstrap token authentication against Secrets."""

import base64
from datetime import UTC, datetime
from typing import Any

import pytest

from pybernetes.services.apiserver.core.auth.bootstrap_tokens import Bootstrapper, secret_of, verify

NOW = datetime(2026, 1, 1, tzinfo=UTC)
TOKEN = "abcdef.0123456789abcdef"


def secret(**data: str) -> dict[str, Any]:
    values = {
        "token-id": "abcdef",
        "token-secret": "0123456789abcdef",
        "usage-bootstrap-authentication": "true",
        **{key.replace("_", "-"): value for key, value in data.items()},
    }
    encoded = {key: base64.b64encode(value.encode()).decode() for key, value in values.items()}
    return {"metadata": {}, "type": "bootstrap.kubernetes.io/token", "data": encoded}


def test_secret_name_is_derived_from_the_token_id() -> None:
    assert secret_of(TOKEN) == "bootstrap-token-abcdef"
    assert secret_of("abcdef.0123456789abcdef\n") == ""
    assert secret_of("ABCDEF.0123456789abcdef") == ""


def test_valid_token_yields_the_bootstrap_user_and_groups() -> None:
    extra = "system:bootstrappers:workers"
    user = verify(TOKEN, secret(auth_extra_groups=extra, expiration="2026-01-01T00:00:01Z"), NOW)
    assert user == Bootstrapper("system:bootstrap:abcdef", ("system:bootstrappers", extra))


@pytest.mark.parametrize(
    ("found", "why"),
    [
        (secret(token_secret="other"), "has invalid value for key token-secret"),
        (secret(token_id="other"), "has invalid value for key token-id"),
        (secret(expiration="2026-01-01T00:00:00Z"), "has expired"),
        (secret(expiration="soon"), "has expired"),
        (secret(usage_bootstrap_authentication="no"), "not marked"),
        (secret(auth_extra_groups="system:masters"), "has invalid value for key auth-extra-groups"),
        (secret() | {"type": "Opaque"}, "has invalid type"),
        (secret() | {"metadata": {"deletionTimestamp": "x"}}, "is deleted"),
    ],
)
def test_invalid_secret_does_not_authenticate(found: dict[str, Any], why: str) -> None:
    result = verify(TOKEN, found, NOW)
    assert isinstance(result, str)
    assert result.startswith(why)
