"""Parses a Dockerfile, and refuses what cannot be built before any step runs. Pure.

Source: Dockerfile reference.
"""

import codecs
import json
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Final

from pybernetes.primitives.dataclass import dataclass

from .words import expand

FLAGS: Final = {
    "ADD": "checksum chmod chown exclude link unpack",
    "COPY": "chmod chown exclude from link parents",
    "FROM": "platform",
    "HEALTHCHECK": "interval retries start-interval start-period timeout",
    "RUN": "mount network security",
    **dict.fromkeys(("ARG", "CMD", "ENTRYPOINT", "ENV", "EXPOSE", "LABEL", "MAINTAINER"), ""),
    **dict.fromkeys(("ONBUILD", "SHELL", "STOPSIGNAL", "USER", "VOLUME", "WORKDIR"), ""),
}
"""Every instruction, with its flags."""
SWITCHES, REPEATED = ("link", "parents", "unpack"), ("exclude", "mount")
CHOICES: Final = {
    **dict.fromkeys(SWITCHES, ("true", "false")),
    "network": ("default", "host"),
    "security": ("sandbox",),
}
INSTRUCTIONS_MAX = 1000
DIRECTIVE = re.compile(r"(?i)\s*#\s*(syntax|escape|check)\s*=\s*(.+?)\s*")
FRONTEND = re.compile(r"(?:[^/]+/)*docker/dockerfile(?:-upstream)?(?:[:@].*)?")
QUOTED = r"""'[^']*'|"(?:\\.|[^"\\])*"|\\."""
FLAG = re.compile(rf"--((?:{QUOTED}|\S)*)\s*")
SHELL_WORD = re.compile(rf"(?:{QUOTED}|<<-?\s*|\S)+")
HEREDOC = re.compile(r"\d*<<(-?)\s*([^<]+)")
STAGE_NAME = re.compile(r"[a-z][a-z0-9_.-]*")


class BuildError(Exception):
    """A build has failed; the message gives the reason."""

    def __init__(self, message: str, line: int = 0) -> None:
        super().__init__(message)
        self.line = line
        """The line of the Dockerfile, if one is the cause."""


@contextmanager
def at_line(line: int) -> Iterator[None]:
    """Turn a ValueError into a BuildError."""
    try:
        yield
    except ValueError as error:
        raise BuildError(str(error), line) from error


@dataclass(frozen=True, slots=True)
class Heredoc:
    """A here-document."""

    word: str
    """How the instruction announces it, such as `<<-"EOF"`."""
    name: str
    text: str
    """Its lines; after `<<-`, without their leading tabs."""


@dataclass(frozen=True, slots=True)
class Instruction:
    """An instruction, whose variables are not yet substituted."""

    line: int
    text: str
    """All of it but the here-documents, on one line."""
    name: str
    flags: Mapping[str, list[str]]
    rest: str
    heredocs: tuple[Heredoc, ...]
    escape: str

    def flag(self, name: str) -> str:
        """Return a flag's value; empty if it is not given."""
        return self.flags.get(name, [""])[0]

    def words(self) -> list[str]:
        """Split the arguments at the spaces that are neither quoted nor escaped."""
        return re.findall(rf"(?:{QUOTED}|\S)+".replace("\\\\", re.escape(self.escape)), self.rest)

    def pairs(self) -> list[list[str]]:
        """Return the names and values of ENV or LABEL. Raises ValueError."""
        if "=" in (words := self.words())[0]:
            pairs = [each.split("=", 1) for each in words]
        else:
            pairs = [self.rest.split(maxsplit=1)]
        for pair in pairs:
            if len(pair) < 2 or not pair[0]:
                raise ValueError(f"{self.name} needs NAME=VALUE, not {'='.join(pair)}")
        return pairs

    def health_test(self) -> list[str]:
        """Return what HEALTHCHECK runs, as in an image's configuration. Raises ValueError."""
        match self.rest.split(maxsplit=1):
            case [word] if word.upper() == "NONE":
                return ["NONE"]
            case [word, command] if word.upper() == "CMD" and (words := exec_form(command)) != []:
                return ["CMD", *words] if words else ["CMD-SHELL", command]
        raise ValueError("expected HEALTHCHECK CMD COMMAND or HEALTHCHECK NONE")


@dataclass(frozen=True, slots=True)
class Stage:
    """A FROM instruction, and those that follow it."""

    name: str
    instructions: list[Instruction]


@dataclass(frozen=True, slots=True)
class Dockerfile:
    directives: Mapping[str, str]
    arguments: list[Instruction]
    """The ARG instructions before the first stage."""
    stages: list[Stage]


def lines_of(data: bytes) -> list[str]:
    """Decode a text file, also one that Windows has saved. Raises ValueError."""
    is_wide = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    text = data.decode("utf-16") if is_wide else data.decode("utf-8-sig", "surrogateescape")
    if "\0" in text:
        raise ValueError("it is not a text file in UTF-8")
    return re.split(r"\r*\n|\r", text)


def parse(data: bytes) -> Dockerfile:
    """Raises BuildError."""
    with at_line(1):
        lines = lines_of(data)
    result = Dockerfile(directives := _directives(lines), [], [])
    for count, each in enumerate(instructions(lines, directives.get("escape", "\\"))):
        with at_line(each.line):
            if count == INSTRUCTIONS_MAX:
                raise ValueError(f"there are more than {INSTRUCTIONS_MAX} instructions")
            if each.name == "FROM":
                result.stages.append(Stage(_stage_name(each, result.stages), []))
            elif each.name in ("ENV", "LABEL"):
                each.pairs()
            elif each.name == "HEALTHCHECK":
                each.health_test()
        if not (result.stages or each.name == "ARG"):
            raise BuildError(f"{each.name} must follow a FROM instruction", each.line)
        (result.stages[-1].instructions if result.stages else result.arguments).append(each)
    if not result.stages:
        raise BuildError("there is no FROM instruction", 1)
    return result


def _directives(lines: list[str]) -> dict[str, str]:
    found: dict[str, str] = {}
    for number, line in enumerate(lines, 1):
        if not (match := DIRECTIVE.fullmatch(line)):
            break
        name, value = match[1].lower(), match[2]
        if name in found:
            raise BuildError(f"the {name} directive is repeated", number)
        if name == "escape" and value not in ("\\", "`"):
            raise BuildError("the escape character must be \\ or `", number)
        if name == "syntax" and not FRONTEND.fullmatch(value):
            raise BuildError(f"the frontend {value} is not supported", number)
        found[name] = value
    return found


def _stage_name(start: Instruction, earlier: list[Stage]) -> str:
    match start.rest.lower().split():
        case [_]:
            return ""
        case [_, "as", name] if STAGE_NAME.fullmatch(name):
            if any(each.name == name for each in earlier):
                raise ValueError(f"there is already a stage {name}")
            return name
    raise ValueError("expected FROM IMAGE or FROM IMAGE AS NAME, where NAME starts with a letter")


def instructions(lines: list[str], escape: str = "\\") -> Iterator[Instruction]:
    """Yield the instructions in these lines. Raises BuildError."""
    numbered = enumerate(lines, 1)
    code = ((n, line) for n, line in numbered if line.strip()[:1] not in ("", "#"))
    for number, line in code:
        parts = []
        while (head := line.rstrip(" \t")).endswith(escape) and not head.endswith(escape * 2):
            parts.append(head[:-1])
            _, line = next(code, (0, ""))
        with at_line(number):
            text = "".join((*parts, line)).strip()
            name, flags, rest = _split(text)
            inner, _, command = _split(rest) if name == "ONBUILD" else (name, flags, rest)
            if name == "ONBUILD" and inner in ("FROM", "MAINTAINER", "ONBUILD"):
                raise ValueError(f"{inner} is not allowed after ONBUILD")
            may_have_heredocs = inner in ("ADD", "COPY", "RUN") and exec_form(command) is None
            words = SHELL_WORD.findall(command) if may_have_heredocs else []
            heredocs = tuple(_heredoc(x, numbered) for x in map(HEREDOC.fullmatch, words) if x)
        yield Instruction(number, text, name, flags, rest, heredocs, escape)


def _split(text: str) -> tuple[str, dict[str, list[str]], str]:
    """Return an instruction's name, flags and arguments."""
    word, rest = [*text.split(maxsplit=1), "", ""][:2]
    if (name := word.upper()) not in FLAGS:
        raise ValueError(f"unknown instruction {word}")
    flags: dict[str, list[str]] = {}
    while match := FLAG.match(rest):
        rest = rest[match.end() :]
        if not match[1]:
            break
        unquoted = re.sub(QUOTED, lambda x: _unquoted(x[0]), match[1])
        flag, has_value, value = unquoted.partition("=")
        if flag not in FLAGS[name].split():
            raise ValueError(f"{name} --{flag} is not supported")
        if not (has_value or flag in SWITCHES):
            raise ValueError(f"--{flag} needs a value, as in --{flag}=VALUE")
        value = (value.lower() or "true") if flag in SWITCHES else value
        if value not in CHOICES.get(flag, (value,)):
            raise ValueError(f"{name} --{flag}={value} is not supported")
        if flag in flags and flag not in REPEATED:
            raise ValueError(f"--{flag} is repeated")
        flags.setdefault(flag, []).append(value)
    if not (rest or name in ("CMD", "ENTRYPOINT")):
        raise ValueError(f"{name} needs an argument")
    return name, flags, rest


def _unquoted(text: str) -> str:
    return re.sub(r"\\(.)", r"\1", text if text[0] == "\\" else text[1:-1])


def _heredoc(match: re.Match[str], lines: Iterator[tuple[int, str]]) -> Heredoc:
    name, text = expand(match[2].replace("$", r"\$"), {}), list[str]()
    for _, line in lines:
        if (line := line.lstrip("\t") if match[1] else line) == name:
            return Heredoc(match[0], name, "".join(text))
        text.append(line + "\n")
    raise ValueError(f"the here-document has no last line {name}")


def exec_form(text: str) -> list[str] | None:
    """Return arguments that are written as a JSON array; None otherwise. Raises ValueError."""
    try:
        words = json.loads(text) if text.startswith("[") else None
    except (ValueError, RecursionError):
        return None
    if words is not None and not all(isinstance(each, str) for each in words):
        raise ValueError("a JSON array must contain only strings")
    return words
