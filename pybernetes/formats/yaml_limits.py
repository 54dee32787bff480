"""The size limits of YAML input, and the error for input that is rejected."""

from typing import Final

DEPTH_MAX: Final = 250
"""About the deepest nesting that orjson can write; real objects are far shallower."""

NODES_MAX: Final = 300_000
"""Maximum keys and values in one text, including alias expansions."""

ALIASED_CHARS_MAX: Final = 8 << 20
"""Maximum characters that aliases may expand to; more than fits into any object."""

DUPLICATES_MAX: Final = 100
"""Maximum duplicate keys to report, in JSON too. Source: sigs.k8s.io/json."""

DIRECTIVES_MAX: Final = 100
"""Maximum %TAG directives in one text: libyaml's cost is quadratic in their number."""


class YamlError(ValueError):
    """The text is invalid YAML, exceeds a limit, or cannot be represented as JSON."""
