"""Reads instructions from the lines of a Dockerfile, without substituting variables. Pure.

Source: Dockerfile reference.
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace

from pybernetes.primitives.dataclass import dataclass

from .errors import at_line
from .flags import QUOTED, split_flags
from .words import DEFAULT_ESCAPE, expand, quoted_pattern

INSTRUCTION_NAMES = (
    "ADD",
    "ARG",
    "CMD",
    "COPY",
    "ENTRYPOINT",
    "ENV",
    "EXPOSE",
    "FROM",
    "HEALTHCHECK",
    "LABEL",
    "MAINTAINER",
    "ONBUILD",
    "RUN",
    "SHELL",
    "STOPSIGNAL",
    "USER",
    "VOLUME",
    "WORKDIR",
)
SHELL_WORD = re.compile(rf"(?:{QUOTED}|<<-?\s*|\S)+")
"""A word of a shell command. Spaces within quotes, or in `<< EOF`, do not end the word."""
HEREDOC_OPENER = re.compile(r"\d*<<(?P<strips_tabs>-?)\s*(?P<name>[^<]+)")
"""A word that opens a here-document: `<<EOF`, `<<-"EOF"`, or with a descriptor, `3<<EOF`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Heredoc:
    """A here-document."""

    opener: str
    """The word that announces the here-document, such as `<<-"EOF"`."""
    name: str
    """The line that ends the here-document, such as `EOF`."""
    text: str
    """The content; after `<<-`, without the leading tabs of its lines."""

    @property
    def is_literal(self) -> bool:
        """Whether quotes around the name turn off the substitution of variables."""
        return "'" in self.opener or '"' in self.opener


@dataclass(frozen=True, slots=True, kw_only=True)
class Instruction:
    """An instruction, whose variables are not yet substituted."""

    line: int
    text: str
    """The whole instruction on one line, without its here-documents."""
    name: str
    flags: Mapping[str, list[str]]
    """The values of each flag, such as `--mount`, which may be given more than once."""
    arguments: str
    """The text after the name and the flags."""
    escape: str
    """The Dockerfile's escape character."""
    heredocs: tuple[Heredoc, ...] = ()

    def flag(self, name: str) -> str:
        """Return a flag's value; empty if the flag is not given."""
        return self.flags[name][0] if name in self.flags else ""

    def expand(self, word: str, env: Mapping[str, str]) -> str:
        """Substitute the variables in a word, and remove its quotes and escapes.

        Raises ValueError.
        """
        return expand(word, env, self.escape)

    def words(self) -> list[str]:
        """Split the arguments at the spaces that are neither quoted nor escaped."""
        return re.findall(rf"(?:{quoted_pattern(self.escape)}|\S)+", self.arguments)

    def arguments_with_heredocs(self) -> str:
        """Return the arguments followed by the here-documents, as a shell would read them."""
        bodies = [heredoc.text + heredoc.name for heredoc in self.heredocs]
        return "\n".join([self.arguments, *bodies])


def parse_instructions(lines: Iterable[str], escape: str = DEFAULT_ESCAPE) -> Iterator[Instruction]:
    """Yield the instructions in these lines. Raises BuildError."""
    reader = _LineReader(lines)
    while first_line := reader.read_code_line():
        line_number = reader.line_number
        with at_line(line_number):
            text = _join_continuation_lines(first_line, reader, escape)
            instruction = _parse_instruction(text, line_number, escape)
            heredocs = [_read_heredoc(opener, reader) for opener in _heredoc_openers(instruction)]
        yield replace(instruction, heredocs=tuple(heredocs))


def parse_exec_form(text: str) -> list[str] | None:
    """Return arguments that are written as a JSON array; None otherwise. Raises ValueError."""
    if not text.startswith("["):
        return None
    try:
        words = json.loads(text)
    except ValueError, RecursionError:
        return None  # a shell command may start with `[`
    if not all(isinstance(word, str) for word in words):
        raise ValueError("a JSON array must contain only strings")
    return list(words)


def parse_assignments(instruction: Instruction) -> list[tuple[str, str]]:
    """Return the names and values of ENV or LABEL, as they are written. Raises ValueError."""
    words = instruction.words()
    if "=" in words[0]:
        pairs = [word.split("=", maxsplit=1) for word in words]
    else:  # the old form, `ENV NAME a value with spaces`
        pairs = [instruction.arguments.split(maxsplit=1)]
    for pair in pairs:
        if len(pair) != 2 or not pair[0]:
            raise ValueError(f"{instruction.name} needs NAME=VALUE, not {'='.join(pair)}")
    return [(name, value) for name, value in pairs]


def parse_health_test(instruction: Instruction) -> list[str]:
    """Return what HEALTHCHECK runs, as in an image's configuration. Raises ValueError."""
    keyword, command = _split_first_word(instruction.arguments)
    if keyword.upper() == "NONE" and not command:
        return ["NONE"]
    if keyword.upper() == "CMD" and command:
        argv = parse_exec_form(command)
        if argv is None:
            return ["CMD-SHELL", command]
        if argv:
            return ["CMD", *argv]
    raise ValueError("expected HEALTHCHECK CMD COMMAND or HEALTHCHECK NONE")


class _LineReader:
    """A position in the lines of a Dockerfile."""

    def __init__(self, lines: Iterable[str]) -> None:
        self._lines = iter(lines)
        self.line_number = 0
        """The number of the line that was read last."""

    def read_line(self) -> str | None:
        """Return the next line; None at the end."""
        self.line_number += 1
        return next(self._lines, None)

    def read_code_line(self) -> str:
        """Return the next line that is neither blank nor a comment; empty at the end."""
        while (line := self.read_line()) is not None:
            if line.strip() and not line.lstrip().startswith("#"):
                return line
        return ""


def _join_continuation_lines(line: str, reader: _LineReader, escape: str) -> str:
    """Return `line` joined with the lines that continue it after a trailing escape character."""
    parts: list[str] = []
    while True:
        trimmed = line.rstrip(" \t")
        is_continued = trimmed.endswith(escape) and not trimmed.endswith(escape + escape)
        if not is_continued:
            return "".join([*parts, line]).strip()
        parts.append(trimmed.removesuffix(escape))
        line = reader.read_code_line()


def _parse_instruction(text: str, line_number: int, escape: str) -> Instruction:
    keyword, rest = _split_first_word(text)
    name = keyword.upper()
    if name not in INSTRUCTION_NAMES:
        raise ValueError(f"unknown instruction {keyword}")
    flags, arguments = split_flags(name, rest)
    if not arguments and name not in ("CMD", "ENTRYPOINT"):
        raise ValueError(f"{name} needs an argument")
    return Instruction(
        line=line_number, text=text, name=name, flags=flags, arguments=arguments, escape=escape
    )


def _split_first_word(text: str) -> tuple[str, str]:
    match text.split(maxsplit=1):
        case [word, rest]:
            return word, rest
        case _:
            return text.strip(), ""


def _parse_trigger(onbuild: Instruction) -> Instruction:
    """Return the instruction that follows the word ONBUILD."""
    trigger = _parse_instruction(onbuild.arguments, onbuild.line, onbuild.escape)
    if trigger.name in ("FROM", "MAINTAINER", "ONBUILD"):
        raise ValueError(f"{trigger.name} is not allowed after ONBUILD")
    return trigger


def _heredoc_openers(instruction: Instruction) -> Iterator[re.Match[str]]:
    if instruction.name == "ONBUILD":
        instruction = _parse_trigger(instruction)
    if instruction.name not in ("ADD", "COPY", "RUN"):
        return
    if parse_exec_form(instruction.arguments) is not None:
        return
    for word in SHELL_WORD.findall(instruction.arguments):
        if opener := HEREDOC_OPENER.fullmatch(word):
            yield opener


def _read_heredoc(opener: re.Match[str], reader: _LineReader) -> Heredoc:
    # `expand` is called only to remove quotes. Escaping `$` keeps it from substituting variables.
    name = expand(opener["name"].replace("$", r"\$"), env={})
    lines: list[str] = []
    while (line := reader.read_line()) is not None:
        if opener["strips_tabs"]:
            line = line.lstrip("\t")
        if line == name:
            return Heredoc(opener=opener.group(), name=name, text="".join(lines))
        lines.append(line + "\n")
    raise ValueError(f"the here-document has no last line {name}")
