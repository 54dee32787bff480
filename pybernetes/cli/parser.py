"""An argument parser with examples, grouped commands, and suggestions for typing errors."""

import argparse
import re
from collections.abc import Iterable
from typing import Any, NoReturn

SIMILARITY_MIN = 0.65
SYNONYMS = {
    **dict.fromkeys(("start", "create", "init", "run"), "up"),
    **dict.fromkeys(("stop", "delete", "destroy"), "down"),
    **dict.fromkeys(("dashboard", "ui"), "console"),
    "ls": "list",
    "ps": "status",
}
"""What similar tools call our commands."""

_COLOUR_CODE = r"\x1b\[[\d;]*m"
_FLAG_COLUMN = r"(?m)^  (-.*?)(?:  |$)"
"""Captures the left column of a line of help, such as `-n, --name NAME`."""
_INVALID_COMMAND = (
    r"argument COMMAND: invalid choice: (?P<quoted_word>.*?)(?:, maybe .*)?"
    r" \(choose from (?P<choices>.*)\)"
)
"""argparse's message about an unknown command."""


class Parser(argparse.ArgumentParser):
    """The parser of `pybernetes` and of each command."""

    examples: tuple[str, ...] = ()
    """Command lines for the end of --help."""
    overview: argparse.ArgumentParser | None = None
    """A parser whose help is shown instead: argparse can group arguments, but not commands."""

    def format_help(self) -> str:
        text = self.overview.format_help() if self.overview else super().format_help()
        if self.examples:
            text += "\n  ".join(("\nexamples:", *self.examples)) + "\n"
        return text

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> tuple[Any, list[str]]:
        """Reject unknown flags here: the parent's parser does not know a command's flags."""
        parsed, rest = super().parse_known_args(args, namespace)
        if unknown := [word.partition("=")[0] for word in rest if word.startswith("-")]:
            suggestion = did_you_mean(unknown[0], self._flags())
            self.error(f"unrecognized arguments: {' '.join(rest)}{suggestion}")
        return parsed, rest

    def _flags(self) -> list[str]:
        """Return the long flags. They are read from the help: argparse has no public list."""
        text = re.sub(_COLOUR_CODE, "", self.format_help())  # argparse colours the help
        left_column = " ".join(re.findall(_FLAG_COLUMN, text))
        return re.findall(r"--[-\w]+", left_column)

    def error(self, message: str) -> NoReturn:
        """Exit with a short message instead of the usage, and suggest a command if one is close."""
        if match := re.fullmatch(_INVALID_COMMAND, message):
            commands = re.findall(r"[-\w]+", match["choices"])
            word = match["quoted_word"][1:-1]
            message = f"unknown command {match['quoted_word']}{did_you_mean(word, commands)}"
        self.exit(2, f"{self.prog}: error: {message}\nSee `{self.prog} --help`.\n")


def did_you_mean(word: str, choices: Iterable[str]) -> str:
    """Return "; did you mean X?" for the choice closest to `word`, or "" if none is close."""
    from difflib import get_close_matches

    by_name = {choice.lstrip("-"): choice for choice in choices}
    word = word.lstrip("-").lower()
    if SYNONYMS.get(word) in by_name:
        word = SYNONYMS[word]
    closest = get_close_matches(word, by_name, n=1, cutoff=SIMILARITY_MIN)
    return f"; did you mean {by_name[closest[0]]}?" if closest else ""
