"""Parses the JWT (OIDC) authenticators of an AuthenticationConfiguration. Pure.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/apis/apiserver/{types,validation/validation}.go.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import field
from typing import Any, Final, Protocol
from urllib.parse import urlsplit

from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import trees
from ..rules import checks

GROUP: Final = "apiserver.config.k8s.io"
KIND: Final = "AuthenticationConfiguration"
VERSIONS: Final = ("v1", "v1beta1", "v1alpha1")
FIELDS: Final = {
    "jwt": [
        {
            "issuer": {
                "url": str,
                "discoveryURL": str,
                "certificateAuthority": str,
                "audiences": [str],
                "audienceMatchPolicy": str,
                "egressSelectorType": str,
            },
            "claimValidationRules": [
                {
                    "claim": str,
                    "requiredValue": str,
                    "expression": str,
                    "message": str,
                }
            ],
            "claimMappings": {
                "username": {"claim": str, "prefix": str, "expression": str},
                "groups": {"claim": str, "prefix": str, "expression": str},
                "uid": {"claim": str, "expression": str},
                "extra": [{"key": str, "valueExpression": str}],
            },
            "userValidationRules": [{"expression": str, "message": str}],
        }
    ],
    "anonymous": {"enabled": bool, "conditions": [{"path": str}]},
}
"""The structure of the configuration file: every field, with its type."""
_RESERVED_DOMAINS: Final = ("k8s.io", "kubernetes.io")


class Expression(Protocol):
    """A compiled CEL expression."""

    def mentions(self, variable: str, field: str) -> bool:
        """Return whether the expression selects a field of a variable."""
        ...

    def value(self, variable: Json) -> Any:
        """Evaluate the expression to a JSON value. Raises ValueError."""
        ...


Compile = Callable[[str, str, bool], Expression]
"""Compiles an expression, given its variable (`claims` or `user`) and whether it must be boolean.

Raises ValueError with the compile error.
"""


@dataclass(frozen=True, slots=True)
class Mapping:
    """Maps a claim, or the result of an expression, to a user attribute."""

    claim: str = ""
    prefix: str = ""
    expression: Expression | None = None


@dataclass(frozen=True, slots=True)
class Rule:
    """A claim or user validation rule."""

    text: str
    expression: Expression
    message: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Issuer:
    """A JWT issuer, with its claim mappings and validation rules."""

    url: str
    audiences: tuple[str, ...]
    username: Mapping
    groups: Mapping = Mapping()
    uid: Mapping = Mapping()
    extra: Sequence[tuple[str, Expression]] = ()
    required: dict[str, str] = field(default_factory=dict)
    """Claims that must have these values."""
    claim_rules: Sequence[Rule] = ()
    user_rules: Sequence[Rule] = ()
    discovery_url: str = ""
    authority: str = ""
    """The PEM CA bundle for the issuer's server; if empty, the system trust store is used."""
    algorithms: tuple[str, ...] = ("RS256",)


class _Parser:
    """Parses an issuer's settings and collects validation errors in `causes`.

    In its methods, `tree` is a part of the file as JSON, and `path` is that part's field path for
    errors, such as `jwt[0].claimMappings.uid`.
    """

    def __init__(self, compile_: Compile) -> None:
        self._compile = compile_
        self.causes: list[Cause] = []

    def compile_expression(self, path: str, text: str, variable: str, *, is_boolean: bool) -> Any:
        """Compile an expression, or record the error and return None."""
        try:
            return self._compile(text, variable, is_boolean)
        except ValueError as error:
            self.causes.append(checks.invalid(path, text, str(error)))
            return None

    def parse_mapping(self, tree: Json, path: str, *, needs_prefix: bool) -> Mapping:
        """Parse a claim mapping."""
        claim = trees.text_at(tree, "claim")
        text = trees.text_at(tree, "expression")
        prefix = tree.get("prefix")
        if claim and text:
            self.causes.append(checks.invalid(path, "", "claim and expression can't both be set"))
        elif text:
            if prefix is not None:
                detail = "may not be specified when expression is set"
                self.causes.append(checks.invalid(f"{path}.prefix", prefix, detail))
            compiled = self.compile_expression(
                f"{path}.expression", text, "claims", is_boolean=False
            )
            return Mapping(expression=compiled)
        elif claim and needs_prefix and prefix is None:
            detail = (
                "prefix is required when claim is set. It can be set to an empty string to disable "
                "prefixing"
            )
            self.causes.append(checks.required(f"{path}.prefix", detail))
        return Mapping(claim, prefix or "")

    def parse_claim_rules(self, tree: Json, path: str) -> tuple[dict[str, str], list[Rule]]:
        """Parse claimValidationRules into the required claim values and the CEL rules."""
        required: dict[str, str] = {}
        rules: dict[str, Rule] = {}
        for rule_path, rule in trees.indexed(tree, "claimValidationRules", f"{path}."):
            claim = trees.text_at(rule, "claim")
            text = trees.text_at(rule, "expression")
            message = trees.text_at(rule, "message")
            value = trees.text_at(rule, "requiredValue")
            if claim and text:
                detail = "claim and expression can't both be set"
                self.causes.append(checks.invalid(rule_path, claim, detail))
            elif claim:
                if message:
                    detail = "may not be specified when claim is set"
                    self.causes.append(checks.invalid(f"{rule_path}.message", message, detail))
                if claim in required:
                    self.causes.append(checks.duplicate(f"{rule_path}.claim", claim))
                required[claim] = value
            elif text:
                if value:
                    detail = "may not be specified when expression is set"
                    self.causes.append(checks.invalid(f"{rule_path}.requiredValue", value, detail))
                self._add_rule(rules, f"{rule_path}.expression", text, message, "claims")
            else:
                self.causes.append(checks.required(rule_path, "claim or expression is required"))
        return required, list(rules.values())

    def parse_user_rules(self, tree: Json, path: str) -> list[Rule]:
        rules: dict[str, Rule] = {}
        for rule_path, rule in trees.indexed(tree, "userValidationRules", f"{path}."):
            text = trees.text_at(rule, "expression")
            message = trees.text_at(rule, "message")
            if text:
                self._add_rule(rules, f"{rule_path}.expression", text, message, "user")
            else:
                self.causes.append(checks.required(f"{rule_path}.expression"))
        return list(rules.values())

    def parse_extra(self, tree: Json, path: str) -> list[tuple[str, Expression]]:
        """Parse `claimMappings.extra` into pairs of a key and the expression for its value."""
        expressions: dict[str, Expression] = {}
        for item_path, item in trees.indexed(tree, "extra", f"{path}."):
            key = trees.text_at(item, "key")
            text = trees.text_at(item, "valueExpression")
            self.causes += _validate_extra_key(f"{item_path}.key", key)
            if key in expressions:
                self.causes.append(checks.duplicate(f"{item_path}.key", key))
            elif not text:
                self.causes.append(checks.required(f"{item_path}.valueExpression"))
            else:
                expressions[key] = self.compile_expression(
                    f"{item_path}.valueExpression", text, "claims", is_boolean=False
                )
        return list(expressions.items())

    def _add_rule(
        self, rules: dict[str, Rule], path: str, text: str, message: str, variable: str
    ) -> None:
        if text in rules:
            self.causes.append(checks.duplicate(path, text))
        else:
            rules[text] = Rule(
                text, self.compile_expression(path, text, variable, is_boolean=True), message
            )


def read(
    tree: Json, compile_: Compile, own_issuers: Sequence[str]
) -> tuple[list[Issuer], list[Cause]]:
    """Parse an AuthenticationConfiguration into its issuers and validation errors.

    `own_issuers` are our ServiceAccount issuer URLs, which JWT authenticators must not use.
    """
    parser = _Parser(compile_)
    issuers: list[Issuer] = []
    seen_urls_by_field: dict[str, set[str]] = {"url": set(), "discoveryURL": set()}
    for path, authenticator in trees.indexed(tree, "jwt"):
        issuers.append(_parse_issuer(authenticator, path, parser, own_issuers))
        for url_field, seen_urls in seen_urls_by_field.items():
            if url := trees.text_at(authenticator, f"issuer.{url_field}"):
                if url in seen_urls:
                    parser.causes.append(checks.duplicate(f"{path}.issuer.{url_field}", url))
                seen_urls.add(url)
    anonymous = trees.dict_at(tree, "anonymous")
    if not anonymous.get("enabled") and (conditions := trees.list_at(anonymous, "conditions")):
        detail = "enabled should be set to true when conditions are defined"
        parser.causes.append(checks.invalid("anonymous.conditions", conditions, detail))
    return issuers, parser.causes


def _parse_issuer(tree: Json, path: str, parser: _Parser, own_issuers: Sequence[str]) -> Issuer:
    issuer = trees.dict_at(tree, "issuer")
    issuer_path = f"{path}.issuer"
    url = trees.text_at(issuer, "url")
    discovery_url = trees.text_at(issuer, "discoveryURL")
    parser.causes += _validate_url(f"{issuer_path}.url", url, own_issuers)
    if discovery_url:
        if url.rstrip("/") == discovery_url.rstrip("/"):
            detail = "discoveryURL must be different from URL"
            parser.causes.append(
                checks.invalid(f"{issuer_path}.discoveryURL", discovery_url, detail)
            )
        parser.causes += _validate_url(f"{issuer_path}.discoveryURL", discovery_url, own_issuers=())
    parser.causes += _validate_audiences(issuer_path, issuer)
    required, claim_rules = parser.parse_claim_rules(tree, path)
    mappings = trees.dict_at(tree, "claimMappings")
    mappings_path = f"{path}.claimMappings"
    username_config = trees.dict_at(mappings, "username")
    username = parser.parse_mapping(username_config, f"{mappings_path}.username", needs_prefix=True)
    if not any(trees.text_at(username_config, source) for source in ("claim", "expression")):
        detail = "claim or expression is required"
        parser.causes.append(checks.required(f"{mappings_path}.username", detail))
    extra = parser.parse_extra(mappings, mappings_path)
    other_expressions = [expression for _, expression in extra]
    other_expressions += [rule.expression for rule in claim_rules]
    _require_email_verified(username, mappings, other_expressions, mappings_path, parser)
    groups_config = trees.dict_at(mappings, "groups")
    groups = parser.parse_mapping(groups_config, f"{mappings_path}.groups", needs_prefix=True)
    uid_config = trees.dict_at(mappings, "uid")
    uid = parser.parse_mapping(uid_config, f"{mappings_path}.uid", needs_prefix=False)
    user_rules = parser.parse_user_rules(tree, path)
    return Issuer(
        url=url,
        audiences=tuple(trees.list_at(issuer, "audiences")),
        username=username,
        groups=groups,
        uid=uid,
        extra=extra,
        required=required,
        claim_rules=claim_rules,
        user_rules=user_rules,
        discovery_url=discovery_url,
        authority=trees.text_at(issuer, "certificateAuthority"),
    )


def _require_email_verified(
    username: Mapping,
    mappings: Json,
    other_expressions: Sequence[Expression | None],
    path: str,
    parser: _Parser,
) -> None:
    """Require `claims.email_verified` to be checked if the username uses `claims.email`."""
    expression = username.expression
    if expression is None or not expression.mentions("claims", "email"):
        return
    if not any(
        candidate and candidate.mentions("claims", "email_verified")
        for candidate in (expression, *other_expressions)
    ):
        detail = (
            "claims.email_verified must be used in claimMappings.username.expression or "
            "claimMappings.extra[*].valueExpression or claimValidationRules[*].expression when "
            "claims.email is used in claimMappings.username.expression"
        )
        text = trees.text_at(mappings, "username.expression")
        parser.causes.append(checks.invalid(f"{path}.username.expression", text, detail))


def _validate_url(path: str, url: str, own_issuers: Sequence[str]) -> Iterator[Cause]:
    if not url:
        yield checks.required(path)
        return
    if url in own_issuers:
        issuers_text = " ".join(sorted(own_issuers))
        detail = f"URL must not overlap with disallowed issuers: [{issuers_text}]"
        yield checks.invalid(path, url, detail)
    parts = urlsplit(url)
    if parts.scheme != "https":
        yield checks.invalid(path, url, "URL scheme must be https")
    if "@" in parts.netloc:
        yield checks.invalid(path, url, "URL must not contain a username or password")
    if parts.query:
        yield checks.invalid(path, url, "URL must not contain a query")
    if parts.fragment:
        yield checks.invalid(path, url, "URL must not contain a fragment")


def _validate_audiences(path: str, issuer: Json) -> Iterator[Cause]:
    audiences = trees.list_at(issuer, "audiences")
    policy = trees.text_at(issuer, "audienceMatchPolicy")
    if not audiences:
        yield checks.required(f"{path}.audiences", f"at least one {path}.audiences is required")
    for index, audience in enumerate(audiences):
        if not audience:
            yield checks.required(f"{path}.audiences[{index}]")
        if audience in audiences[:index]:
            yield checks.duplicate(f"{path}.audiences[{index}]", audience)
    if len(audiences) > 1 and policy != "MatchAny":
        detail = "audienceMatchPolicy must be MatchAny for multiple audiences"
        yield checks.invalid(f"{path}.audienceMatchPolicy", policy, detail)
    if len(audiences) == 1 and policy not in ("", "MatchAny"):
        detail = "audienceMatchPolicy must be empty or MatchAny for single audience"
        yield checks.invalid(f"{path}.audienceMatchPolicy", policy, detail)


def _validate_extra_key(path: str, key: str) -> Iterator[Cause]:
    yield from checks.domain_path(path, key)
    if key != key.lower():
        yield checks.invalid(path, key, "must be lowercase")
    domain, slash, _ = key.partition("/")
    if slash and any(
        domain == reserved or domain.endswith(f".{reserved}") for reserved in _RESERVED_DOMAINS
    ):
        detail = "k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use"
        yield checks.invalid(path, key, detail)
