"""Writes JSON with the bytes that Go's encoding/json writes.

The spelling matters where a Go client keeps a part of an object as bytes, and compares them.

Source: Go's encoding/json/{encode,indent}.go.
"""

import re
from decimal import Decimal
from typing import Any, Final

import msgspec
import orjson

_FLOAT_END: Final = re.compile(rb"(?:\.0|e[-+]?\d+)(?:[,\]}]|\Z)")
# Go writes a float with an exponent only outside this range.
_EXPONENT_BELOW: Final = 1e-6
_EXPONENT_FROM: Final = 1e21


def marshal(value: Any) -> bytes:
    """Encode parsed JSON as `json.Marshal` encodes maps: sorted, escaped, and `1.0` as `1`."""
    text = orjson.dumps(value, option=orjson.OPT_SORT_KEYS)
    if may_respell_floats(text):
        text = orjson.dumps(_with_go_floats(value), option=orjson.OPT_SORT_KEYS)
    return escape(text)


def may_respell_floats(text: bytes) -> bool:
    """Return whether orjson's output may have a float that Go writes otherwise: `1.0`, `1e16`."""
    return _FLOAT_END.search(text) is not None


def compact(text: bytes) -> bytes:
    """Return encoded JSON as Go embeds it in a document: without white space, and escaped."""
    return escape(msgspec.json.format(text, indent=-1))


def escape(text: bytes) -> bytes:
    """Escape the characters of encoded JSON that are unsafe in HTML. Go: `HTMLEscape`."""
    text = text.replace(b"&", rb"\u0026").replace(b"<", rb"\u003c").replace(b">", rb"\u003e")
    if text.isascii():
        return text
    return text.replace("\u2028".encode(), rb"\u2028").replace("\u2029".encode(), rb"\u2029")


def _with_go_floats(value: Any) -> Any:
    match value:
        case dict():
            return {key: _with_go_floats(member) for key, member in value.items()}
        case list():
            return [_with_go_floats(item) for item in value]
        case float():
            return orjson.Fragment(_float_text(value))
        case _:
            return value


def _float_text(number: float) -> str:
    if number == 0 or _EXPONENT_BELOW <= abs(number) < _EXPONENT_FROM:
        return format(Decimal(repr(number)), "f").removesuffix(".0")
    return repr(number).replace("e-0", "e-")
