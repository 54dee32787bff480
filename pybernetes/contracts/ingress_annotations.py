"""Which Ingress annotations the built-in controller supports, and the forms of their values.

Ingresses are often written for ingress-nginx or another controller. Each annotation of such a
controller falls into one of four groups:

- Supported: it is in SUPPORTED, and `checked` verifies its value.
- Already satisfied: its value asks for what the built-in controller does anyway.
- Unsupported but harmless: it is ignored, with a warning.
- Unsupported, and it may restrict access. To ignore it could expose a backend, so all requests to
  the Ingress get 403.

Examples of the four, in that order, are ingress-nginx's `rewrite-target: /`,
`proxy-http-version: "1.1"`, `load-balance: ewma` and `enable-modsecurity: "true"`.

The API server gives the warnings on write, and the proxy in Events. Below, a *key* is a whole
annotation key, and a *name* is the part after its slash.
"""

import re
from collections.abc import Iterator, Mapping
from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import Final

CLASS: Final = "pybernetes"
"""The name of the built-in IngressClass and GatewayClass."""
CONTROLLER: Final = "pybernetes.io/ingress"
NGINX_CLASS: Final = "nginx"
"""The IngressClass whose Ingresses get the default limits of ingress-nginx."""
NGINX: Final = "nginx.ingress.kubernetes.io/"
SUPPORTED: Final = frozenset(
    NGINX + name
    for name in (
        "rewrite-target",
        "use-regex",
        "app-root",
        "ssl-redirect",
        "force-ssl-redirect",
        "permanent-redirect",
        "permanent-redirect-code",
        "temporal-redirect",
        "temporal-redirect-code",
        "proxy-connect-timeout",
        "proxy-read-timeout",
        "proxy-send-timeout",
        "proxy-body-size",
        "backend-protocol",
        "upstream-vhost",
        "x-forwarded-prefix",
        "from-to-www-redirect",
        "ssl-passthrough",
        "allowlist-source-range",
        "whitelist-source-range",
        "denylist-source-range",
        "satisfy",
        "auth-type",
        "auth-secret",
        "auth-secret-type",
        "auth-realm",
        "auth-url",
        "auth-method",
        "auth-signin",
        "auth-signin-redirect-param",
        "auth-snippet",
        "auth-response-headers",
        "auth-request-redirect",
        "auth-always-set-cookie",
        "enable-cors",
        "cors-allow-origin",
        "cors-allow-methods",
        "cors-allow-headers",
        "cors-expose-headers",
        "cors-allow-credentials",
        "cors-max-age",
        "canary",
        "canary-weight",
        "canary-weight-total",
        "canary-by-cookie",
        "canary-by-header",
        "canary-by-header-value",
        "canary-by-header-pattern",
        "affinity",
        "session-cookie-name",
        "session-cookie-path",
        "session-cookie-domain",
        "session-cookie-samesite",
        "session-cookie-secure",
        "session-cookie-max-age",
        "session-cookie-expires",
    )
)
ALLOW_HTTP: Final = "kubernetes.io/ingress.allow-http"

_URL: Final = r"(https?|\$\{?(pass_access_)?scheme\}?)://(?![/?#])[!-~]+"
"""Matches a URL with a host. Its scheme may be nginx's $scheme or $pass_access_scheme."""

_BOOLEAN_NAME: Final = (
    r"use-regex|(force-)?ssl-redirect|from-to-www-redirect|ssl-passthrough|ingress\.allow-http"
    r"|enable-cors|cors-allow-credentials|canary|session-cookie-secure|auth-always-set-cookie"
)

_VISIBLE_EXCEPT_DOLLAR: Final = r"[!-#%-~]"
_VISIBLE_EXCEPT_DOLLAR_AND_HASH: Final = r'[!"%-~]'
_VISIBLE_EXCEPT_HASH_AND_QUESTION_MARK: Final = r'[!"$->@-~]'
_VISIBLE_EXCEPT_SEMICOLON: Final = r"[!-:<-~]"
_COOKIE_CHARACTER: Final = r"[\w.!#%&*+^|~-]"

_VALUE_FORMS: Final = {
    _BOOLEAN_NAME: (r"(?i)true|t|1|false|f|0", "true or false"),
    r".*-(timeout|max-age|expires)": (r"[0-9]{1,9}s?", "a number of seconds"),
    r"canary-weight(-total)?": (r"[0-9]{1,9}", "a number"),
    r"proxy-body-size": (r"(?i)[0-9]{1,15}[kmg]?", "a size such as 512k or 8m, or 0 for no limit"),
    r"backend-protocol": (r"(?i)https?|grpcs?", "one of HTTP, HTTPS, GRPC, GRPCS"),
    r".*-redirect-code": (r"30[12378]", "one of 301, 302, 303, 307, 308"),
    r"(permanent|temporal)-redirect|auth-url": (_URL, "an http or https URL in visible ASCII"),
    r"auth-signin": (rf"/.*|{_URL}|", "a path, or an http or https URL in visible ASCII"),
    r"rewrite-target": (
        rf"(?=[/$])({_VISIBLE_EXCEPT_DOLLAR_AND_HASH}|\$[1-9])+",
        "a path in visible ASCII that starts with '/'; it may use $1 to $9, but no nginx variables",
    ),
    r"app-root": (
        rf"/(?!/){_VISIBLE_EXCEPT_HASH_AND_QUESTION_MARK}+",
        "a path below '/' in visible ASCII, without '?' or '#'",
    ),
    r"x-forwarded-prefix": (rf"{_VISIBLE_EXCEPT_DOLLAR}*", "a path without '$'"),
    r"satisfy": (r"all|any", "all or any"),
    r"auth-type": (r"basic", "basic"),
    r"auth-secret-type": (r"auth-file|auth-map", "auth-file or auth-map"),
    r"auth-realm": (r'[^"\\\x00-\x1f\x7f]*', "plain text"),
    r"auth-method": (r"[A-Z]+", "an HTTP method"),
    r"auth-signin-redirect-param": (r"[\w.-]+", "a name"),
    r"affinity": (r"cookie", "cookie"),
    r"session-cookie-name": (rf"{_COOKIE_CHARACTER}+", "a cookie name"),
    r"canary-by-cookie": (rf"{_COOKIE_CHARACTER}*", "a cookie name"),
    r"session-cookie-(path|domain)": (
        rf"{_VISIBLE_EXCEPT_SEMICOLON}+",
        "visible ASCII without ';'",
    ),
    r"session-cookie-samesite": (r"(?i)none|lax|strict", "None, Lax or Strict"),
}
"""Maps a pattern of names to the pattern of their valid values, and its description."""
_CONTROLLER_PREFIX: Final = (
    r"([^/]+\.)?(ingress\.kubernetes\.io|nginx\.org|nginx\.com|haproxy\.org|konghq\.com"
    r"|haproxy-ingress\.github\.io|projectcontour\.io)/"
)
"""Matches the start of every key that belongs to a well-known Ingress controller."""

_RESTRICTING_NAME: Final = (
    r"auth(?!-cache|-keepalive)"  # authentication, but not its tuning
    r"|(allow|white|deny|black)-?list|source-range|inbound-cidrs"  # the client's address
    r"|snippet|satisfy"  # raw configuration, and how checks combine
    r"|modsecurity|owasp|jwt|middlewares|plugins"  # filters for requests
    r"|tls\.options|ssl-passthrough|proxy-ssl-(secret|verify)|client-ca"  # certificates
    r"|^config-|^waf|^methods$|^headers\.|router\.entrypoints"  # other controllers' rules
)
"""Occurs in the names of annotations that may restrict access."""

_HOST_WIDE_NAME: Final = r"auth-tls-|server-snippet|client-ca|tls\.options"
"""Occurs in the names of restrictions that apply to a whole host."""

_HOST_NAME: Final = r"[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?"
_OFF: Final = r"false|off|0"
_SATISFIED_VALUES: Final = {
    # An allowlist that includes 0.0.0.0/0 admits everyone.
    r"(allow|white)-?list(-source-range)?|inbound-cidrs": r"(.*[\s,])?0\.0\.0\.0/0([\s,].*)?",
    # These ask for nothing if they are empty.
    r"(deny|black)-?list(-source-range)?|.*snippets?|plugins|router\.middlewares": r"",
    r"enable-(global-auth|modsecurity|owasp-core-rules)|ssl-passthrough|proxy-ssl-verify": _OFF,
    r"auth-tls-(verify-client|pass-certificate-to-upstream)": _OFF,
    r"router\.tls|proxy-(request-)?buffering": r"true|false|on|off",
    r"router\.entrypoints": r"(web|websecure|https?)(\s*,\s*(web|websecure|https?))*",
    r"(proxy|client-body)-buffer-size|proxy-(buffers-number|busy-buffers-size)": r"[0-9]+[km]?",
    r"proxy-max-temp-file-size": r"[0-9]+[kmg]?",
    r"proxy-body-size|service-upstream": _OFF,
    r"affinity-mode": r"persistent",
    r"affinity-canary-behavior": r"sticky",
    r"session-cookie-change-on-failure|ssl-redirect|enable-underscores-in-headers": r"true",
    r"proxy-http-version": r"1\.1",
}
"""Maps a pattern of names to the pattern of values that ask for what the controller does anyway."""

_HARMLESS_DIRECTIVE: Final = (
    r"(add_header|more_(set|clear)_headers|proxy_(hide|pass)_header"  # response headers
    r"|expires|charset|server_tokens"
    r"|gzip\w*|\w{1,20}_timeout|\w{1,20}_buffer\w{0,9}|client_max_body_size"  # tuning
    r"|proxy_http_version|access_log|proxy_cache_bypass"
    r"|proxy_set_header\s+(upgrade|connection|host|x-real-ip|x-forwarded-(for|host|port|proto)))"
    r"\s[^{}]*"  # the directive's arguments, but no block
    r"|"  # or nothing
)
"""Matches an nginx directive that cannot restrict access, or the empty text after the last one."""

_QUOTED_OR_COMMENT: Final = r"""(?<!\S)(?:"[^"\\]*"|'[^'\\]*'|#.*)"""
"""Matches a comment in nginx configuration, or a quoted argument without escapes."""


def unsupported(annotations: Mapping[str, str]) -> list[str]:
    """Return the annotations that ask for something that only another Ingress controller does."""
    return sorted(key for key in annotations if _is_unsupported(key, annotations))


def _name_of(key: str) -> str:
    _, _, name = key.partition("/")
    return name


def _is_unsupported(key: str, annotations: Mapping[str, str]) -> bool:
    if key in SUPPORTED or not re.match(_CONTROLLER_PREFIX, key):
        return False
    value = annotations[key]
    if _is_satisfied(_name_of(key), value.strip()):
        return False
    if key == NGINX + "server-alias":  # plain host names work, wildcards and regexes do not
        return re.search(r"[^a-zA-Z0-9.,\s-]", value) is not None
    if key.startswith(NGINX + "auth-tls-"):  # these ask for nothing while verification is off
        return annotations.get(NGINX + "auth-tls-verify-client") != "off"
    return True


def _is_satisfied(name: str, value: str) -> bool:
    return any(
        re.fullmatch(name_pattern, name)
        and re.fullmatch(value_pattern, value, re.IGNORECASE | re.DOTALL)
        for name_pattern, value_pattern in _SATISFIED_VALUES.items()
    )


def restricts_access(key: str, value: str) -> bool:
    """Return whether ignoring this unsupported annotation could expose a backend."""
    name = _name_of(key)
    if re.fullmatch(r"(configuration|server|location)-snippets?", name):
        return not _is_harmless_snippet(value)
    return re.search(_RESTRICTING_NAME, name) is not None


def _is_harmless_snippet(snippet: str) -> bool:
    """Return whether a piece of nginx configuration has only directives known to be harmless."""
    unquoted = re.sub(_QUOTED_OR_COMMENT, " ", snippet)
    if re.search(r"[\"'\\]", unquoted):
        return False  # with quotes or escapes left, we cannot tell where a directive ends
    return all(
        re.fullmatch(_HARMLESS_DIRECTIVE, directive.lstrip(), re.IGNORECASE)
        for directive in unquoted.split(";")
    )


def restricting(annotations: Mapping[str, str]) -> list[str]:
    """Return the unsupported annotations that may restrict access, so that requests get 403."""
    return [key for key in unsupported(annotations) if restricts_access(key, annotations[key])]


def covers_host(key: str) -> bool:
    """Return whether an annotation restricts the other Ingresses of its host too."""
    return re.search(_HOST_WIDE_NAME, _name_of(key)) is not None


def asks_for_protection(annotations: Mapping[str, str]) -> bool:
    """Return whether any annotation restricts access, even if it is invalid."""
    # The supported annotations are judged by name alone, such as `auth-url`. `ssl-passthrough` also
    # matches `_RESTRICTING_NAME`, but does not count here.
    supported = (key for key in annotations if key in SUPPORTED and "passthrough" not in key)
    return any(restricts_access(key, "") for key in supported) or bool(restricting(annotations))


def aliases(annotations: Mapping[str, str]) -> tuple[str, ...]:
    """Return the names in `server-alias`, without wildcards and regular expressions."""
    items = annotations.get(NGINX + "server-alias", "").split(",")
    hosts = {item.strip().lower() for item in items}
    return tuple(sorted(host for host in hosts if re.fullmatch(_HOST_NAME, host)))


def warnings(annotations: Mapping[str, str]) -> Iterator[str]:
    """Yield a message for each unsupported annotation."""
    for key in unsupported(annotations):
        effect = "it has no effect"
        if restricts_access(key, annotations[key]):
            scope = ", in every Ingress of its hosts" if covers_host(key) else ""
            effect = f"it may restrict access, so all requests get 403{scope}"
        elif key == NGINX + "server-alias":
            effect = "wildcards and regular expressions in it have no effect"
        yield f'annotation "{key}" is not supported by the built-in Ingress controller: {effect}'


def source_ranges(text: str) -> tuple[IPv4Network | IPv6Network, ...]:
    """Parse one or more addresses and CIDRs, separated by commas. Raises ValueError."""
    cidrs = [item.strip() for item in text.split(",") if item.strip()]
    if not cidrs:
        cidrs = [""]  # so that `ip_network` rejects an empty list too
    return tuple(ip_network(cidr, strict=False) for cidr in cidrs)


def checked(key: str, value: str) -> str:
    """Return a supported annotation's value, stripped. Raises ValueError if its form is wrong."""
    name = _name_of(key)
    text = value.strip()
    is_empty_denylist = name.startswith("deny") and not text
    if name.endswith("-source-range") and not is_empty_denylist:
        source_ranges(text)
    for name_pattern, (value_pattern, description) in _VALUE_FORMS.items():
        if re.fullmatch(name_pattern, name) and not re.fullmatch(value_pattern, text, re.ASCII):
            raise ValueError(f"{text!r} must be {description}")
    return text


def value_warnings(annotations: Mapping[str, str]) -> Iterator[str]:
    """Yield a message for each value of the wrong form. Only the proxy finds other mistakes."""
    for key in sorted(annotations.keys() & {*SUPPORTED, ALLOW_HTTP}):
        try:
            checked(key, annotations[key])
        except ValueError as error:
            yield f'annotation "{key}": {error}; an Ingress that uses this value is not served'


def class_advice(name: str) -> str:
    """Return advice for an Ingress whose class does not exist."""
    return (
        f'IngressClass "{name}" does not exist. To use the built-in Ingress controller, set'
        f' ingressClassName to "{CLASS}", or create the class with controller "{CONTROLLER}"'
    )
