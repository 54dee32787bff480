"""Content negotiation: the Accept, Accept-Encoding and Content-Type headers.

A client can ask for an object to be *converted* to another kind. It names the kind, its group and
its version in the Accept header, as in `application/json;as=Table;g=meta.k8s.io;v=v1`.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/endpoints/handlers/negotiation;
RFC 9110, 12.5.3.
"""

from collections.abc import Iterator, Mapping

from pybernetes.machinery.errors import NotAcceptable
from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import memoized

from .decode import JSON_TYPE, YAML_TYPE
from .protobuf import MEDIA_TYPE

PROTOBUF_TYPE = MEDIA_TYPE

TABLE = "Table"
PARTIAL = "PartialObjectMetadata"
PARTIAL_LIST = "PartialObjectMetadataList"
AGGREGATED = "APIGroupDiscoveryList"
_META_GROUP = "meta.k8s.io"
_DISCOVERY_GROUP = "apidiscovery.k8s.io"

MEDIA_TYPES = (JSON_TYPE, YAML_TYPE, PROTOBUF_TYPE)
"""Media types of responses, the default first."""

STREAM_TYPES = (JSON_TYPE, PROTOBUF_TYPE)
"""Media types of watches; YAML has no event framing."""

_CONVERSIONS_WITHOUT_PROTOBUF = (TABLE, AGGREGATED)
_VERSIONS = {AGGREGATED: (_DISCOVERY_GROUP, ("v2", "v2beta1"))}
"""The API group and versions of a conversion. Those not listed have _META_VERSIONS."""
_META_VERSIONS = (_META_GROUP, ("v1", "v1beta1"))


@dataclass(frozen=True, slots=True)
class Form:
    """The negotiated format of a response."""

    media_type: str = JSON_TYPE
    convert: str = ""
    """Table, PartialObjectMetadata and so on; empty for the object itself."""
    version: str = ""
    """The API version of the `convert` kind."""
    is_pretty: bool = False


def form(accept: str, *conversions: str, streams: bool = False, has_message: bool = True) -> Form:
    """Return the first supported format that the client accepts. Raises NotAcceptable.

    `conversions` are the allowed `as=` kinds; `streams` is true for a watch. `has_message` is false
    for a kind without a protobuf definition, which can be sent as protobuf only when converted.
    """
    return _negotiate(accept, conversions, streams, has_message)


@memoized
def _negotiate(accept: str, conversions: tuple[str, ...], streams: bool, has_message: bool) -> Form:
    offered = STREAM_TYPES if streams else MEDIA_TYPES
    if not accept.strip():
        return Form()
    for media_range, parameters in accepted(accept):
        for media_type in offered:
            if not _matches(media_range, media_type):
                continue
            candidate = _requested_form(media_type, parameters, conversions)
            if candidate is None:
                continue
            needs_message = media_type == PROTOBUF_TYPE and not candidate.convert
            if has_message or not needs_message:
                return candidate
    raise NotAcceptable(f"only the following media types are accepted: {', '.join(offered)}")


def error_form(accept: str) -> Form:
    """Return the format of an error response; JSON if no accepted type is supported."""
    try:
        return form(accept)
    except NotAcceptable:
        return Form()


def body_type(content_type: str) -> str:
    """Return a body's media type; JSON by default."""
    return content_type.partition(";")[0].strip().lower() or JSON_TYPE


def _matches(media_range: str, media_type: str) -> bool:
    if media_range in (media_type, "*/*"):
        return True
    return media_range == "application/*"  # all our media types start with `application/`


def _requested_form(
    media_type: str, parameters: Mapping[str, str], conversions: tuple[str, ...]
) -> Form | None:
    """Return the format that a media type's parameters request; None if it is not supported."""
    if parameters.get("stream", "watch") not in ("", "watch"):
        return None
    is_pretty = parameters.get("pretty") == "1"
    convert = parameters.get("as", "")
    if not convert:
        return Form(media_type, is_pretty=is_pretty)
    if convert not in conversions:
        return None
    if media_type == PROTOBUF_TYPE and convert in _CONVERSIONS_WITHOUT_PROTOBUF:
        return None
    group, versions = _VERSIONS.get(convert, _META_VERSIONS)
    version = parameters.get("v", "")
    if parameters.get("g", "") != group or version not in versions:
        return None
    return Form(media_type, convert, version, is_pretty)


def accepted(accept: str) -> Iterator[tuple[str, Mapping[str, str]]]:
    """Yield the accepted media ranges by descending quality, with wildcards last on ties."""
    media_ranges: list[tuple[tuple[float, int], str, dict[str, str]]] = []
    for part in accept.split(","):
        media_range, *texts = [token.strip() for token in part.split(";")]
        parameters = {}
        for text in texts:
            name, _, value = text.partition("=")
            parameters[name.strip().lower()] = value.strip().strip('"')
        try:
            quality = float(parameters.pop("q", "1"))
        except ValueError:
            quality = 0.0
        if quality > 0:
            rank = (-quality, media_range.count("*"))
            media_ranges.append((rank, media_range.lower(), parameters))
    media_ranges.sort(key=lambda ranked: ranked[0])
    for _, media_range, parameters in media_ranges:
        yield media_range, parameters


@memoized
def accepts_gzip(accept_encoding: str) -> bool:
    """Return whether an `Accept-Encoding` header allows gzip; `gzip;q=0` does not."""
    accepts_any = False
    for part in accept_encoding.lower().split(","):
        coding, *parameters = [token.strip() for token in part.split(";")]
        if coding in ("gzip", "x-gzip"):
            return _quality(parameters) > 0
        if coding == "*":
            accepts_any = _quality(parameters) > 0
    return accepts_any


def _quality(parameters: list[str]) -> float:
    for parameter in parameters:
        name, _, value = parameter.partition("=")
        if name.strip() == "q":
            try:
                return float(value)
            except ValueError:
                return 0.0
    return 1.0
