"""Finds the rule for a request, and the certificate or backends for a TLS connection."""

import re
from collections.abc import Iterator
from typing import Final
from urllib.parse import parse_qsl, quote, unquote, unquote_to_bytes
from weakref import WeakValueDictionary

from pybernetes.formats import regexps
from pybernetes.formats.http1 import HttpError
from pybernetes.primitives.cached import cached_property

from . import paths
from .hosts import HostTable, parse_authority
from .messages import Request, value_of
from .model import Certificate, Listener, Match, Port, Rule, Target, ValueMatch, VirtualHost

_ABSOLUTE_FORM: Final = re.compile(rb"https?://([^/?#]+)/?(.*)", re.IGNORECASE | re.DOTALL)
_IPV4: Final = re.compile(r"[0-9.]+")
_NOT_IN_TARGET: Final = re.compile(rb"[\x00-\x20\x7f#]")


class _Regex:
    """A regular expression that is anchored at the start, and compiled on first use."""

    def __init__(self, pattern: str) -> None:
        self._pattern = pattern

    @cached_property
    def compiled(self) -> regexps.Regexp:
        return regexps.compile(f"^(?:{self._pattern})")


_IN_USE: Final = WeakValueDictionary[str, _Regex]()
"""The cache of regexes in use; routers keep theirs alive, so none is evicted or recompiled."""


def _regex(pattern: str) -> _Regex:
    return _IN_USE.get(pattern) or _IN_USE.setdefault(pattern, _Regex(pattern))


def _value_regex(condition: ValueMatch) -> _Regex:
    return _regex(f"(?:{condition.value})$")


def _regexes(match: Match) -> Iterator[_Regex]:
    if match.path_type == "regex":
        yield _regex(match.path)
    yield from (_value_regex(each) for each in (*match.headers, *match.query) if each.is_regex)


class _Listener:
    """A listener, indexed by host name."""

    def __init__(self, listener: Listener) -> None:
        self.hosts = HostTable((host.hostname, host) for host in listener.hosts)
        self.passthrough = HostTable(listener.passthrough)
        self.certificates = HostTable(listener.certificates)
        self.first_certificate = listener.certificates[0][1] if listener.certificates else None
        matches = (rule.match for host in listener.hosts for rule in host.rules + host.locations)
        self._regexes = [each for match in matches for each in _regexes(match)]

    def rule_for(self, host: str, path: str, query: str, request: Request) -> Rule | None:
        for virtual in self.hosts.matches(host):
            if virtual.is_one_label and virtual.hostname.count(".") not in (0, host.count(".")):
                continue
            if virtual.locations and (location := _protected(virtual, path, query, request)):
                return location
            for rule in virtual.rules:
                match = rule.match
                if (
                    _matches_path(match, path)
                    or ((rule.status or rule.is_protected) and _matches_decoded_path(match, path))
                ) and (
                    not (match.method or match.headers or match.query)
                    or _matches_conditions(match, query, request)
                ):
                    return rule
            if virtual.locations:
                break
        return None

    def rule_for_any_spelling(
        self, host: str, sent: str, query: str, request: Request
    ) -> tuple[Rule | None, str]:
        """Return the rule for a path that backends read differently, and the path to forward.

        That is the client's spelling only if it cannot be taken for a path of another rule.
        """
        path = paths.normalize(sent)
        paths.check_length(path)
        lenient = paths.lenient_reading(path)
        rule = self.rule_for(host, path, query, request)
        if "%2f" in sent.lower() and paths.has_dot_segment(sent):  # nginx decodes, then resolves
            other = self.rule_for(host, sent, query, request)
            if other is not None and other is not rule and other.is_protected:
                raise HttpError(400, "ambiguous dot segment in the path")
        other = self.rule_for(host, lenient, query, request) if lenient != path else None
        if other is not None and (other.status or other.is_protected):
            is_served = not (other.status or other.redirect)
            if is_served and rule and rule.is_protected and _access(rule) != _access(other):
                raise HttpError(400, "the path could belong to two protected routes")
            if other is not rule or _lacks_groups(other, path):
                return other, lenient
        if rule is None or sent == path or paths.has_dot_segment(sent):
            return rule, path
        if rule.rewrite_path or (rule.redirect and rule.redirect.path):
            return rule, path
        readings = [sent]
        if sent.startswith("//"):  # a URL parser takes the first segment for a host
            after_host = "/" + sent.lstrip("/").partition("/")[2]
            readings += (after_host, paths.lenient_reading(after_host))
        is_clear = all(self.rule_for(host, each, query, request) is rule for each in readings)
        return rule, sent if is_clear else path


class Router:
    """The listeners of one port."""

    def __init__(self, port: Port) -> None:
        self.port = port
        self._listeners = HostTable((each.hostname, _Listener(each)) for each in port.listeners)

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

        A target in absolute form replaces the request's authority.
        """
        target = request.target
        if not target.startswith(b"/"):
            request.authority, target = _split_absolute(request)
        path, mark, query = target.decode("latin-1").partition("?")
        paths.check_length(path)
        is_plain = paths.is_plain(path)
        if query or not is_plain:
            _check_characters(target)
        host = parse_authority(request.authority)[0]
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
        """Like `route`, for a request to an auth-url, which no fallback may answer.

        `is_own_host` says that its host is that of the protected request, which may be a wildcard.
        """
        found = self.route(request, None)
        host = parse_authority(request.authority)[0]
        listener = self._listeners.best(host)
        name = "" if _IPV4.fullmatch(host) else host
        for virtual in listener.hosts.matches(host) if listener else ():
            is_intended = bool(virtual.locations) if is_own_host else virtual.hostname == name
            rules = virtual.rules + virtual.locations if is_intended else ()
            if not found[0].is_default and any(each is found[0] for each in rules):
                return found
        raise HttpError(404, f"no Ingress has a rule for {host}{found[1]}")


def _protected(virtual: VirtualHost, path: str, query: str, request: Request) -> Rule | None:
    decoded = paths.nginx_reading(path)
    for rule in virtual.locations:
        if matches_location(rule.match, decoded) and _matches_conditions(
            rule.match, query, request
        ):
            return rule if rule.is_protected else None
    return None


def matches_location(match: Match, decoded: str) -> bool:
    """Return whether a path from `paths.nginx_reading` matches one of `VirtualHost.locations`."""
    if match.path_type == "regex":
        return path_groups(match, decoded) is not None
    if match.path_type == "exact":
        return decoded == match.path
    return (decoded + "/").startswith(match.path.rstrip("/") + "/")


def _access(rule: Rule) -> object:
    return rule.status, rule.policy and rule.policy.access


def _lacks_groups(rule: Rule, path: str) -> bool:
    """Return whether a regex location matches only the decoded path, so cannot rewrite this one."""
    is_template = rule.rewrite_path is not None and rule.rewrite_path.kind == "template"
    return is_template and not _matches_path(rule.match, path)


def _check_characters(target: bytes) -> None:
    if _NOT_IN_TARGET.search(target):
        raise HttpError(400, "malformed request target")


def _split_absolute(request: Request) -> tuple[bytes, bytes]:
    if request.method == b"CONNECT":
        raise HttpError(405, "CONNECT is not supported")
    regex_match = _ABSOLUTE_FORM.fullmatch(request.target)
    if regex_match is None:
        raise HttpError(400, "malformed request target")
    return regex_match[1], b"/" + regex_match[2]


def path_groups(match: Match, path: str) -> tuple[str | None, ...] | None:
    """Return the groups of a regex path, or None if it does not match."""
    regex_match = _regex(match.path).compiled.search(path)
    return None if regex_match is None else tuple(regex_match.groups())


def _matches_path(match: Match, path: str) -> bool:
    if match.path_type == "regex":
        return path_groups(match, path) is not None
    if match.path_type == "exact":
        return path == paths.rule_path(match.path)
    if match.path == "/":
        return True
    prefix = paths.rule_path(match.path).rstrip("/")
    return path.startswith(prefix) and (
        path[len(prefix) : len(prefix) + 1] in ("", "/") or match.path_type == "string"
    )


def _matches_decoded_path(match: Match, path: str) -> bool:
    """Return whether a path matches if `%3A` and `:` are the same, as for most backends."""
    if match.path_type == "regex":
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
    if match.method and match.method.encode() != request.method:
        return False
    for condition in match.headers:
        name = condition.name.lower().encode()
        value = request.authority if name == b"host" else value_of(request.headers, name)
        if value is None or not _matches_value(condition, value.decode(errors="replace"), 431):
            return False
    if not match.query:
        return True
    first = dict(reversed(parse_qsl(query, keep_blank_values=True)))
    return all(
        each.name in first and _matches_value(each, first[each.name], 414) for each in match.query
    )


def _matches_value(condition: ValueMatch, value: str, too_long_status: int) -> bool:
    if condition.is_regex:
        if len(value) > paths.PATH_BYTES_MAX:
            raise HttpError(too_long_status, "a header or query parameter is too long")
        return _value_regex(condition).compiled.search(value) is not None
    return value == condition.value
