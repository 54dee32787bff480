"""JWT authenticator configuration: validation and claim mapping."""

from typing import Any

import pytest

from pybernetes.services.apiserver.core.auth.jwt_settings import Mapping, read
from pybernetes.services.apiserver.core.auth.jwt_users import (
    JwtUser,
    check_standard_claims,
    user_of,
)

URL = "https://issuer.example"


class FakeExpression:
    """A fake expression that evaluates to the claim of its name, or False."""

    def __init__(self, text: str, variable: str, decides: bool) -> None:
        if text == "(":
            raise ValueError("compilation failed: no")
        self.text = text
        self.variable = variable

    def mentions(self, variable: str, field: str) -> bool:
        return (self.variable, self.text) == (variable, field)

    def value(self, variable: dict[str, Any]) -> Any:
        return variable.get(self.text, False)


def authenticator(**changes: Any) -> dict[str, Any]:
    return {
        "issuer": {"url": URL, "audiences": ["kubernetes"]},
        "claimMappings": {"username": {"claim": "sub", "prefix": "x:"}},
        **changes,
    }


def errors(*jwt: dict[str, Any], **rest: Any) -> list[str]:
    _, causes = read({"jwt": list(jwt), **rest}, FakeExpression, ["https://own"])
    return [f"{cause.field}: {cause.message}" for cause in causes]


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"issuer": {"audiences": ["a"]}}, "jwt[0].issuer.url: Required value"),
        (
            {"issuer": {"url": "http://a?b", "audiences": ["a"]}},
            'jwt[0].issuer.url: Invalid value: "http://a?b": URL scheme must be https',
        ),
        (
            {"issuer": {"url": "https://own", "audiences": ["a"]}},
            'jwt[0].issuer.url: Invalid value: "https://own": URL must not overlap with disallowed '
            "issuers: [https://own]",
        ),
        (
            {"issuer": {"url": URL, "audiences": ["a", "b"]}},
            'jwt[0].issuer.audienceMatchPolicy: Invalid value: "": audienceMatchPolicy must be '
            "MatchAny for multiple audiences",
        ),
        (
            {"claimMappings": {}},
            "jwt[0].claimMappings.username: Required value: claim or expression is required",
        ),
        (
            {"claimMappings": {"username": {"expression": "("}}},
            'jwt[0].claimMappings.username.expression: Invalid value: "(": compilation failed: no',
        ),
        (
            {"claimValidationRules": [{"claim": "a"}, {"claim": "a"}]},
            'jwt[0].claimValidationRules[1].claim: Duplicate value: "a"',
        ),
        (
            {"userValidationRules": [{}]},
            "jwt[0].userValidationRules[0].expression: Required value",
        ),
    ],
)
def test_invalid_authenticator_is_rejected_with_its_field(
    changes: dict[str, Any], message: str
) -> None:
    assert message in errors(authenticator(**changes))


def test_email_username_requires_checking_email_verified() -> None:
    maps: dict[str, Any] = {"username": {"expression": "email"}}
    [message] = errors(authenticator(claimMappings=maps))
    assert "claims.email_verified must be used" in message
    rules = [{"expression": "email_verified"}]
    assert errors(authenticator(claimMappings=maps, claimValidationRules=rules)) == []


def test_duplicate_issuer_url_is_rejected() -> None:
    assert errors(authenticator(), authenticator()) == [
        f'jwt[1].issuer.url: Duplicate value: "{URL}"'
    ]


def test_claims_are_mapped_to_a_user() -> None:
    maps = {
        "username": {"claim": "sub", "prefix": "x:"},
        "groups": {"claim": "roles", "prefix": "r:"},
        "uid": {"expression": "id"},
        "extra": [{"key": "acme.io/team", "valueExpression": "team"}],
    }
    rules = [{"claim": "tenant", "requiredValue": "t"}, {"expression": "ok", "message": "not ok"}]
    issuers, causes = read(
        {"jwt": [authenticator(claimMappings=maps, claimValidationRules=rules)]}, FakeExpression, []
    )
    assert causes == []
    assert issuers[0].username == Mapping("sub", "x:")
    claims = {
        "sub": "jane",
        "roles": "dev",
        "id": "7",
        "team": ["", "a"],
        "tenant": "t",
        "ok": True,
    }
    assert user_of(issuers[0], claims) == JwtUser(
        "x:jane", "7", ("r:dev",), {"acme.io/team": ("a",)}
    )
    with pytest.raises(ValueError, match="validation expression 'ok' failed: not ok"):
        user_of(issuers[0], {**claims, "ok": False})
    with pytest.raises(ValueError, match="required claim tenant value does not match"):
        user_of(issuers[0], {**claims, "tenant": "u"})
    with pytest.raises(ValueError, match='parse username claims "sub": claim not present'):
        user_of(issuers[0], {})


def issuer(**changes: Any) -> dict[str, Any]:
    return {"issuer": {"url": URL, "audiences": ["a"], **changes}}


def mappings(**changes: Any) -> dict[str, Any]:
    return {"claimMappings": {"username": {"expression": "sub"}, **changes}}


def extra(*keys: str, value: str = "a") -> dict[str, Any]:
    return mappings(extra=[{"key": key, "valueExpression": value} for key in keys])


def rules(*claim_rules: dict[str, str]) -> dict[str, Any]:
    return {"claimValidationRules": list(claim_rules)}


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        (issuer(discoveryURL=f"{URL}/"), "issuer.discoveryURL: Invalid"),
        (issuer(audiences=[]), "issuer.audiences: Required"),
        (issuer(audiences=[""]), "issuer.audiences[0]: Required"),
        (issuer(audiences=["a", "a"], audienceMatchPolicy="MatchAny"), "issuer.audiences[1]: Dup"),
        (issuer(audienceMatchPolicy="MatchAll"), "issuer.audienceMatchPolicy: Invalid"),
        (mappings(uid={"claim": "a", "expression": "a"}), "claimMappings.uid: Invalid"),
        (mappings(groups={"expression": "a", "prefix": ""}), "claimMappings.groups.prefix: Inv"),
        (mappings(groups={"claim": "a"}), "claimMappings.groups.prefix: Required"),
        (extra("a.b/c", "a.b/c"), "claimMappings.extra[1].key: Duplicate"),
        (extra("a.b/c", value=""), "claimMappings.extra[0].valueExpression: Required"),
        (extra("a.b/C"), 'claimMappings.extra[0].key: Invalid value: "a.b/C": must be lowercase'),
        (extra("a.k8s.io/c"), 'claimMappings.extra[0].key: Invalid value: "a.k8s.io/c": k8s.io,'),
        (rules({}), "claimValidationRules[0]: Required"),
        (rules({"claim": "a", "expression": "a"}), "claimValidationRules[0]: Invalid"),
        (rules({"claim": "a", "message": "a"}), "claimValidationRules[0].message: Invalid"),
        (rules({"expression": "a", "requiredValue": "a"}), "claimValidationRules[0].requiredValue"),
        (rules(*[{"expression": "a"}] * 2), "claimValidationRules[1].expression: Duplicate"),
    ],
)
def test_invalid_authenticator_has_one_error(changes, expected) -> None:
    (error,) = errors(authenticator(**changes))
    assert error.startswith(f"jwt[0].{expected}")


def test_anonymous_conditions_need_anonymous_access() -> None:
    (error,) = errors(anonymous={"conditions": [{"path": "/livez"}]})
    assert error.endswith("enabled should be set to true when conditions are defined")


@pytest.mark.parametrize(
    ("changes", "claims", "expected"),
    [
        ({}, {"sub": 1}, '"sub": not a string'),
        (rules({"claim": "a"}), {}, "required claim a not present"),
        (mappings(), {"sub": 1}, "username claim expression must return a string"),
        (mappings(), {"sub": ""}, "empty username"),
        (mappings(uid={"expression": "a"}), {"a": 1}, "uid claim expression must return a string"),
        (extra("a.b/c"), {"a": [1]}, "must return a string or a list of strings"),
    ],
)
def test_token_with_unusable_claims_is_refused(changes, claims, expected) -> None:
    (parsed,), _ = read({"jwt": [authenticator(**changes)]}, FakeExpression, [])
    with pytest.raises(ValueError, match=expected):
        user_of(parsed, {"sub": "jane", **claims})


def test_null_extra_claim_is_left_out() -> None:
    (parsed,), _ = read({"jwt": [authenticator(**extra("a.b/c"))]}, FakeExpression, [])
    assert user_of(parsed, {"sub": "jane", "a": None}) == JwtUser("jane", "", (), {})


def test_of_the_times_only_nbf_may_be_null() -> None:
    (parsed,), _ = read({"jwt": [authenticator()]}, FakeExpression, [])
    claims = {"iss": URL, "aud": "kubernetes", "exp": 9, "nbf": None}
    check_standard_claims(parsed, claims, 5)
    with pytest.raises(ValueError, match="iat: not a number"):
        check_standard_claims(parsed, {**claims, "iat": None}, 5)
