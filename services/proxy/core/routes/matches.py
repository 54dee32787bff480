"""Compiles the matches of HTTPRoutes and GRPCRoutes, and ranks them by Gateway API's precedence."""

import re
from collections.abc import Iterable
from typing import Final

from ..gateway.model import Match, ValueMatch
from .objects import GrpcMatch, HttpMatch, NameValueMatch
from .references import Invalid, checked_path, checked_regex
from .specs import parse

Rank = tuple[int, ...]
"""Lower ranks are tried first."""

_EXACT, _REGEX, _PREFIX, _GRPC = range(4)
_TOKEN: Final = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]+")


def checked_header_name(name: str) -> str:
    """Return a header's name in lower case. Raises Invalid."""
    if not _TOKEN.fullmatch(name):
        raise Invalid(f"{name!r} is not a header name")
    return name.lower()


def http_match(tree: object) -> tuple[Rank, Match]:
    """Compile a match of an HTTPRoute. Raises Invalid."""
    spec = parse(tree, HttpMatch)
    headers = _headers(spec.headers)
    query = _values((x.name, x) for x in spec.query_params)
    path = spec.path.value
    if spec.path.type == "RegularExpression":
        kind = _REGEX
        path = checked_regex(f"(?:{checked_regex(path)})$")
    elif spec.path.type == "Exact":
        kind = _EXACT
        path = checked_path(path)
    else:
        kind = _PREFIX
        path = checked_path(path).rstrip("/") or "/"
    match = Match(
        path=path,
        path_type="regex" if kind == _REGEX else "exact" if kind == _EXACT else "prefix",
        method=spec.method,
        headers=headers,
        query=query,
    )
    return (kind, -len(path), -bool(spec.method), -len(headers), -len(query)), match


def grpc_match(tree: object) -> tuple[Rank, Match]:
    """Compile a match of a GRPCRoute. Raises Invalid."""
    spec = parse(tree, GrpcMatch)
    service = spec.method.service
    method = spec.method.method
    headers = _headers(spec.headers)
    is_regex = spec.method.type == "RegularExpression"
    if is_regex or (method and not service):
        parts = (checked_regex(x) if is_regex else re.escape(x) for x in (service, method))
        pattern = "".join(f"/(?:{each or '[^/]+'})" for each in parts) + "$"
        match = Match(path=checked_regex(pattern), path_type="regex", headers=headers)
    elif method:
        match = Match(path=checked_path(f"/{service}/{method}"), path_type="exact", headers=headers)
    else:
        match = Match(path=checked_path(f"/{service}"), headers=headers)
    # Where both kinds share a host name, a named service or method goes before an HTTPRoute's "/".
    kind = _REGEX if service or method else _GRPC
    return (kind, -len(service), -len(method), -len(headers)), match


def _headers(matches: Iterable[NameValueMatch]) -> tuple[ValueMatch, ...]:
    return _values((checked_header_name(each.name), each) for each in matches)


def _values(matches: Iterable[tuple[str, NameValueMatch]]) -> tuple[ValueMatch, ...]:
    """Only the first entry for a name counts."""
    first: dict[str, ValueMatch] = {}
    for name, each in matches:
        is_regex = each.type == "RegularExpression"
        value = checked_regex(each.value) if is_regex else each.value
        first.setdefault(name, ValueMatch(name=name, value=value, is_regex=is_regex))
    return tuple(first.values())
