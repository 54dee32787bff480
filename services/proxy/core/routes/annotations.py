"""Parses the ingress-nginx annotations that the built-in Ingress controller supports."""

import re
from collections.abc import Mapping
from typing import Final

from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.contracts.ingress_annotations import ALLOW_HTTP
from pybernetes.primitives.dataclass import dataclass

from ..gateway.model import Canary, HeaderChanges, Policy, Redirect, Rule
from . import authentication, policies, values
from .authentication import Secrets
from .destinations import Destinations
from .references import BackendProtocol, Invalid, checked_host
from .values import Reader, boolean, seconds

_PROTOCOLS: Final[Mapping[str, BackendProtocol]] = {
    "HTTP": "http",
    "HTTPS": "https",
    "GRPC": "h2c",
    "GRPCS": "h2",
}
_SIZE_SHIFTS: Final = {"k": 10, "m": 20, "g": 30}
"""The power of two that each size suffix stands for."""
_GROUP_REFERENCES_MAX: Final = 16
"""How many references to regex groups, such as `$1`, a rewrite-target may have."""
NO_LIMITS: Final = Rule(owner="")
NGINX_LIMITS: Final = Rule(owner="", body_bytes_max=1 << 20, read_timeout_s=60, send_timeout_s=60)
"""Source: the defaults of the ConfigMap in ingress-nginx's user guide."""
_TRAEFIK: Final = "traefik.ingress.kubernetes.io/router."


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The settings from an Ingress's annotations."""

    template: Rule
    """The fields that all rules of the Ingress share."""
    protocol: BackendProtocol | None = None
    rewrite_target: str = ""
    use_regex: bool = False
    app_root: str = ""
    ssl_redirect: bool = True
    force_ssl_redirect: bool = False
    allow_http: bool = True
    canary: Canary | None = None
    redirects_www: bool = False
    """The value of from-to-www-redirect."""
    passes_tls: bool = False
    """The value of ssl-passthrough."""

    def enables_regex(self, path: str) -> bool:
        """Return whether a path is a regex.

        As in ingress-nginx, a rewrite-target that differs from the path makes it one too.
        """
        return self.use_regex or self.rewrite_target not in ("", path)


def parse(
    owner: str, meta: ObjectMeta, destinations: Destinations, secrets: Secrets, defaults: Rule
) -> Settings:
    """Return the settings of an Ingress. Raises Invalid, which names the annotation.

    `owner` names the Ingress in its rules, such as `Ingress default/shop`. `destinations` and
    `secrets` resolve the hosts and Secrets that the authentication annotations name. `defaults` has
    the limits that apply without an annotation.
    """
    read = Reader(meta.annotations)
    redirect = None
    for name, code in (("permanent-redirect", 301), ("temporal-redirect", 302)):
        status = read(f"{name}-code", int, code)
        if location := read(name, values.template, ""):
            redirect = Redirect(status=status, location=location)
    # Two of Traefik's annotations are understood too: they decide whether plain HTTP is served.
    entry_points_text = read("entrypoints", str.lower, "web,https", prefix=_TRAEFIK)
    entry_points = set(re.findall(r"\w+", entry_points_text))
    has_http_entry = bool(entry_points & {"web", "http"})
    has_https_entry = bool(entry_points & {"websecure", "https"})
    serves_http = has_http_entry and read("tls", str, "", prefix=_TRAEFIK) != "true"
    request_headers = None
    if forwarded_prefix := read("x-forwarded-prefix", str, ""):
        request_headers = HeaderChanges(set=(("X-Forwarded-Prefix", forwarded_prefix),))
    policy = Policy(
        cors=policies.cors(read),
        access=authentication.parse(read, meta.namespace, destinations, secrets),
        affinity=policies.affinity(read, meta.uid),
    )
    passes_tls = read("ssl-passthrough", boolean, default=False)
    if passes_tls and policy.access:
        raise values.invalid("ssl-passthrough", "it would bypass authentication and source ranges")
    return Settings(
        template=Rule(
            owner=owner,
            invalid_status=503,
            is_protected=policy.access is not None,
            policy=None if policy == Policy() else policy,
            redirect=redirect,
            request_headers=request_headers,
            rewrite_host=read("upstream-vhost", checked_host, ""),
            body_bytes_max=read("proxy-body-size", _parse_size, defaults.body_bytes_max),
            connect_timeout_s=read("proxy-connect-timeout", seconds, defaults.connect_timeout_s),
            read_timeout_s=read("proxy-read-timeout", seconds, defaults.read_timeout_s),
            send_timeout_s=read("proxy-send-timeout", seconds, defaults.send_timeout_s),
        ),
        protocol=read("backend-protocol", _parse_protocol, "https" if passes_tls else None),
        rewrite_target=read("rewrite-target", _checked_rewrite_target, ""),
        use_regex=read("use-regex", boolean, default=False),
        app_root=read("app-root", str, ""),
        ssl_redirect=read("ssl-redirect", boolean, default=has_https_entry),
        force_ssl_redirect=read("force-ssl-redirect", boolean, default=False),
        allow_http=read(ALLOW_HTTP, boolean, default=True, prefix="") and serves_http,
        canary=policies.canary(read),
        redirects_www=read("from-to-www-redirect", boolean, default=False),
        passes_tls=passes_tls,
    )


def _parse_size(text: str) -> int:
    """Return the bytes of an nginx size, such as 512k or 8m."""
    return int(text.lower().rstrip("kmg")) << _SIZE_SHIFTS.get(text[-1].lower(), 0)


def _parse_protocol(text: str) -> BackendProtocol:
    return _PROTOCOLS[text.upper()]


def _checked_rewrite_target(text: str) -> str:
    if text.count("$") > _GROUP_REFERENCES_MAX:
        raise Invalid(f"may refer to groups at most {_GROUP_REFERENCES_MAX} times")
    return text
