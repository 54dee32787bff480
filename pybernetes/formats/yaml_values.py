"""The only YAML reader and writer: Kubernetes' YAML dialect, with size limits.

The parser is imported for the first text that is not JSON, which keeps it out of server startup.
"""

import codecs
from contextlib import suppress
from typing import Any

import orjson

from .yaml_limits import YamlError as YamlError


def load(text: bytes) -> Any:
    """Parse a single YAML document into a JSON value. Raises YamlError."""
    if text.lstrip()[:1] in (b"{", b"["):
        try:
            return orjson.loads(text)  # most YAML input is really JSON
        except orjson.JSONDecodeError:
            pass  # YAML's flow style is a superset of JSON
    from . import yaml_events

    return yaml_events.load(text)


def utf8(text: str | bytes) -> bytes:
    """Return a file's content as UTF-8 without a byte order mark. Raises YamlError."""
    if isinstance(text, str):
        return text.removeprefix("\ufeff").encode(errors="surrogatepass")
    is_utf16 = text.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    try:
        return text.decode("utf-16" if is_utf16 else "utf-8-sig").encode()
    except UnicodeDecodeError as error:
        line = text.count(b"\n", 0, error.start) + 1
        raise YamlError(f"line {line}: the text is neither UTF-8 nor UTF-16") from None


def documents(text: bytes) -> list[tuple[int, Any]]:
    """Return (starting line number, value) for each document in UTF-8 text. Raises YamlError."""
    from . import yaml_events

    if text.lstrip()[:1] in (b"{", b"["):
        with suppress(orjson.JSONDecodeError):  # YAML forbids tabs where JSON allows them
            return [(1, orjson.loads(text))]
    return yaml_events.documents(text)


def dump(value: Any, *, sort_keys: bool = False, for_editing: bool = False) -> str:
    """Return YAML that Kubernetes and PyYAML both parse to the same value.

    `for_editing` preserves the lines of strings: it uses literal blocks and folds no long lines.
    """
    from . import yaml_events

    return yaml_events.dump(value, sort_keys=sort_keys, for_editing=for_editing)


def duplicates(text: bytes) -> str:
    """Return the strict-decoding error for duplicate keys; "" if there are none."""
    problems = duplicate_keys(text)
    return format_duplicates(problems) if problems else ""


def format_duplicates(messages: list[str]) -> str:
    """Join the messages of `duplicate_keys` into one strict-decoding error."""
    return "\n  ".join(["yaml: unmarshal errors:", *messages])


def duplicate_keys(text: bytes) -> list[str]:
    """Return a message for each key that its mapping already has.

    The text must have passed `load`. JSON that libyaml cannot parse, such as escaped surrogates, is
    not checked.
    """
    with suppress(orjson.JSONDecodeError, orjson.JSONEncodeError):
        # A shortcut for JSON: parsing drops a duplicate key together with its colon, so an
        # unchanged number of colons proves that there is none. An escaped colon (\u003a) would
        # spoil the count.
        written = orjson.dumps(orjson.loads(text))
        if written.count(b":") == text.count(b":") and b"\\u003" not in text:
            return []
    from . import yaml_events

    return yaml_events.duplicate_keys(text)
