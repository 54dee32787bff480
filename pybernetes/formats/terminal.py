"""Terminal escape sequences in the output of programs."""

import re
from typing import Final

_ESCAPE: Final = re.compile(
    r"\x1b(\[[0-?]*[ -/]*[@-~]?|[\]PX^_][^\x07\x1b\n]*(\x07|\x1b\\)?|[ -/]*[0-~]?)"
)
"""A control sequence, control string or other escape sequence of ECMA-48, or the start of one."""


def strip_escapes(text: str) -> str:
    """Return the text without colours, cursor movements and window titles."""
    return _ESCAPE.sub("", text)
