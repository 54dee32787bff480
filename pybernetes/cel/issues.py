"""Compile error messages, in the wording and layout of cel-go."""

from typing import Final

_REPORTED_MAX: Final = 100
_LINE_LENGTH_MAX: Final = 16384
"""Longer source lines are not quoted."""


class Issues:
    """Collects the errors of the parser and the checker."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.found: list[tuple[int, str]] = []

    def report(self, at: int, message: str) -> None:
        """Add an error at a text offset; -1 means no position."""
        self.found.append((at, message))

    def __str__(self) -> str:
        """Return the errors in source order, each with its source line and a caret."""
        first = sorted(self.found, key=lambda issue: issue[0])[:_REPORTED_MAX]
        lines = [self._format(*issue) for issue in first]
        if more := len(self.found) - len(first):
            lines.append(f"{more} more errors were truncated")
        return "\n".join(lines)

    def _format(self, at: int, message: str) -> str:
        if at < 0:
            return f"ERROR: <input>:-1:0: {message}"
        start = self.text.rfind("\n", 0, at) + 1
        number = self.text.count("\n", 0, at) + 1
        line = self.text[start:].split("\n", 1)[0].replace("\t", " ")
        header = f"ERROR: <input>:{number}:{at - start + 1}: {message}"
        if len(line) > _LINE_LENGTH_MAX:
            return header
        before = "".join("." if one < "\x80" else "\uff0e" for one in line[: at - start])
        mark = "\uff3e" if line[at - start : at - start + 1] >= "\x80" else "^"
        return f"{header}\n | {line}\n | {before}{mark}"
