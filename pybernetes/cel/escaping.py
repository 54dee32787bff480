"""Escaping of field names in CEL: `self.x__dash__kubernetes` for `x-kubernetes`.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/cel/escaping.go.
"""

import re
from typing import Final

RESERVED: Final = frozenset(
    {
        "as",
        "break",
        "const",
        "continue",
        "else",
        "false",
        "for",
        "function",
        "if",
        "import",
        "in",
        "let",
        "loop",
        "namespace",
        "null",
        "package",
        "return",
        "true",
        "var",
        "void",
        "while",
    }
)
"""CEL's reserved words; a field with such a name is also accessible unescaped."""

_ESCAPES: Final = {"__": "__underscores__", ".": "__dot__", "-": "__dash__", "/": "__slash__"}
_UNESCAPES: Final = {spelled: name for name, spelled in _ESCAPES.items()}
_ALLOWED: Final = re.compile(r"[A-Za-z_./-][A-Za-z0-9_./-]*")
_ESCAPED: Final = re.compile("__[^_]+__")


def escape(name: str) -> str | None:
    """Return a field's name escaped for CEL; None if it cannot be escaped."""
    if name in RESERVED:
        return f"__{name}__"
    if not _ALLOWED.fullmatch(name):
        return None
    return re.sub("__|[./-]", lambda match: _ESCAPES[match[0]], name)


def unescape(escaped: str) -> str | None:
    """Return the field name for an escaped identifier; None if the escaping is invalid."""
    if "__" not in escaped:
        return escaped
    word = escaped[2:-2]
    if word in RESERVED and escaped == f"__{word}__":
        return word
    if any(sequence not in _UNESCAPES for sequence in _ESCAPED.findall(escaped)):
        return None
    return _ESCAPED.sub(lambda sequence: _UNESCAPES[sequence[0]], escaped)
