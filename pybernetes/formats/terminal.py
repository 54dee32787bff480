"""Terminal escape sequences in the output of programs."""

import re
from typing import Final

_ESCAPE: Final = re.compile(
    r"\x1b("
    r"\[[0-?]*[ -/]*[@-~]?"  # a control sequence, such as a colour
    r"|[\]PX^_][^\x07\x1b\n]*(\x07|\x1b\\)?"  # a control string, such as a window title
    r"|[ -/]*[0-~]?"  # any other sequence
    r")"
)
"""An escape sequence of ECMA-48, or the start of one."""


def strip_escapes(text: str) -> str:
    """Return the text without colours, cursor movements and window titles."""
    return _ESCAPE.sub("", text)
