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


class Parser(argparse.ArgumentParser):
    """The parser of `pybernetes` and of each command."""

    examples: tuple[str, ...] = ()
    """Command lines for the end of --help."""
    overview: argparse.ArgumentParser | None = None
    """A parser whose help is shown instead: argparse can group arguments, but not commands."""

    def format_help(self) -> str:
        text = self.overview.format_help() if self.overview else super().format_help()
        return text + "\n  ".join(("\nexamples:", *self.examples)) + "\n" if self.examples else text

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> tuple[Any, list[str]]:
        """Reject unknown flags here: the parent's parser does not know a command's flags."""
        parsed, rest = super().parse_known_args(args, namespace)
        if unknown := [each.partition("=")[0] for each in rest if each.startswith("-")]:
            suggestion = did_you_mean(unknown[0], self._flags())
            self.error(f"unrecognized arguments: {' '.join(rest)}{suggestion}")
        return parsed, rest

    def _flags(self) -> list[str]:
        """Return the long flags; only the help lists them publicly. Python 3.14 colours it."""
        text = re.sub(r"\x1b\[[\d;]*m", "", self.format_help())
        return re.findall(r"--[-\w]+", " ".join(re.findall(r"(?m)^  (-.*?)(?:  |$)", text)))

    def error(self, message: str) -> NoReturn:
        pattern = r"argument COMMAND: invalid choice: (.*?)(?:, maybe .*)? \(choose from (.*)\)"
        if invalid := re.fullmatch(pattern, message):
            suggestion = did_you_mean(invalid[1][1:-1], re.findall(r"[-\w]+", invalid[2]))
            message = f"unknown command {invalid[1]}{suggestion}"
        self.exit(2, f"{self.prog}: error: {message}\nSee `{self.prog} --help`.\n")


def did_you_mean(word: str, choices: Iterable[str]) -> str:
    """Return the end of an error message, which names the closest choice; empty if none is."""
    from difflib import get_close_matches

    by_name = {each.lstrip("-"): each for each in choices}
    word = word.lstrip("-").lower()
    if SYNONYMS.get(word) in by_name:
        word = SYNONYMS[word]
    closest = get_close_matches(word, by_name, 1, SIMILARITY_MIN)
    return f"; did you mean {by_name[closest[0]]}?" if closest else ""
