"""Parses the env files that a pod's init containers write for the other containers. Pure.

A line is `NAME='value'`; values may span lines. Source: kubelet, pkg/kubelet/util/env.
"""

import re
from typing import Final

_BLANK: Final = re.compile(r"[ \t]*(?:#[^\n]*)?(?:\n|$)")
_NAME: Final = re.compile(r"[ \t]*([^=\s]+)([ \t]*)=")
_VALUE: Final = re.compile(r"'([^']*)'[ \t]*(?:#[^\n]*)?(?:\n|$)")
_NOTHING: Final = re.compile(r"[ \t][^\n]*(?:\n|$)")
"""Whitespace after `=` means an empty value; the rest of the line is ignored."""


def value_of(text: str, wanted: str) -> str | None:
    """Return a variable's value, or None if it is absent. Raises ValueError on bad syntax."""
    at = 0
    while at < len(text):
        if blank := _BLANK.match(text, at):
            at = blank.end()
            continue
        line = text.count("\n", 0, at) + 1
        name = _NAME.match(text, at)
        if name is None:
            raise ValueError(f"invalid environment variable format at line {line}: missing '='")
        if name[2]:
            why = "whitespace before '=' is not allowed"
            raise ValueError(f"invalid environment variable format at line {line}: {why}")
        value = _VALUE.match(text, name.end())
        if value is None:
            value = _NOTHING.match(text, name.end())
            if value is None:
                why = "value must be enclosed in single quotes"
                raise ValueError(f"invalid environment variable format at line {line}: {why}")
        if name[1] == wanted:
            return value[1] if value.re is _VALUE else ""
        at = value.end()
    return None
