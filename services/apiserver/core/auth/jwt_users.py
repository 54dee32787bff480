"""Maps the claims of a verified JWT to a user, by its issuer's claim mappings. Pure.

Source: Kubernetes staging/src/k8s.io/apiserver/plugin/pkg/authenticator/token/oidc/oidc.go.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from pybernetes.formats.go_json import unmarshal
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .jwt_settings import Expression, Issuer, Rule

CLOCK_SKEW_S: Final = 300
"""How far in the future `nbf` may be, as in go-oidc."""
_STANDARD_CLAIMS: Final = {
    "iss": str,
    "sub": str,
    **dict.fromkeys(("aud", "exp", "nbf", "iat"), object),
}
"""The type that `unmarshal` requires of each standard claim; `object` accepts any value."""


@dataclass(frozen=True, slots=True)
class JwtUser:
    """The user that a JWT authenticates as."""

    name: str
    uid: str
    groups: tuple[str, ...]
    extra: Mapping[str, tuple[str, ...]]


def check_standard_claims(issuer: Issuer, claims: Any, now_s: float) -> None:
    """Raise ValueError unless a JWT is from an issuer, for one of its audiences, and current."""
    # This decodes as Go does: it ignores the case of names, and drops unknown and null claims.
    standard = unmarshal(claims, _STANDARD_CLAIMS, folds_case=True)
    expires_s = _parse_time_s(standard, "exp")
    starts_s = _parse_time_s(standard, "nbf")
    _parse_time_s(standard, "iat")  # unused, but it must be well-formed
    # A null `iat` is an error too, but it is no longer in `standard`.
    if claims and "iat" in claims and claims["iat"] is None:
        raise ValueError("iat: not a number")
    if standard.get("iss") != issuer.url:
        raise ValueError(f'oidc: id token issued by a different provider, expected "{issuer.url}"')
    audiences = _claim_strings(standard.get("aud"))
    if not set(audiences) & set(issuer.audiences):
        raise ValueError(f"oidc: expected audience in {list(issuer.audiences)} got {audiences}")
    if expires_s < now_s:
        raise ValueError(f"oidc: token is expired (Token Expiry: {expires_s})")
    if starts_s > now_s + CLOCK_SKEW_S:
        raise ValueError("oidc: current time before the nbf (not before) time")


def _parse_time_s(claims: Json, claim: str) -> int:
    """Read a time, which Go also accepts as a number in a string."""
    value = claims.get(claim, 0)
    if type(value) in (int, float, str):
        with suppress(ValueError, OverflowError):
            return int(float(value))
    raise ValueError(f"{claim}: not a number")


def _claim_strings(value: Any) -> list[str]:
    """Read a claim that is a string or a list of strings. Raises ValueError."""
    strings: list[str] = unmarshal([value] if isinstance(value, str) else value, [str])
    return strings


def user_of(issuer: Issuer, claims: Json) -> JwtUser:
    """Map claims to a user. Raises ValueError if a mapping or validation rule fails."""
    user = JwtUser(
        name=_username(issuer, claims),
        uid=_uid(issuer, claims),
        groups=_groups(issuer, claims),
        extra=_extra(issuer, claims),
    )
    for claim, expected in issuer.required.items():
        if claim not in claims:
            raise ValueError(f"oidc: required claim {claim} not present in ID token")
        if claims[claim] != expected:
            raise ValueError(
                f"oidc: required claim {claim} value does not match. Got = {claims[claim]}, "
                f"want = {expected}"
            )
    _check_rules(issuer.claim_rules, claims, "claim validation expression")
    user_info = {
        "username": user.name,
        "uid": user.uid,
        "groups": list(user.groups),
        "extra": {key: list(values) for key, values in user.extra.items()},
    }
    _check_rules(issuer.user_rules, user_info, "user info validation rule")
    return user


def groups_source(issuer: Issuer, claims: Json) -> tuple[str, str] | None:
    """Return the endpoint and access token with which to fetch the user's groups.

    In OIDC, a token may refer to such a "distributed claim" instead of containing it. Returns None
    if the token has the claim itself, or names no endpoint for it. Raises ValueError.
    """
    claim = issuer.groups.claim
    source_names = claims.get("_claim_names")
    if (
        not claim
        or claim in claims
        or not isinstance(source_names, dict)
        or claim not in source_names
    ):
        return None
    sources = claims.get("_claim_sources")
    source = sources.get(str(source_names[claim])) if isinstance(sources, dict) else None
    if not isinstance(source, dict):
        raise ValueError(
            f"oidc: the source {source_names[claim]} of _claim_names is not in _claim_sources"
        )
    if not source.get("endpoint"):  # an aggregated claim, which Kubernetes ignores too
        return None
    return str(source["endpoint"]), str(source.get("access_token") or "")


def _username(issuer: Issuer, claims: Json) -> str:
    mapping = issuer.username
    description = "username claim expression"
    if mapping.expression is not None:
        value = _evaluate(mapping.expression, claims, description)
        if not isinstance(value, str):
            raise ValueError(
                f"oidc: error evaluating {description}: {description} must return a string"
            )
        if not value:
            raise ValueError("oidc: empty username via CEL expression is not allowed")
        return value
    name = _string_claim(claims, mapping.claim, "username claims")
    if mapping.claim == "email" and claims.get("email_verified", True) is not True:
        raise ValueError("oidc: email not verified")
    return mapping.prefix + name


def _uid(issuer: Issuer, claims: Json) -> str:
    mapping = issuer.uid
    description = "uid claim expression"
    if mapping.expression is None:
        return _string_claim(claims, mapping.claim, "uid claim") if mapping.claim else ""
    value = _evaluate(mapping.expression, claims, description)
    if not isinstance(value, str):
        raise ValueError(
            f"oidc: error evaluating {description}: {description} must return a string"
        )
    return value


def _groups(issuer: Issuer, claims: Json) -> tuple[str, ...]:
    mapping = issuer.groups
    if mapping.expression is not None:
        description = "group claim expression"
        return _result_strings(_evaluate(mapping.expression, claims, description), description)
    if not mapping.claim or mapping.claim not in claims:
        return ()
    try:
        return tuple(mapping.prefix + group for group in _claim_strings(claims[mapping.claim]))
    except ValueError:
        raise ValueError(
            f'oidc: parse groups claim "{mapping.claim}": neither a string nor a list of strings'
        ) from None


def _extra(issuer: Issuer, claims: Json) -> Mapping[str, tuple[str, ...]]:
    extra: dict[str, tuple[str, ...]] = {}
    if isinstance(claims.get("jti"), str) and claims["jti"]:
        extra[well_known.CREDENTIAL_ID] = (f"JTI={claims['jti']}",)
    for key, expression in issuer.extra:
        description = "extra claim expression"
        if values := _result_strings(_evaluate(expression, claims, description), description):
            extra[key] = values
    return extra


def _check_rules(rules: Sequence[Rule], variable: Json, description: str) -> None:
    """Raise ValueError unless each CEL rule is true for `variable`: the claims or the user."""
    for rule in rules:
        if _evaluate(rule.expression, variable, description) is not True:
            raise ValueError(
                f"oidc: error evaluating {description}: "
                f"validation expression '{rule.text}' failed: {rule.message}"
            )


def _evaluate(expression: Expression, variable: Json, description: str) -> Any:
    try:
        return expression.value(variable)
    except ValueError as error:
        raise ValueError(f"oidc: error evaluating {description}: {error}") from error


def _string_claim(claims: Json, claim: str, description: str) -> str:
    value = claims.get(claim)
    if claim not in claims:
        raise ValueError(f'oidc: parse {description} "{claim}": claim not present')
    if not isinstance(value, str):
        raise ValueError(f'oidc: parse {description} "{claim}": not a string')
    return value


def _result_strings(value: Any, label: str) -> tuple[str, ...]:
    """Convert a string or list of strings to a tuple, dropping empty strings."""
    if value is None:
        return ()
    values = [value] if isinstance(value, str) else value
    if not isinstance(values, list) or not all(isinstance(item, str) for item in values):
        raise ValueError(
            f"oidc: error evaluating {label}: expression must return a string or a list of strings"
        )
    return tuple(filter(None, values))
