"""Which Ingress annotations the built-in controller supports, and the forms of their values.

The API server warns about the others on write, and the proxy in events.
"""

import re
from collections.abc import Iterator, Mapping
from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import Final

CLASS: Final = "pybernetes"
"""The name of the built-in IngressClass and GatewayClass."""
CONTROLLER: Final = "pybernetes.io/ingress"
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
_FORMS: Final = {
    r"use-regex|(force-)?ssl-redirect|from-to-www-redirect|ssl-passthrough|ingress\.allow-http"
    r"|enable-cors|cors-allow-credentials|canary|session-cookie-secure|auth-always-set-cookie": (
        r"(?i)true|t|1|false|f|0",
        "true or false",
    ),
    r".*-(timeout|max-age|expires)": (r"[0-9]{1,9}s?", "a number of seconds"),
    r"canary-weight(-total)?": (r"[0-9]{1,9}", "a number"),
    r"proxy-body-size": (r"(?i)[0-9]{1,15}[kmg]?", "a size such as 512k or 8m, or 0 for no limit"),
    r"backend-protocol": (r"(?i)https?|grpcs?", "one of HTTP, HTTPS, GRPC, GRPCS"),
    r".*-redirect-code": (r"30[12378]", "one of 301, 302, 303, 307, 308"),
    r"(permanent|temporal)-redirect|auth-url": (_URL, "an http or https URL in visible ASCII"),
    r"auth-signin": (rf"/.*|{_URL}|", "a path, or an http or https URL in visible ASCII"),
    r"rewrite-target": (
        r'(?=[/$])([!"%-~]|\$[1-9])+',
        "a path in visible ASCII that starts with '/'; it may use $1 to $9, but no nginx variables",
    ),
    r"app-root": (r'/(?!/)[!"$->@-~]+', "a path below '/' in visible ASCII, without '?' or '#'"),
    r"x-forwarded-prefix": (r"[!-#%-~]*", "a path without '$'"),
    r"satisfy": (r"all|any", "all or any"),
    r"auth-type": (r"basic", "basic"),
    r"auth-secret-type": (r"auth-file|auth-map", "auth-file or auth-map"),
    r"auth-realm": (r'[^"\\\x00-\x1f\x7f]*', "plain text"),
    r"auth-method": (r"[A-Z]+", "an HTTP method"),
    r"auth-signin-redirect-param": (r"[\w.-]+", "a name"),
    r"affinity": (r"cookie", "cookie"),
    r"session-cookie-name": (r"[\w.!#%&*+^|~-]+", "a cookie name"),
    r"canary-by-cookie": (r"[\w.!#%&*+^|~-]*", "a cookie name"),
    r"session-cookie-(path|domain)": (r"[!-:<-~]+", "visible ASCII without ';'"),
    r"session-cookie-samesite": (r"(?i)none|lax|strict", "None, Lax or Strict"),
}
"""By annotation name, the pattern of its values and a description."""
_CONTROLLER_PREFIX: Final = (
    r"([^/]+\.)?(ingress\.kubernetes\.io|nginx\.org|nginx\.com|haproxy\.org|konghq\.com"
    r"|haproxy-ingress\.github\.io|projectcontour\.io)/"
)
_RESTRICTS: Final = (
    r"auth(?!-cache|-keepalive)|(allow|white|deny|black)-?list|source-range|inbound-cidrs|snippet"
    r"|satisfy|modsecurity|owasp|jwt|middlewares|plugins|tls\.options|ssl-passthrough"
    r"|proxy-ssl-(secret|verify)|client-ca|^config-|^waf|^methods$|^headers\.|router\.entrypoints"
)
_COVERS_HOST: Final = r"auth-tls-|server-snippet|client-ca|tls\.options"
_HOST_NAME: Final = r"[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?"
_OFF: Final = r"false|off|0"
_SATISFIED: Final = {
    r"(allow|white)-?list(-source-range)?|inbound-cidrs": r"(.*[\s,])?0\.0\.0\.0/0([\s,].*)?",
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
"""By annotation name, the values that ask for nothing beyond what the controller does."""
_HARMLESS_DIRECTIVE: Final = (
    r"(add_header|more_(set|clear)_headers|proxy_(hide|pass)_header|expires|charset|server_tokens"
    r"|gzip\w*|\w{1,20}_timeout|\w{1,20}_buffer\w{0,9}|client_max_body_size|proxy_http_version|access_log"
    r"|proxy_cache_bypass|proxy_set_header\s+(upgrade|connection|host|x-real-ip"
    r"|x-forwarded-(for|host|port|proto)))\s[^{}]*|"
)
_QUOTED_OR_COMMENT: Final = r"""(?<!\S)(?:"[^"\\]*"|'[^'\\]*'|#.*)"""


def unsupported(annotations: Mapping[str, str]) -> list[str]:
    """Return the annotations that ask for something that only another Ingress controller does."""
    return sorted(
        key
        for key, value in annotations.items()
        if key not in SUPPORTED
        and re.match(_CONTROLLER_PREFIX, key)
        and not _is_satisfied(key.partition("/")[2], value.strip())
        and (key != NGINX + "server-alias" or re.search(r"[^a-zA-Z0-9.,\s-]", value))
        and not (
            key.startswith(NGINX + "auth-tls-")
            and annotations.get(NGINX + "auth-tls-verify-client") == "off"
        )
    )


def _is_satisfied(name: str, value: str) -> bool:
    return any(
        re.fullmatch(names, name) and re.fullmatch(values, value, re.IGNORECASE | re.DOTALL)
        for names, values in _SATISFIED.items()
    )


def restricts_access(key: str, value: str) -> bool:
    """Return whether ignoring this unsupported annotation could expose a backend."""
    name = key.partition("/")[2]
    if re.fullmatch(r"(configuration|server|location)-snippets?", name):
        bare = re.sub(_QUOTED_OR_COMMENT, " ", value)
        return re.search(r"[\"'\\]", bare) is not None or not all(
            re.fullmatch(_HARMLESS_DIRECTIVE, each.lstrip(), re.IGNORECASE)
            for each in bare.split(";")
        )
    return re.search(_RESTRICTS, name) is not None


def restricting(annotations: Mapping[str, str]) -> list[str]:
    """Return the unsupported annotations that close an Ingress."""
    return [key for key in unsupported(annotations) if restricts_access(key, annotations[key])]


def covers_host(key: str) -> bool:
    """Return whether an annotation restricts the other Ingresses of its host too."""
    return re.search(_COVERS_HOST, key.partition("/")[2]) is not None


def asks_for_protection(annotations: Mapping[str, str]) -> bool:
    """Return whether any annotation restricts access, even if it is invalid."""
    supported = (key for key in annotations if key in SUPPORTED and "passthrough" not in key)
    return any(restricts_access(key, "") for key in supported) or bool(restricting(annotations))


def aliases(annotations: Mapping[str, str]) -> tuple[str, ...]:
    """Return the names in `server-alias`, without wildcards and regular expressions."""
    names = (x.strip().lower() for x in annotations.get(NGINX + "server-alias", "").split(","))
    return tuple(sorted({each for each in names if re.fullmatch(_HOST_NAME, each)}))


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
    ranges = [each.strip() for each in text.split(",") if each.strip()]
    return tuple(ip_network(each, strict=False) for each in ranges or [""])


def checked(key: str, value: str) -> str:
    """Return a supported annotation's value, stripped. Raises ValueError if its form is wrong."""
    name = key.partition("/")[2]
    text = value.strip()
    if name.endswith("-source-range") and (text or not name.startswith("deny")):
        source_ranges(text)
    for names, (pattern, description) in _FORMS.items():
        if re.fullmatch(names, name) and not re.fullmatch(pattern, text, re.ASCII):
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
