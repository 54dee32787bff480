"""The CEL URL library: `url(self.endpoint).getScheme() == 'https'`.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/cel/library/urls.go.
"""

from collections.abc import Callable
from typing import Any, ClassVar, Final

from pybernetes.primitives.dataclass import dataclass

from ..errors import EvaluationError
from ..overloads import Library, Overload
from ..types import BOOL, STRING, CelType, list_of, map_of, opaque
from . import urls
from .costs import read_cost, rewrite_estimate

URL: Final = opaque("kubernetes.URL")


@dataclass(frozen=True, slots=True)
class Url:
    """A parsed URL as a CEL value."""

    cel_type: ClassVar[CelType] = URL

    parts: urls.Url


def url(text: str) -> Url:
    """Parse a URL."""
    try:
        return Url(urls.parse(text))
    except ValueError as error:
        raise EvaluationError(f"URL parse error during conversion from string: {error}") from None


def is_url(text: str) -> bool:
    """Return whether a string is an absolute URL or path."""
    try:
        urls.check(text)
    except ValueError:
        return False
    return True


def _getter(name: str, part: Callable[[urls.Url], Any], result: CelType = STRING) -> Overload:
    """Return the CEL method `name`, which reads one part of a URL."""
    return Overload(name, (URL,), result, lambda value: part(value.parts), member=True)


URLS: Final = Library(
    (
        Overload("url", (STRING,), URL, url, cost=read_cost, estimate=rewrite_estimate),
        Overload("isURL", (STRING,), BOOL, is_url),
        _getter("getScheme", lambda parts: parts.scheme),
        _getter("getHost", lambda parts: parts.host),
        _getter("getHostname", lambda parts: parts.hostname),
        _getter("getPort", lambda parts: parts.port),
        _getter("getEscapedPath", lambda parts: parts.path),
        _getter("getQuery", lambda parts: parts.values(), map_of(STRING, list_of(STRING))),
    ),
    types=(URL,),
)
