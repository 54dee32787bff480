"""The one YAML reader and writer: YAML as Kubernetes reads it, within limits.

The parser is loaded with the first text that is not JSON: a server that starts has none.
"""

import codecs
from contextlib import suppress
from typing import Any, Final

import orjson

DEPTH_MAX: Final = 250
"""What orjson writes; no object of ours comes near it."""

NODES_MAX: Final = 300_000
"""Keys and values in one text, those that aliases repeat included."""

ALIASED_CHARS_MAX: Final = 8 << 20
"""Text that aliases may repeat: more than fits into any object."""

DUPLICATES_MAX: Final = 100
"""Duplicate keys that are reported, in JSON too. Source: sigs.k8s.io/json."""

DIRECTIVES_MAX: Final = 100
"""%TAG directives in one text: libyaml compares each with all before it."""


class YamlError(ValueError):
    """A text is no YAML, too large, or says what JSON cannot."""


def load(text: bytes) -> Any:
    """Return the value in a text, as JSON would have it. Raises YamlError."""
    if text.lstrip()[:1] in (b"{", b"["):
        try:
            return orjson.loads(text)  # most that comes as YAML is JSON
        except orjson.JSONDecodeError:
            pass  # in YAML braces may hold more than JSON's
    from . import yaml_events

    return yaml_events.load(text)


def utf8(text: str | bytes) -> bytes:
    """Return a file's content as UTF-8 without a byte order mark. Raises YamlError."""
    if isinstance(text, str):
        return text.removeprefix("\ufeff").encode(errors="surrogatepass")
    is_wide = text.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    try:
        return text.decode("utf-16" if is_wide else "utf-8-sig").encode()
    except UnicodeDecodeError as error:
        line = text.count(b"\n", 0, error.start) + 1
        raise YamlError(f"line {line}: the text is neither UTF-8 nor UTF-16") from None


def documents(text: bytes) -> list[tuple[int, Any]]:
    """Return the first line and the value of each document in UTF-8 text. Raises YamlError."""
    from . import yaml_events

    if text.lstrip()[:1] in (b"{", b"["):
        with suppress(orjson.JSONDecodeError):  # YAML forbids tabs where JSON allows them
            return [(1, orjson.loads(text))]
    return yaml_events.documents(text)


def dump(value: Any, *, sort_keys: bool = False, for_editing: bool = False) -> str:
    """Return YAML in which both Kubernetes and PyYAML find the same value.

    `for_editing` keeps the lines of strings: it uses literal blocks, and folds no long line.
    """
    from . import yaml_events

    return yaml_events.dump(value, sort_keys=sort_keys, for_editing=for_editing)


def duplicates(text: bytes) -> str:
    """Return what a strict reader says of keys that come twice, "" without any.

    The text is one that `load` has taken. JSON that libyaml does not understand, such as escaped
    surrogates, is not searched.
    """
    from . import yaml_events

    return yaml_events.duplicates(text)
