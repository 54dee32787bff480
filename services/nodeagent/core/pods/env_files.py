"""Parses the env files that a pod's init containers write for the other containers. Pure.

A line is `NAME='value'`; values may span lines. Source: kubelet, pkg/kubelet/util/env.
"""

import re
from typing import Final

_BLANK: Final = re.compile(r"[ \t]*(?:#[^\n]*)?(?:\n|$)")
"""A line that is empty or only a comment."""
_NAME: Final = re.compile(r"[ \t]*(?P<key>[^=\s]+)(?P<space>[ \t]*)=")
"""The start of an assignment, `NAME=`.

Space before the `=` is captured to report it as an error.
"""
_VALUE: Final = re.compile(r"'(?P<text>[^']*)'[ \t]*(?:#[^\n]*)?(?:\n|$)")
"""A quoted value and the rest of its last line, which may have a comment."""
_EMPTY_VALUE: Final = re.compile(r"[ \t][^\n]*(?:\n|$)")
"""Whitespace after `=` means an empty value; the rest of the line is ignored."""


def value_of(text: str, key: str) -> str | None:
    """Return a variable's value, or None if it is absent. Raises ValueError on bad syntax."""
    text = text.replace("\r\n", "\n")
    offset = 0
    while offset < len(text):
        if blank := _BLANK.match(text, offset):
            offset = blank.end()
            continue
        line = text.count("\n", 0, offset) + 1
        name = _NAME.match(text, offset)
        if name is None:
            raise ValueError(f"invalid environment variable format at line {line}: missing '='")
        if name["space"]:
            reason = "whitespace before '=' is not allowed"
            raise ValueError(f"invalid environment variable format at line {line}: {reason}")
        value = _VALUE.match(text, name.end())
        if value is None:
            value = _EMPTY_VALUE.match(text, name.end())
            if value is None:
                reason = "value must be enclosed in single quotes"
                raise ValueError(f"invalid environment variable format at line {line}: {reason}")
        if name["key"] == key:
            return value["text"] if value.re is _VALUE else ""
        offset = value.end()
    return None
