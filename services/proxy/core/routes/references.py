"""Helpers for the code that compiles Ingresses and Gateway API objects into routing rules.

Here are the error types, the lookups of Services and Secrets, and the checks of text that ends up
in HTTP messages. A `checked_` function returns its argument, or raises Invalid.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Final, Literal, NamedTuple, Protocol

from pybernetes.api.core_v1 import Service, ServicePort
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.formats import regexps
from pybernetes.primitives.dataclass import dataclass

from ..gateway.model import Certificate
from .objects import Object

REGEX_BYTES_MAX: Final = 32 << 10
"""RE2's max_mem for one expression."""
REGEXES_MAX: Final = 256
"""Maximum number of regular expressions per Ingress or route."""
TOO_MANY_REGEXES: Final = f"an object may have at most {REGEXES_MAX} regular expressions"

BackendProtocol = Literal["http", "https", "h2c", "h2"]
APP_PROTOCOLS: Final[Mapping[str, BackendProtocol]] = {
    "kubernetes.io/h2c": "h2c",
    "grpc": "h2c",
    "kubernetes.io/wss": "https",
    "https": "https",
}
"""Backend protocols by a Service port's appProtocol; the default is HTTP/1.1."""

_VISIBLE_ASCII: Final = re.compile(r"[!-~]*")
_HOST: Final = re.compile(r"[A-Za-z0-9]([A-Za-z0-9_.-]*[A-Za-z0-9.])?(:[0-9]{1,5})?")
"""Matches a host name with an optional port, such as `example.org:8080`."""


class Age(NamedTuple):
    """An object's sort key: the oldest comes first, and wins a conflict."""

    created_s: float
    namespace: str
    name: str


class Problem(NamedTuple):
    """The reason and message of a condition or an event."""

    reason: str
    message: str


class Invalid(Exception):
    """A part of an object cannot be served."""

    def __init__(self, message: str, reason: str = "UnsupportedValue") -> None:
        super().__init__(message)
        self.problem = Problem(reason, message)


@contextmanager
def errors_as_invalid() -> Iterator[None]:
    """Raise Invalid for an unexpected error, so that one object cannot stop the proxy."""
    try:
        yield
    except Invalid:
        raise
    except Exception as error:
        raise Invalid(f"internal error: {type(error).__name__}: {error}") from error


@dataclass(frozen=True, slots=True)
class TlsSecret:
    """A valid Secret of type kubernetes.io/tls."""

    certificate: Certificate
    dns_names: tuple[str, ...] = ()


class Cluster(Protocol):
    """Looks up the objects that routes refer to.

    The implementation records each lookup as a dependency of the object that is being compiled.
    """

    def service(self, namespace: str, name: str) -> Service | None:
        """Return a Service, or None if it does not exist."""
        ...

    def tls_secret(self, namespace: str, name: str) -> TlsSecret | str:
        """Return a Secret's certificate, or an error message."""
        ...

    def namespace_labels(self, namespace: str) -> Mapping[str, str]:
        """Return the labels of a namespace."""
        ...

    def grants(self, namespace: str) -> Iterable[Object]:
        """Return the ReferenceGrants of a namespace."""
        ...


def age(metadata: ObjectMeta) -> Age:
    created = metadata.creation_timestamp
    return Age(created.timestamp() if created else 0, metadata.namespace, metadata.name)


def service_port(cluster: Cluster, namespace: str, name: str, port: int | str) -> ServicePort:
    """Return a Service's TCP port, by number or by name. Raises Invalid."""
    service = cluster.service(namespace, name)
    subject = f"Service {namespace}/{name}"
    if service is None:
        raise Invalid(f"{subject} not found", "BackendNotFound")
    if service.spec.type == "ExternalName":
        raise Invalid(f"{subject} is of type ExternalName, which is not supported", "InvalidKind")
    for candidate in service.spec.ports:
        if port in (candidate.port, candidate.name) and candidate.protocol in ("", "TCP"):
            return candidate
    raise Invalid(f"{subject} has no TCP port {port!r}", "BackendNotFound")


def checked_regex(pattern: str) -> str:
    """Return a regular expression. Raises Invalid unless RE2 accepts it, and it is small."""
    try:
        regexps.compile(pattern)
        # The gateway wraps the pattern like this. That can fail for a valid pattern: `\Q` without
        # `\E` quotes all the rest, including the closing parenthesis.
        regexps.compile(f"^(?:{pattern})")
    except regexps.RegexpError as error:
        raise Invalid(str(error)) from error
    if not regexps.fits(f"^(?:{pattern})", REGEX_BYTES_MAX):
        raise Invalid("the regular expression is too large; use smaller repeat counts, or + or *")
    return pattern


def checked_url(text: str) -> str:
    """Return a URL or a part of one. Raises Invalid if it could break a request line or header."""
    if not _VISIBLE_ASCII.fullmatch(text):
        raise Invalid(f"{text!r} must consist of visible ASCII characters; percent-encode others")
    return text


def checked_path(text: str) -> str:
    """Return an absolute path without query. Raises Invalid."""
    if not text.startswith("/") or "?" in text or "#" in text:
        raise Invalid(f"{text!r} must be a path that starts with '/', without '?' or '#'")
    return checked_url(text)


def checked_host(text: str) -> str:
    """Return a Host header value, which may be empty. Raises Invalid."""
    if text and not _HOST.fullmatch(text):
        raise Invalid(f"{text!r} is not a host name")
    return text


def covers(pattern: str, hostname: str) -> bool:
    """Return whether a host name matches a pattern: a name, `*.suffix`, or "" for all hosts."""
    if pattern.startswith("*."):
        return hostname.endswith(pattern[1:])
    return pattern in ("", hostname)
