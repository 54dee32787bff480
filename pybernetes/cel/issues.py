"""Compile error messages, in the wording and layout of cel-go."""

from typing import Final

_REPORTED_MAX: Final = 100
_LINE_LENGTH_MAX: Final = 16384
"""Longer source lines are not quoted."""
_WIDE_DOT: Final = "\uff0e"
_WIDE_CARET: Final = "\uff3e"
"""The marks under characters that are not ASCII, which cel-go takes to be wide."""


class Issues:
    """Collects the errors of the parser and the checker."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.found: list[tuple[int, str]] = []
        """The offset and the message of each error."""

    def report(self, offset: int, message: str) -> None:
        """Add an error at a text offset; -1 means no position."""
        self.found.append((offset, message))

    def __str__(self) -> str:
        """Return the errors in source order, each with its source line and a caret."""
        reported = sorted(self.found, key=lambda issue: issue[0])[:_REPORTED_MAX]
        lines = [self._format(*issue) for issue in reported]
        if more := len(self.found) - len(reported):
            lines.append(f"{more} more errors were truncated")
        return "\n".join(lines)

    def _format(self, offset: int, message: str) -> str:
        """Return an error's message, its source line, and a pointer to the column, as in
        `....^`.
        """
        if offset < 0:
            return f"ERROR: <input>:-1:0: {message}"
        line_start = self.text.rfind("\n", 0, offset) + 1
        line_number = self.text.count("\n", 0, offset) + 1
        line = self.text[line_start:].split("\n", 1)[0].replace("\t", " ")
        column = offset - line_start
        header = f"ERROR: <input>:{line_number}:{column + 1}: {message}"
        if len(line) > _LINE_LENGTH_MAX:
            return header
        dots = "".join("." if char.isascii() else _WIDE_DOT for char in line[:column])
        caret = "^" if line[column : column + 1].isascii() else _WIDE_CARET
        return f"{header}\n | {line}\n | {dots}{caret}"
