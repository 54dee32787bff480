"""Compiles the matches of HTTPRoutes and GRPCRoutes, and ranks them by Gateway API's precedence."""

import re
from collections.abc import Iterable
from typing import Final, Literal

from ..gateway.model import Match, ValueMatch
from .objects import GrpcMatch, HttpMatch, NameValueMatch
from .references import Invalid, checked_path, checked_regex
from .specs import convert_spec

Rank = tuple[int, ...]
"""The sort key of a match: lower ranks are tried first, so lengths and counts are negated."""

_EXACT, _REGEX, _PREFIX, _GRPC = range(4)
"""The first element of a rank: the kinds of matches, in order of precedence."""
_TOKEN: Final = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]+")


def checked_header_name(name: str) -> str:
    """Return a header's name in lower case. Raises Invalid."""
    if not _TOKEN.fullmatch(name):
        raise Invalid(f"{name!r} is not a header name")
    return name.lower()


def http_match(match_json: object) -> tuple[Rank, Match]:
    """Compile a match of an HTTPRoute. Raises Invalid."""
    spec = convert_spec(match_json, HttpMatch)
    headers = _header_matches(spec.headers)
    query = _value_matches((parameter.name, parameter) for parameter in spec.query_params)
    path = spec.path.value
    path_type: Literal["regex", "exact", "prefix"]
    if spec.path.type == "RegularExpression":
        kind = _REGEX
        path_type = "regex"
        # The pattern is checked alone too: one such as `a)(b` is valid only inside the group.
        path = checked_regex(f"(?:{checked_regex(path)})$")
    elif spec.path.type == "Exact":
        kind = _EXACT
        path_type = "exact"
        path = checked_path(path)
    else:
        kind = _PREFIX
        path_type = "prefix"
        path = checked_path(path).rstrip("/") or "/"
    match = Match(
        path=path,
        path_type=path_type,
        method=spec.method,
        headers=headers,
        query=query,
    )
    method_count = 1 if spec.method else 0
    return (kind, -len(path), -method_count, -len(headers), -len(query)), match


def grpc_match(match_json: object) -> tuple[Rank, Match]:
    """Compile a match of a GRPCRoute. Raises Invalid."""
    spec = convert_spec(match_json, GrpcMatch)
    service = spec.method.service
    method = spec.method.method
    headers = _header_matches(spec.headers)
    is_regex = spec.method.type == "RegularExpression"
    # A gRPC request has the path /<service>/<method>. An omitted service or method matches any.
    if is_regex or (method and not service):
        to_pattern = checked_regex if is_regex else re.escape
        service_pattern = to_pattern(service) or "[^/]+"
        method_pattern = to_pattern(method) or "[^/]+"
        pattern = f"/(?:{service_pattern})/(?:{method_pattern})$"
        match = Match(path=checked_regex(pattern), path_type="regex", headers=headers)
    elif method:
        match = Match(path=checked_path(f"/{service}/{method}"), path_type="exact", headers=headers)
    else:
        match = Match(path=checked_path(f"/{service}"), headers=headers)
    # An HTTPRoute may have the same host name, and a prefix such as "/" that matches every request.
    # A match that names a service or method must be tried first, so it ranks as a regular
    # expression. A match that names neither is tried last.
    kind = _REGEX if service or method else _GRPC
    return (kind, -len(service), -len(method), -len(headers)), match


def _header_matches(matches: Iterable[NameValueMatch]) -> tuple[ValueMatch, ...]:
    return _value_matches((checked_header_name(header.name), header) for header in matches)


def _value_matches(matches: Iterable[tuple[str, NameValueMatch]]) -> tuple[ValueMatch, ...]:
    """Compile conditions on headers or query parameters. Only the first for each name counts."""
    by_name: dict[str, ValueMatch] = {}
    for name, match in matches:
        is_regex = match.type == "RegularExpression"
        value = checked_regex(match.value) if is_regex else match.value
        by_name.setdefault(name, ValueMatch(name=name, value=value, is_regex=is_regex))
    return tuple(by_name.values())
