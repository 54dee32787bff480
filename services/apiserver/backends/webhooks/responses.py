"""Turns a webhook's HTTP response into JSON, or into an error worded as in client-go.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/api/errors/errors.go
(NewGenericServerResponse) and staging/src/k8s.io/client-go/rest/request.go.
"""

from contextlib import suppress
from typing import Final

import orjson

from pybernetes.formats.go_json import go_type, unmarshal
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json

from ...core.webhooks.replies import STATUS
from ...wire.decode import parse_response

TEXT_BYTES_MAX: Final = 2_048
"""Maximum bytes quoted from an error response that is not a Status."""

_UNREADABLE: Final = "couldn't get version/kind; json parse error"
_TEXTS: Final = {
    400: "the server rejected our request for an unknown reason",
    401: "the server has asked for the client to provide credentials",
    404: "the server could not find the requested resource",
    405: "the server does not allow this method on the requested resource",
    409: "the server reported a conflict",
    422: "the server rejected our request due to an error in our request",
    429: "the server has received too many requests and has asked us to try again later",
    503: "the server is currently unable to handle the request",
    504: (
        "the server was unable to return a response in the time allotted, "
        "but may still be processing the request"
    ),
}
_QUOTED: Final = (403, 406, 415)
"""Status codes whose response body is used as the message."""


def read(status: int, content_type: str, body: bytes) -> Json:
    """Return a response's JSON. Raises ApiError for an error response."""
    if not 200 <= status <= 206:
        raise errors.from_status(_error_status(status, content_type, body))
    if not body:
        kind = content_type or "application/json"
        text = f"0-length response with status code: {status} and content type: {kind}"
        raise errors.Unavailable(text)
    try:
        review = parse_response(body)
    except ValueError as error:
        raise errors.Unavailable(f"{_UNREADABLE}: {error}") from None
    if not isinstance(review, dict):
        raise errors.Unavailable(f"{_UNREADABLE}: json: cannot unmarshal {go_type(review)}")
    if review.get("kind") == "Status" and review.get("status") != "Success":
        raise errors.from_status(_error_status(status, content_type, body))
    return review


def _error_status(status: int, content_type: str, body: bytes) -> Json:
    """Return the Status in an error response, or build one from its body."""
    with suppress(ValueError):
        # Keep only the fields of a Status. A field of the wrong type raises ValueError.
        document: Json = unmarshal(orjson.loads(body), STATUS)
        if document.get("kind") == "Status":
            return document
    body_text = "unknown"
    if content_type.startswith("text/"):
        body_text = body[:TEXT_BYTES_MAX].decode(errors="replace").strip()
    if status in _QUOTED:
        text = body_text
    elif status in _TEXTS:
        text = _TEXTS[status]
    elif status >= 500:
        quoted = orjson.dumps(body_text).decode()
        text = f"an error on the server ({quoted}) has prevented the request from succeeding"
    else:
        text = (
            f"the server responded with the status code {status} "
            "but did not return more information"
        )
    return {"kind": "Status", "status": "Failure", "message": text, "code": status}
