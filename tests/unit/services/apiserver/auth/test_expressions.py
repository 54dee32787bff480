"""CEL expressions of an AuthenticationConfiguration, on claims and users."""

from typing import Any

import pytest

from pybernetes.services.apiserver.auth.expressions import compile_expression


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("'x:' + claims.sub", "x:jane"),
        ("claims.roles.map(role, 'r:' + role)", ["r:dev"]),
        ("claims.?missing.orValue('none')", "none"),
        ("claims.exp - claims.nbf <= 86400", True),
        ("claims.groups.split(',')", ["a", "b"]),
    ],
)
def test_expression_can_read_jwt_claims(text: str, value: Any) -> None:
    claims = {"sub": "jane", "roles": ["dev"], "exp": 9, "nbf": 1, "groups": "a,b"}
    assert compile_expression(text, "claims", False).value(claims) == value


def test_user_validation_rule_is_evaluated() -> None:
    rule = compile_expression("!user.groups.exists(g, g.startsWith('system:'))", "user", True)
    user = {"username": "jane", "uid": "", "groups": ["dev"], "extra": {}}
    assert rule.value(user) is True
    assert rule.value({**user, "groups": ["system:masters"]}) is False


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("claims.", "compilation failed: ERROR: <input>:1:8: Syntax error"),
        ("claims.admin", "must evaluate to bool"),
        ("user.name == 'a'", "undeclared reference to 'user'"),
    ],
)
def test_invalid_or_non_boolean_rule_is_rejected(text: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        compile_expression(text, "claims", True)


def test_a_missing_claim_is_an_error() -> None:
    with pytest.raises(ValueError, match="no such key: sub"):
        compile_expression("claims.sub", "claims", False).value({})


@pytest.mark.parametrize(
    "text", ["[claims.email]", "claims.?email.orValue('')", "has(claims.email)"]
)
def test_expression_reports_the_claims_that_it_references(text: str) -> None:
    expression = compile_expression(text, "claims", False)
    assert expression.mentions("claims", "email")
    assert not expression.mentions("claims", "email_verified")
