"""Finds the rule for a request, and the certificate or backends for a TLS connection.

The host name selects a listener and then its virtual hosts, the most specific first. The first rule
that matches wins. For most requests, that is all.

The rest of this module keeps requests from slipping past a rule that is protected or closed (see
`core.routes`). A path with escapes or dot segments is routed in each way that a backend might read
it (see `paths`). And a host with protected Ingresses has `locations`: its paths as ingress-nginx
would match them, which are checked first.

For example, `/public` is open and `/admin` needs a password. A request for `/public/../admin` gets
the rule of `/admin`, and is forwarded as `/admin`.

The entry point is `Router.route`.
"""

import re
from collections.abc import Iterator
from functools import cached_property
from typing import Final
from urllib.parse import parse_qsl, quote, unquote, unquote_to_bytes
from weakref import WeakValueDictionary

from pybernetes.formats import regexps
from pybernetes.formats.http1 import HttpError

from . import paths
from .hosts import HostTable, parse_authority
from .messages import Request, value_of
from .model import Certificate, Listener, Match, Port, Rule, Target, ValueMatch, VirtualHost

_ABSOLUTE_FORM: Final = re.compile(rb"https?://([^/?#]+)/?(.*)", re.IGNORECASE | re.DOTALL)
_IPV4: Final = re.compile(r"[0-9.]+")
_NOT_IN_TARGET: Final = re.compile(rb"[\x00-\x20\x7f#]")


class _LazyRegex:
    """A regular expression that is anchored at the start, and compiled on first use."""

    def __init__(self, pattern: str) -> None:
        self._pattern = pattern

    @cached_property
    def compiled(self) -> regexps.Regexp:
        return regexps.compile(f"^(?:{self._pattern})")


_REGEX_CACHE: Final = WeakValueDictionary[str, _LazyRegex]()
"""The cache of regexes in use; routers keep theirs alive, so none is evicted or recompiled."""


def _shared_regex(pattern: str) -> _LazyRegex:
    return _REGEX_CACHE.get(pattern) or _REGEX_CACHE.setdefault(pattern, _LazyRegex(pattern))


def _value_regex(condition: ValueMatch) -> _LazyRegex:
    return _shared_regex(f"(?:{condition.value})$")


def _regexes_of(match: Match) -> Iterator[_LazyRegex]:
    if match.path_type == "regex":
        yield _shared_regex(match.path)
    yield from (
        _value_regex(condition)
        for condition in (*match.headers, *match.query)
        if condition.is_regex
    )


class _IndexedListener:
    """A listener, indexed by host name."""

    def __init__(self, listener: Listener) -> None:
        self.hosts = HostTable(
            (virtual_host.hostname, virtual_host) for virtual_host in listener.hosts
        )
        self.passthrough = HostTable(listener.passthrough)
        self.certificates = HostTable(listener.certificates)
        self.first_certificate = next(
            (certificate for _, certificate in listener.certificates), None
        )
        matches = (
            rule.match
            for virtual_host in listener.hosts
            for rule in virtual_host.rules + virtual_host.locations
        )
        # `_REGEX_CACHE` holds its regexes weakly, so this list keeps ours in it.
        self._kept_regexes = [regex for match in matches for regex in _regexes_of(match)]

    def rule_for(self, host: str, path: str, query: str, request: Request) -> Rule | None:
        """Return the rule for one reading of a path, or None if no rule matches."""
        for virtual_host in self.hosts.matches(host):
            # In an Ingress, `*.a.com` matches `x.a.com` but not `x.y.a.com`, so the numbers of dots
            # must agree. A virtual host's name without dots has no such wildcard.
            if virtual_host.is_one_label:
                dots = virtual_host.hostname.count(".")
                if dots and dots != host.count("."):
                    continue
            if virtual_host.locations:
                location = _protected_location(virtual_host, path, query, request)
                if location:
                    return location
            for rule in virtual_host.rules:
                match = rule.match
                if not _matches_path(match, path):
                    # Escaping a character must not get a request past a closed or protected rule.
                    is_restricted = rule.status or rule.is_protected
                    if not (is_restricted and _matches_decoded_path(match, path)):
                        continue
                has_conditions = match.method or match.headers or match.query
                if not has_conditions or _matches_conditions(match, query, request):
                    return rule
            if virtual_host.locations:
                break  # a protected host passes no request on to a less specific one
        return None

    def rule_for_any_spelling(
        self, host: str, sent_path: str, query: str, request: Request
    ) -> tuple[Rule | None, str]:
        """Return the rule for a path that backends read differently, and the path to forward.

        The path is forwarded as the client spelled it only if no backend could take that spelling
        for a path of another rule.
        """
        normal_path = paths.normalize(sent_path)
        paths.check_length(normal_path)
        lenient_path = paths.lenient_reading(normal_path)
        normal_rule = self.rule_for(host, normal_path, query, request)

        # nginx decodes "%2F" before it resolves dot segments, and may end up at another rule.
        if "%2f" in sent_path.lower() and paths.has_dot_segment(sent_path):
            nginx_rule = self.rule_for(host, sent_path, query, request)
            if nginx_rule is not None and nginx_rule is not normal_rule and nginx_rule.is_protected:
                raise HttpError(400, "ambiguous dot segment in the path")

        # If the lenient reading has a closed or protected rule, that rule gets the request.
        lenient_rule = None
        if lenient_path != normal_path:
            lenient_rule = self.rule_for(host, lenient_path, query, request)
        if lenient_rule is not None and (lenient_rule.status or lenient_rule.is_protected):
            reaches_backend = not (lenient_rule.status or lenient_rule.redirect)
            # If the two readings are protected differently, passing the check of one rule could
            # give access to the path of the other.
            if (
                reaches_backend
                and normal_rule
                and normal_rule.is_protected
                and _access_settings(normal_rule) != _access_settings(lenient_rule)
            ):
                raise HttpError(400, "the path could belong to two protected routes")
            if lenient_rule is not normal_rule or _lacks_rewrite_groups(lenient_rule, normal_path):
                return lenient_rule, lenient_path

        keeps_spelling = normal_rule is not None and self._may_forward_as_sent(
            normal_rule, host, sent_path, normal_path, query, request
        )
        return normal_rule, sent_path if keeps_spelling else normal_path

    def _may_forward_as_sent(
        self, rule: Rule, host: str, sent_path: str, normal_path: str, query: str, request: Request
    ) -> bool:
        """Whether the backend gets the client's own spelling in place of the normal path."""
        if sent_path == normal_path or paths.has_dot_segment(sent_path):
            return False
        if rule.rewrite_path or (rule.redirect and rule.redirect.path):
            return False
        readings = [sent_path]
        if sent_path.startswith("//"):  # a URL parser takes the first segment for a host
            after_host = "/" + sent_path.lstrip("/").partition("/")[2]
            readings += (after_host, paths.lenient_reading(after_host))
        return all(self.rule_for(host, reading, query, request) is rule for reading in readings)


class Router:
    """The listeners of one port."""

    def __init__(self, port: Port) -> None:
        self.port = port
        self._listeners = HostTable(
            (listener.hostname, _IndexedListener(listener)) for listener in port.listeners
        )

    def for_handshake(
        self, server_name: str
    ) -> tuple[Certificate | None, tuple[Target, ...] | None]:
        """Return the certificate to terminate TLS with, and the backends of a TLSRoute.

        With neither, the connection is refused.
        """
        listener = self._listeners.best(server_name)
        if listener is None:
            return None, None
        certificate = listener.certificates.best(server_name) or listener.first_certificate
        return certificate, listener.passthrough.best(server_name)

    def route(self, request: Request, server_name: str | None) -> tuple[Rule, str, str]:
        """Return the rule, the path to forward, and the query with its `?`. Raises HttpError.

        `server_name` is the name from the TLS handshake (SNI), or None if there is none to check. A
        target such as `http://host/path` overwrites `request.authority` with its host.
        """
        target = request.target
        if not target.startswith(b"/"):
            request.authority, target = _split_absolute(request)
        path, mark, query = target.decode("latin-1").partition("?")
        paths.check_length(path)
        is_plain = paths.is_plain(path)
        if query or not is_plain:
            _check_characters(target)
        host, _ = parse_authority(request.authority)
        listener = self._listeners.best(host)
        if listener is None:
            raise HttpError(404, "no route matches the request")
        if server_name is not None and listener is not self._listeners.best(server_name):
            raise HttpError(421, "the TLS connection was made for another host")
        if is_plain:
            rule = listener.rule_for(host, path, query, request)
        else:
            rule, path = listener.rule_for_any_spelling(host, path, query, request)
        if rule is None:
            raise HttpError(404, "no route matches the request")
        return rule, path, mark + query

    def route_auth(self, request: Request, is_own_host: bool) -> tuple[Rule, str, str]:
        """Like `route`, for the subrequest to an Ingress's `auth-url`.

        Only a rule that was written for that host may answer it: a 200 from a default backend would
        grant access. `is_own_host` says that the host is that of the protected request, which may
        be a wildcard.
        """
        rule, path, query = self.route(request, server_name=None)
        host, _ = parse_authority(request.authority)
        listener = self._listeners.best(host)
        expected_name = "" if _IPV4.fullmatch(host) else host  # only the default host serves an IP
        if listener is not None and not rule.is_default:
            for virtual_host in listener.hosts.matches(host):
                if is_own_host:
                    # The protected request's virtual host has `locations`, whatever its name is.
                    is_intended = bool(virtual_host.locations)
                else:
                    is_intended = virtual_host.hostname == expected_name
                host_rules = virtual_host.rules + virtual_host.locations
                if is_intended and any(host_rule is rule for host_rule in host_rules):
                    return rule, path, query
        raise HttpError(404, f"no Ingress has a rule for {host}{path}")


def _protected_location(
    virtual_host: VirtualHost, path: str, query: str, request: Request
) -> Rule | None:
    """Return the location that ingress-nginx would choose, if that is protected; else None."""
    decoded = paths.nginx_reading(path)
    for rule in virtual_host.locations:
        match = rule.match
        if matches_location(match, decoded) and _matches_conditions(match, query, request):
            return rule if rule.is_protected else None
    return None


def matches_location(match: Match, decoded: str) -> bool:
    """Return whether a path from `paths.nginx_reading` matches one of `VirtualHost.locations`."""
    if match.path_type == "regex":
        return path_groups(match, decoded) is not None
    if match.path_type == "exact":
        return decoded == match.path
    return (decoded + "/").startswith(match.path.rstrip("/") + "/")


def _access_settings(rule: Rule) -> object:
    """Return a value that is equal for two rules that restrict access in the same way."""
    return rule.status, rule.policy and rule.policy.access


def _lacks_rewrite_groups(rule: Rule, path: str) -> bool:
    """Return whether a rule's rewrite needs regex groups that this spelling does not provide.

    That happens if the regex matches only the decoded path.
    """
    is_template = rule.rewrite_path is not None and rule.rewrite_path.kind == "template"
    return is_template and not _matches_path(rule.match, path)


def _check_characters(target: bytes) -> None:
    if _NOT_IN_TARGET.search(target):
        raise HttpError(400, "malformed request target")


def _split_absolute(request: Request) -> tuple[bytes, bytes]:
    """Split a target such as `http://host/path` into its authority and the rest."""
    if request.method == b"CONNECT":
        raise HttpError(405, "CONNECT is not supported")
    regex_match = _ABSOLUTE_FORM.fullmatch(request.target)
    if regex_match is None:
        raise HttpError(400, "malformed request target")
    authority, rest = regex_match.groups()
    return authority, b"/" + rest


def path_groups(match: Match, path: str) -> tuple[str | None, ...] | None:
    """Return the groups of a regex path, or None if it does not match."""
    regex_match = _shared_regex(match.path).compiled.search(path)
    return None if regex_match is None else tuple(regex_match.groups())


def _matches_path(match: Match, path: str) -> bool:
    """Return whether a path matches as it is spelled.

    The prefix `/a` matches `/a` and `/a/b`. With the type "string", it also matches `/ab`.
    """
    if match.path_type == "regex":
        return path_groups(match, path) is not None
    if match.path_type == "exact":
        return path == paths.rule_path(match.path)
    if match.path == "/":
        return True
    prefix = paths.rule_path(match.path).rstrip("/")
    if not path.startswith(prefix):
        return False
    is_at_segment_end = path[len(prefix) : len(prefix) + 1] in ("", "/")
    return is_at_segment_end or match.path_type == "string"


def _matches_decoded_path(match: Match, path: str) -> bool:
    """Return whether a path matches if `%3A` and `:` are the same, as for most backends."""
    if match.path_type == "regex":
        # A regex cannot be decoded. If it contains escapes, escape the path in the standard way
        # instead, and try again.
        escaped = quote(unquote_to_bytes(path)) if "%" in match.path else path
        return escaped != path and path_groups(match, escaped) is not None
    rule_path = unquote(paths.rule_path(match.path), "latin-1")
    path = unquote(path, "latin-1")
    if match.path_type == "exact":
        return path == rule_path
    if match.path_type == "string":
        return path.startswith(rule_path)
    return (path + "/").startswith(rule_path.rstrip("/") + "/")


def _matches_conditions(match: Match, query: str, request: Request) -> bool:
    """Return whether a request has the method, headers and query parameters of a match."""
    if match.method and match.method.encode() != request.method:
        return False
    for condition in match.headers:
        name = condition.name.lower().encode()
        value = request.authority if name == b"host" else value_of(request.headers, name)
        if value is None:
            return False
        if not _matches_value(condition, value.decode(errors="replace"), too_long_status=431):
            return False
    if not match.query:
        return True
    first_values = dict(reversed(parse_qsl(query, keep_blank_values=True)))
    return all(
        condition.name in first_values
        and _matches_value(condition, first_values[condition.name], too_long_status=414)
        for condition in match.query
    )


def _matches_value(condition: ValueMatch, value: str, too_long_status: int) -> bool:
    if condition.is_regex:
        if len(value) > paths.PATH_BYTES_MAX:
            raise HttpError(too_long_status, "a header or query parameter is too long")
        return _value_regex(condition).compiled.search(value) is not None
    return value == condition.value
