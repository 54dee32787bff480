"""YAML as Kubernetes reads it: another spelling of JSON, within bounds.

The parser is loaded with the first text that is not JSON: a server that starts has none.
"""

from typing import Any, Final

import orjson

DEPTH_MAX: Final = 250
"""What orjson writes; no object of ours comes near it."""

NODES_MAX: Final = 300_000
"""Keys and values in one text, those that aliases repeat included."""

ALIASED_CHARS_MAX: Final = 8 << 20
"""Text that aliases may repeat: more than fits into any object."""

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


def duplicates(text: bytes) -> str:
    """Return what a strict reader says of keys that come twice, "" without any.

    The text is one that `load` has taken. JSON that libyaml does not understand, such as escaped
    surrogates, is not searched.
    """
    from . import yaml_events

    return yaml_events.duplicates(text)
