"""Resolves a webhook's address from its clientConfig.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/util/webhook/client.go.
"""

from posixpath import normpath
from typing import Final

from pybernetes.formats.urls import urlsplit
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

HTTPS: Final = "https"
_PORTS: Final = {HTTPS: 443, "http": 80}


@dataclass(frozen=True, slots=True)
class WebhookEndpoint:
    """A webhook's endpoint: a URL, or a port of a Service."""

    scheme: str
    authority: str
    """Host and port, for error messages and the Host header."""
    path: str
    host: str
    """The hostname, also used to verify the webhook's TLS certificate."""
    port: int
    namespace: str = ""
    """The Service's namespace; empty for a URL."""
    service: str = ""

    def target(self, timeout_s: int) -> str:
        """Return the request path with the `timeout` parameter."""
        return f"{self.path}?timeout={timeout_s}s"


def endpoint_of(config: Json) -> WebhookEndpoint:
    """Parse a clientConfig. Raises ValueError if it has no usable endpoint."""
    service = config.get("service")
    if service is not None:
        port = service.get("port") or _PORTS[HTTPS]
        namespace = service["namespace"]
        name = service["name"]
        host = f"{name}.{namespace}.svc"
        path = _normalize_path(service.get("path") or "")
        return WebhookEndpoint(
            scheme=HTTPS,
            authority=f"{host}:{port}",
            path=path,
            host=host,
            port=port,
            namespace=namespace,
            service=name,
        )
    url = config.get("url")
    if not url:
        raise ValueError("webhook configuration must have either service or URL")
    parts = urlsplit(url)
    if parts.scheme not in _PORTS or not parts.hostname:
        raise ValueError(f'unsupported protocol scheme "{parts.scheme}"')
    port = parts.port or _PORTS[parts.scheme]
    return WebhookEndpoint(
        scheme=parts.scheme,
        authority=parts.netloc,
        path=_normalize_path(parts.path),
        host=parts.hostname,
        port=port,
    )


def _normalize_path(path: str) -> str:
    """Normalize a path, removing empty segments."""
    return normpath(f"/{path.lstrip('/')}")
