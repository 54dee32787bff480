"""Parses the ingress-nginx annotations that restrict access."""

import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Final

from pybernetes.contracts.ingress_annotations import source_ranges

from ..gateway import passwords, variables
from ..gateway.messages import HOP_BY_HOP
from ..gateway.model import Access, BasicAuth, ExternalAuth, Target
from . import values
from .destinations import Destinations
from .matches import checked_header_name
from .references import Invalid
from .values import Reader

Secrets = Callable[[str, str], Mapping[str, bytes] | None]
"""Returns the data of a Secret by namespace and name, or None if there is no such Secret.

Raises Unread.
"""

_URL: Final = re.compile(r"([^:]+)://([\w.${}-]+?)(?::([0-9]{1,5}))?((?:[/?]|\$request_uri)[^#]*)?")
_SET_HEADER: Final = re.compile(
    r"""\s*(?:#.*|proxy_set_header\s+([\w-]+)\s+(?:"([^"\\]*)"|'([^'\\]*)'|([^\s;"'\\]+))\s*;)"""
)
_REQUEST_HEADERS: Final = {
    "x-original-url": "$scheme://$http_host$request_uri",
    "x-original-uri": "$request_uri",
    "x-original-method": "$request_method",
    "x-scheme": "$scheme",
    "x-sent-from": "nginx-ingress-controller",
}


class Unread(Invalid):
    """A Secret has not been read yet. Its Ingress stays closed, but has no known problem."""


def unread(namespace: str, name: str) -> None:
    """The `Secrets` of a caller that reads none."""
    raise Unread(f"Secret {namespace}/{name} has not been read")


def parse(
    read: Reader, namespace: str, destinations: Destinations, secrets: Secrets
) -> Access | None:
    """Return the restrictions of an Ingress, if it has any. Raises Invalid."""
    allowed = read("allowlist-source-range", source_ranges, None)
    allowed = allowed or read("whitelist-source-range", source_ranges, None) or ()
    denied = read("denylist-source-range", lambda x: source_ranges(x) if x else None, None) or ()
    satisfies_any = read("satisfy", str, "all") == "any"
    external = _external(read, destinations)
    access = Access(allowed, denied, _basic(read, namespace, secrets), external, satisfies_any)
    return access if allowed or denied or access.basic or external else None


def _basic(read: Reader, namespace: str, secrets: Secrets) -> BasicAuth | None:
    kind = read("auth-type", str, "")
    reference = read("auth-secret", str, None)
    if not kind and reference is None:
        return None
    if not kind or not reference:
        raise values.invalid("auth-secret" if kind else "auth-type", "basic auth needs it")
    name = reference.removeprefix(f"{namespace}/")
    if not re.fullmatch(r"[a-z0-9.-]{1,253}", name):
        raise values.invalid("auth-secret", f"{reference!r} must name a Secret in this namespace")
    realm = read("auth-realm", str, "")
    layout = read("auth-secret-type", str, "auth-file")
    data = secrets(namespace, name)
    subject = f"Secret {namespace}/{name}"
    if data is None:
        raise Invalid(f"{subject} of auth-secret not found", "InvalidSecret")
    if layout == "auth-map":
        lines = [b"%b:%b" % (user.encode(), hashed) for user, hashed in data.items()]
    else:
        lines = data.get("auth", b"").splitlines()
    users: dict[bytes, bytes] = {}
    for number, line in enumerate(lines, 1):
        if line.strip() and not line.startswith(b"#"):
            user, hashed, *_ = *line.strip().split(b":"), b""
            # no content is quoted: readers of events may not read the Secret
            if not passwords.is_supported(hashed):
                cause = f"entry {number} must have a user and a hash: {passwords.FORMATS}"
                raise Invalid(f"{subject} of auth-secret: {cause}", "InvalidSecret")
            users.setdefault(user, hashed)
    if not users:
        where = ' in the key "auth"' if layout == "auth-file" else ""
        raise Invalid(f"{subject} of auth-secret has no users{where}", "InvalidSecret")
    return BasicAuth(realm, users)


def _external(read: Reader, destinations: Destinations) -> ExternalAuth | None:
    auth = read("auth-url", lambda text: _auth_url(text, destinations), None)
    if auth is None:
        if read("auth-signin", str, ""):
            raise values.invalid("auth-signin", "it needs auth-url")
        return None
    parameter = read("auth-signin-redirect-param", str, "rd")
    signin = read("auth-signin", values.template, "")
    if signin and not re.search(rf"[?&]{re.escape(parameter)}=[^&]", signin):
        separator = "&" if "?" in signin else "?"
        signin += f"{separator}{parameter}=$scheme://$http_host$escaped_request_uri"
    redirect = read("auth-request-redirect", values.template, "$request_uri")
    headers = _REQUEST_HEADERS | {"x-auth-request-redirect": redirect}
    return replace(
        auth,
        method=read("auth-method", str, "GET"),
        signin=signin,
        request_headers=tuple((headers | read("auth-snippet", _snippet, dict[str, str]())).items()),
        response_headers=read("auth-response-headers", _header_names, ()),
        always_sets_cookie=read("auth-always-set-cookie", values.boolean, False),
    )


def _auth_url(text: str, destinations: Destinations) -> ExternalAuth:
    if (match := _URL.fullmatch(values.template(text))) is None:
        raise Invalid(f"{text!r} must have a host name or IPv4 address, and no user or fragment")
    scheme, host, port, path = match.groups("")
    target: Target | None = None
    if "$" in host:
        if port or host.strip("${}") not in variables.HOSTS:
            raise Invalid(f"the host of {text!r} must be fixed, or $host without a port")
    elif not host.lower().endswith(".localhost"):
        if "$" in scheme:
            raise Invalid(f"the scheme of {text!r} must be http or https")
        target = destinations.of_host(host, int(port or (443 if scheme == "https" else 80)))
        target = replace(target, protocol="https" if scheme == "https" else "http")
    return ExternalAuth(
        target=target,
        authority=f"{host}:{port}" if port else host,
        path=path if path.startswith(("/", "$")) else f"/{path}",
    )


def _header_names(text: str) -> tuple[str, ...]:
    return tuple(map(_header_name, values.items(text)))


def _header_name(text: str) -> str:
    if (name := checked_header_name(text)).encode() in (*HOP_BY_HOP, b"host", b"content-type"):
        raise Invalid(f"the header {text} cannot be set")
    return name


def _snippet(text: str) -> dict[str, str]:
    headers = {}
    at = 0
    while at < len(text):
        if (match := _SET_HEADER.match(text, at)) is None:
            raise Invalid("only the directive proxy_set_header is supported")
        name, *quoted = match.groups("")
        if name:
            headers[_header_name(name)] = values.template("".join(quoted))
        at = match.end()
    return headers
