"""Parses the ingress-nginx annotations that restrict access.

These are source ranges, basic auth from a Secret, and external auth, which asks the server in
auth-url about each request.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from ipaddress import IPv4Network, IPv6Network
from typing import Final

from pybernetes.contracts.ingress_annotations import source_ranges
from pybernetes.machinery import diagnosed_messages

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

_URL: Final = re.compile(
    r"([^:]+)://"  # scheme
    r"([\w.${}-]+?)"  # host
    r"(?::([0-9]{1,5}))?"  # port
    r"((?:[/?]|\$request_uri)[^#]*)?"  # path and query
)
"""Splits an auth-url, which may have nginx variables, into scheme, host, port and path."""
_SET_HEADER: Final = re.compile(
    r"\s*(?:#.*"  # a comment
    r"|proxy_set_header\s+([\w-]+)\s+"  # NAME
    r"""(?:"([^"\\]*)"|'([^'\\]*)'|([^\s;"'\\]+))"""  # "VALUE", 'VALUE' or VALUE
    r"\s*;)"
)
"""Matches a comment, or `proxy_set_header NAME VALUE;` with the value in any kind of quotes."""
_REQUEST_HEADERS: Final = {
    "x-original-url": "$scheme://$http_host$request_uri",
    "x-original-uri": "$request_uri",
    "x-original-method": "$request_method",
    "x-scheme": "$scheme",
    "x-sent-from": "nginx-ingress-controller",
}
"""The headers that every request to the auth server gets. The values have nginx variables."""


class Unread(Invalid):
    """A Secret has not been read yet. Its Ingress responds with 503, but no problem is reported."""


def unread(namespace: str, name: str) -> None:
    """Always raise Unread. This is the `Secrets` function for a caller that reads none."""
    raise Unread(f"Secret {namespace}/{name} has not been read")


def parse(
    read: Reader, namespace: str, destinations: Destinations, secrets: Secrets
) -> Access | None:
    """Return the restrictions of an Ingress, if it has any. Raises Invalid."""
    allowed = read("allowlist-source-range", source_ranges, None)
    allowed = allowed or read("whitelist-source-range", source_ranges, None) or ()
    denied = read("denylist-source-range", _optional_source_ranges, None) or ()
    satisfies_any = read("satisfy", str, "all") == "any"
    external = _parse_external_auth(read, destinations)
    basic = _parse_basic_auth(read, namespace, secrets)
    if not (allowed or denied or basic or external):
        return None
    return Access(allowed, denied, basic, external, satisfies_any)


def _optional_source_ranges(text: str) -> tuple[IPv4Network | IPv6Network, ...]:
    return source_ranges(text) if text else ()


def _parse_basic_auth(read: Reader, namespace: str, secrets: Secrets) -> BasicAuth | None:
    """Return the realm and users of basic auth; None if the Ingress does not ask for it."""
    auth_type = read("auth-type", str, "")
    secret_ref = read("auth-secret", str, None)
    if not auth_type and secret_ref is None:
        return None
    if not auth_type or not secret_ref:
        raise values.invalid("auth-secret" if auth_type else "auth-type", "basic auth needs it")
    name = secret_ref.removeprefix(f"{namespace}/")
    if not re.fullmatch(r"[a-z0-9.-]{1,253}", name):
        raise values.invalid("auth-secret", f"{secret_ref!r} must name a Secret in this namespace")
    realm = read("auth-realm", str, "")
    secret_type = read("auth-secret-type", str, "auth-file")
    data = secrets(namespace, name)
    subject = diagnosed_messages.secret_subject(namespace, name)
    if data is None:
        raise Invalid(f"{subject} of auth-secret not found", "InvalidSecret")
    return BasicAuth(realm, _parse_users(data, secret_type, subject))


def _parse_users(data: Mapping[str, bytes], secret_type: str, subject: str) -> dict[bytes, bytes]:
    """Return the password hashes in a Secret, by user. `subject` names the Secret in errors.

    An `auth-map` has a key for each user. An `auth-file` has an htpasswd file in the key `auth`.
    """
    if secret_type == "auth-map":
        lines = [b"%b:%b" % (user.encode(), hashed) for user, hashed in data.items()]
    else:
        lines = data.get("auth", b"").splitlines()
    users: dict[bytes, bytes] = {}
    for line_number, line in enumerate(lines, 1):
        if line.strip() and not line.startswith(b"#"):
            user, _, rest = line.strip().partition(b":")
            hashed, _, _comment = rest.partition(b":")
            # The error quotes nothing from the Secret: it becomes an Event, whose readers may not
            # be allowed to read the Secret.
            if not passwords.is_supported(hashed):
                cause = f"entry {line_number} must have a user and a hash: {passwords.FORMATS}"
                raise Invalid(f"{subject} of auth-secret: {cause}", "InvalidSecret")
            users.setdefault(user, hashed)
    if not users:
        where = ' in the key "auth"' if secret_type == "auth-file" else ""
        raise Invalid(f"{subject} of auth-secret has no users{where}", "InvalidSecret")
    return users


def _parse_external_auth(read: Reader, destinations: Destinations) -> ExternalAuth | None:
    """Return the settings of external auth; None if the Ingress has no auth-url."""
    auth = read("auth-url", lambda text: _parse_auth_url(text, destinations), None)
    if auth is None:
        if read("auth-signin", str, ""):
            raise values.invalid("auth-signin", "it needs auth-url")
        return None
    return_parameter = read("auth-signin-redirect-param", str, "rd")
    signin = read("auth-signin", values.template, "")
    # The sign-in page needs the URL to return to. Add it, unless the user has.
    if signin and not re.search(rf"[?&]{re.escape(return_parameter)}=[^&]", signin):
        separator = "&" if "?" in signin else "?"
        signin += f"{separator}{return_parameter}=$scheme://$http_host$escaped_request_uri"
    redirect = read("auth-request-redirect", values.template, "$request_uri")
    headers = _REQUEST_HEADERS | {"x-auth-request-redirect": redirect}
    method = read("auth-method", str, "GET")
    headers |= read("auth-snippet", _parse_snippet, dict[str, str]())
    return replace(
        auth,
        method=method,
        signin=signin,
        request_headers=tuple(headers.items()),
        response_headers=read("auth-response-headers", _parse_header_names, ()),
        always_sets_cookie=read("auth-always-set-cookie", values.boolean, default=False),
    )


def _parse_auth_url(text: str, destinations: Destinations) -> ExternalAuth:
    """Parse auth-url. With `$host` or a `.localhost` name, the gateway itself is the server."""
    if (match := _URL.fullmatch(values.template(text))) is None:
        raise Invalid(f"{text!r} must have a host name or IPv4 address, and no user or fragment")
    scheme, host, port, path = match.groups("")
    target: Target | None = None  # None makes the gateway route the request by its own rules
    if "$" in host:
        if port or host.strip("${}") not in variables.HOSTS:
            raise Invalid(f"the host of {text!r} must be fixed, or $host without a port")
    elif not host.lower().endswith(".localhost"):
        if "$" in scheme:
            raise Invalid(f"the scheme of {text!r} must be http or https")
        default_port = 443 if scheme == "https" else 80
        target = destinations.of_host(host, int(port or default_port))
        target = replace(target, protocol="https" if scheme == "https" else "http")
    return ExternalAuth(
        target=target,
        authority=f"{host}:{port}" if port else host,
        path=path if path.startswith(("/", "$")) else f"/{path}",
    )


def _parse_header_names(text: str) -> tuple[str, ...]:
    return tuple(map(_checked_settable_header, values.items(text)))


def _checked_settable_header(text: str) -> str:
    name = checked_header_name(text)
    if name.encode() in (*HOP_BY_HOP, b"host", b"content-type"):
        raise Invalid(f"the header {text} cannot be set")
    return name


def _parse_snippet(text: str) -> dict[str, str]:
    """Return the headers that an auth-snippet sets."""
    headers = {}
    position = 0
    while position < len(text):
        if (match := _SET_HEADER.match(text, position)) is None:
            raise Invalid("only the directive proxy_set_header is supported")
        name, *value_alternatives = match.groups("")
        if name:  # otherwise it is a comment
            # At most one of the three quoting alternatives is not empty.
            headers[_checked_settable_header(name)] = values.template("".join(value_alternatives))
        position = match.end()
    return headers
