"""Responses of the kubelet API: short texts that match the kubelet's."""

from collections.abc import Sequence

import orjson

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

JSON_TYPE = "application/json"
TEXT_TYPE = "text/plain; charset=utf-8"


class RequestError(Exception):
    """An error that is returned as a plain-text response."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status
        self.text = text


@dataclass(frozen=True, slots=True)
class Response:
    """A complete, non-streaming response."""

    body: bytes
    content_type: str = TEXT_TYPE
    status: int = 200
    headers: Sequence[tuple[str, str]] = ()


def json_response(tree: Json) -> Response:
    return Response(orjson.dumps(tree), JSON_TYPE)


def text_response(text: str, status: int = 200) -> Response:
    return Response(text.encode(), TEXT_TYPE, status)
