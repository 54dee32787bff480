"""Which Ingress annotations the built-in controller supports.

The API server warns about the others on write, and the proxy in events.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Final

CLASS: Final = "pybernetes"
"""The name of the built-in IngressClass and GatewayClass."""
CONTROLLER: Final = "pybernetes.io/ingress"
NGINX: Final = "nginx.ingress.kubernetes.io/"
SUPPORTED: Final = frozenset(
    NGINX + name
    for name in (
        *("rewrite-target", "use-regex", "app-root", "ssl-redirect", "force-ssl-redirect"),
        *("permanent-redirect", "permanent-redirect-code"),
        *("temporal-redirect", "temporal-redirect-code"),
        *("proxy-connect-timeout", "proxy-read-timeout", "proxy-send-timeout"),
        *("proxy-body-size", "backend-protocol", "upstream-vhost"),
    )
)

_CONTROLLER_PREFIX: Final = (
    r"([^/]+\.)?(ingress\.kubernetes\.io|nginx\.org|nginx\.com|haproxy\.org|konghq\.com"
    r"|haproxy-ingress\.github\.io|projectcontour\.io)/"
)
_RESTRICTS: Final = (
    r"auth|allow-?list|white-?list|deny-?list|black-?list|source-range|inbound-cidrs|snippet"
    r"|satisfy|modsecurity|owasp|jwt|middlewares|plugins|tls\.options|ssl-passthrough"
    r"|proxy-ssl-(secret|verify)|client-ca|^config-|^waf|^methods$|^headers\.|router\.entrypoints"
)


def unsupported(keys: Iterable[str]) -> list[str]:
    """Return the annotations that configure a third-party Ingress controller."""
    return sorted(key for key in keys if key not in SUPPORTED and re.match(_CONTROLLER_PREFIX, key))


def restricts_access(key: str) -> bool:
    """Return whether ignoring this unsupported annotation could expose a backend."""
    return re.search(_RESTRICTS, key.partition("/")[2]) is not None


def warnings(keys: Iterable[str]) -> Iterator[str]:
    """Yield a message for each unsupported annotation."""
    for key in unsupported(keys):
        effect = (
            "it may restrict access, so all requests get 403"
            if restricts_access(key)
            else "it has no effect"
        )
        yield f'annotation "{key}" is not supported by the built-in Ingress controller: {effect}'


def class_advice(name: str) -> str:
    """Return advice for an Ingress whose class does not exist."""
    return (
        f'IngressClass "{name}" does not exist. To use the built-in Ingress controller, set'
        f' ingressClassName to "{CLASS}", or create the class with controller "{CONTROLLER}"'
    )
