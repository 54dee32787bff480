"""Parses the ingress-nginx annotations for CORS, canaries and cookie affinity."""

from typing import Final

from ..gateway.cors import canonical_origin
from ..gateway.model import Affinity, Canary, Cors, Target
from . import values
from .matches import checked_header_name
from .references import checked_regex
from .values import Reader

WEIGHT_TOTAL_MIN: Final = 100

_CORS_METHODS: Final = "GET, PUT, POST, DELETE, PATCH, OPTIONS"
_CORS_HEADERS: Final = (
    "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,"
    "Range,Authorization"
)
_CORS_MAX_AGE_S: Final = 1_728_000
# `*`, `null`, or SCHEME://HOST[:PORT], where HOST may be `*` or start with `*.`.
_check_origin_form: Final = values.matching(
    r"\*|null|[a-z][a-z0-9+.-]*://(\*|(\*\.)?[\w.-]+)(:[0-9]+)?", "an origin, such as https://a.org"
)


def checked_origin(text: str) -> str:
    """Return an allowed origin, which may have a wildcard. Raises Invalid."""
    return _check_origin_form(canonical_origin(text))


def checked_names(names: list[str]) -> str:
    """Return a header value that lists methods or header names. Raises Invalid."""
    for name in names:
        checked_header_name(name)
    return ", ".join(names)


def cors(read: Reader) -> Cors | None:
    """Return an Ingress's CORS settings; None if CORS is not enabled. Raises Invalid."""
    if not read("enable-cors", values.boolean, default=False):
        return None

    def parse_names(text: str) -> str:
        return checked_names(values.items(text))

    def parse_origins(text: str) -> tuple[str, ...]:
        return tuple(checked_origin(origin.removesuffix("/")) for origin in values.items(text))

    return Cors(
        origins=read("cors-allow-origin", parse_origins, ("*",)),
        methods=read("cors-allow-methods", parse_names, _CORS_METHODS),
        headers=read("cors-allow-headers", parse_names, _CORS_HEADERS),
        exposed_headers=read("cors-expose-headers", parse_names, ""),
        allows_credentials=read("cors-allow-credentials", values.boolean, default=True),
        max_age_s=read("cors-max-age", values.seconds, _CORS_MAX_AGE_S),
        is_nginx=True,
    )


def canary(read: Reader) -> Canary | None:
    """Return an Ingress's canary settings; None if it is not a canary. Raises Invalid.

    The `target`, which is the canary's backend, is only a placeholder here.
    """
    if not read("canary", values.boolean, default=False):
        return None
    total = max(read("canary-weight-total", int, 0), WEIGHT_TOTAL_MIN)
    return Canary(
        target=Target(service=None),
        header=read("canary-by-header", lambda text: text and checked_header_name(text), ""),
        header_value=read("canary-by-header-value", str, ""),
        header_pattern=read("canary-by-header-pattern", checked_regex, ""),
        cookie=read("canary-by-cookie", str, ""),
        share=read("canary-weight", int, 0) / total,
    )


def affinity(read: Reader, uid: str) -> Affinity | None:
    """Return the cookie affinity of the Ingress with this UID, or None. Raises Invalid."""
    if not read("affinity", str, ""):
        return None
    attributes = {
        "Path": read("session-cookie-path", str, ""),
        "Domain": read("session-cookie-domain", str, ""),
        "SameSite": read("session-cookie-samesite", str, ""),
        "Max-Age": read("session-cookie-max-age", values.seconds, 0),
    }
    return Affinity(
        name=read("session-cookie-name", str, "INGRESSCOOKIE"),
        salt=uid,
        attributes=tuple(f"{name}={value}" for name, value in attributes.items() if value),
        expires_s=read("session-cookie-expires", values.seconds, 0),
        is_secure=read("session-cookie-secure", values.boolean, default=False),
    )
