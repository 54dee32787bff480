"""Applies a routing rule to an HTTP request.

That covers the choice of a backend, redirects, rewrites and header changes.
"""

import random
import re
from collections.abc import Sequence
from typing import Final

from pybernetes.formats.http1 import Fields, HttpError
from pybernetes.primitives.memo import memoized

from . import paths, variables
from .hosts import parse_authority
from .messages import HOP_BY_HOP, Origin, Request, Response
from .model import HeaderChanges, Match, PathChange, Redirect, Rule, Target
from .routing import path_groups

_DEFAULT_PORTS: Final = {"http": 80, "https": 443}
_GROUP_REFERENCE: Final = re.compile(r"\$([1-9])")
_GROUPS_MAX: Final = 9
_HEADER_NAME: Final = re.compile(rb"[\w!#$%&'*+.^`|~-]+")
_HEADER_VALUE: Final = re.compile(rb"[\t\x20-\x7e\x80-\xff]*")


def pick_target(targets: Sequence[Target], rng: random.Random) -> Target | None:
    """Return a target, with a probability proportional to its weight; None if all are 0."""
    if len(targets) == 1:
        return targets[0] if targets[0].weight > 0 else None
    weights = [target.weight for target in targets]
    return rng.choices(targets, weights)[0] if any(weights) else None


def changed_target(change: PathChange | None, match: Match, path: str, query: str) -> str:
    """Return the request target after a rewrite; `query` includes its `?`. Raises HttpError.

    A change replaces the whole path, or the matched prefix, or is a template such as `/$2`, which
    is filled with the groups of a regex path.
    """
    if change is None:
        return path + query
    new_path = paths.escape(change.value)
    if change.kind == "prefix":
        matched = paths.rule_path(match.path).rstrip("/")
        new_path = new_path.rstrip("/") + path[len(matched) :]
    elif change.kind == "template":
        groups = path_groups(match, path) if match.path_type == "regex" else None
        padded = (*(groups or ()), *[None] * _GROUPS_MAX)  # a missing group is empty
        new_path = _GROUP_REFERENCE.sub(
            lambda reference: padded[int(reference[1]) - 1] or "", new_path
        )
        paths.check_length(new_path)
        # A group may begin or end within a segment, and so create a `..` segment, which this
        # rejects.
        paths.lenient_reading(new_path.partition("?")[0])
    if "?" in new_path and query:
        query = "&" + query[1:]
    return (new_path if new_path.startswith("/") else "/" + new_path) + query


def redirect_response(
    redirect: Redirect, request: Request, origin: Origin, port: int, path_and_query: str
) -> Response:
    """Return a redirect to a path; `port` is the listener's."""
    if redirect.location:  # a template for the whole URL, with variables taken from the request
        path, mark, query = path_and_query.partition("?")
        routed = variables.Routed(request, origin, path, mark + query)
        location = variables.expand_url(redirect.location, routed).decode()
    else:
        request_scheme = "http" if origin.server_name is None else "https"
        scheme = redirect.scheme or request_scheme
        port = redirect.port or _DEFAULT_PORTS.get(redirect.scheme, port)
        host = paths.escape(redirect.hostname)
        if not host:
            host, _ = parse_authority(request.authority)
        suffix = "" if port == _DEFAULT_PORTS.get(scheme) else f":{port}"
        location = f"{scheme}://{host}{suffix}{path_and_query}"
    return Response(redirect.status, [(b"Location", location.encode("latin-1"))], length=0)


def backend_request(
    request: Request, origin: Origin, port: int, rule: Rule, target: Target, path_and_query: str
) -> Request:
    """Build the request to forward to `target`. Raises HttpError."""
    authority = request.authority
    _, requested_port = parse_authority(authority)
    client_ip = origin.client_ip.encode()
    headers = [
        *request.headers,
        (b"X-Forwarded-For", client_ip),
        (b"X-Forwarded-Host", authority),
        (b"X-Forwarded-Port", requested_port or b"%d" % port),
        (b"X-Forwarded-Proto", b"http" if origin.server_name is None else b"https"),
        (b"X-Real-IP", client_ip),
    ]
    if rule.rewrite_host:
        authority = _encode_header_value(b"Host", rule.rewrite_host)
    for changes in (rule.request_headers, target.request_headers):
        if changes is not None:
            headers = changed_headers(headers, changes)
            _, _, new_host = _encode_changes(changes)
            authority = new_host or authority
    forwarded = Request(
        request.method, path_and_query.encode("latin-1"), authority, headers, request.length
    )
    forwarded.upgrade = request.upgrade
    forwarded.accepts_trailers = request.accepts_trailers
    return forwarded


def changed_headers(headers: Fields, changes: HeaderChanges) -> Fields:
    """Return the headers after a rule's changes. Raises HttpError.

    Hop-by-hop headers, such as Content-Length, are never added. Neither is Host, which
    `backend_request` sets separately.
    """
    removed, added, _ = _encode_changes(changes)
    return [field for field in headers if field[0].lower() not in removed] + added


@memoized
def _encode_changes(changes: HeaderChanges) -> tuple[frozenset[bytes], Fields, bytes]:
    """Return the names to remove, the headers to append, and the new Host if there is one."""
    names = (*changes.remove, *(name for name, _ in changes.set))
    added = []
    host = b""
    for text, value in (*changes.set, *changes.add):
        name = text.encode()
        if name.lower() == b"host":
            host = _encode_header_value(name, value)
        elif name.lower() not in HOP_BY_HOP:
            added.append((name, _encode_header_value(name, value)))
    return frozenset(name.lower().encode() for name in names), added, host


def _encode_header_value(name: bytes, text: str) -> bytes:
    value = text.encode()
    if not _HEADER_NAME.fullmatch(name) or not _HEADER_VALUE.fullmatch(value):
        raise HttpError(500, "the route sets an invalid header")
    return value
