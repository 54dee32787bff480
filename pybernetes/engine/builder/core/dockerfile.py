"""Parses a Dockerfile into stages, and refuses bad syntax before any step runs. Pure.

Source: Dockerfile reference.
"""

import codecs
import re
from collections.abc import Mapping

from pybernetes.primitives.dataclass import dataclass

from .errors import BuildError, at_line
from .instructions import Instruction, parse_assignments, parse_health_test, parse_instructions
from .words import DEFAULT_ESCAPE

INSTRUCTIONS_MAX = 1000
DIRECTIVE = re.compile(r"(?i)\s*#\s*(?P<name>syntax|escape|check)\s*=\s*(?P<value>.+?)\s*")
STANDARD_FRONTEND = re.compile(r"(?:[^/]+/)*docker/dockerfile(?:-upstream)?(?:[:@].*)?")
"""Matches Docker's own `# syntax=` images, such as `docker.io/docker/dockerfile:1`."""
STAGE_NAME = re.compile(r"[a-z][a-z0-9_.-]*")


@dataclass(frozen=True, slots=True, kw_only=True)
class Stage:
    """A part of a Dockerfile that builds one image."""

    name: str
    """The name after AS, in lower case; empty if the stage has none."""
    instructions: list[Instruction]
    """FROM, and the instructions up to the next FROM."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Dockerfile:
    directives: Mapping[str, str]
    """The parser directives, such as `# syntax=docker/dockerfile:1`, by name."""
    global_args: list[Instruction]
    """The ARG instructions before the first stage."""
    stages: list[Stage]


def decode_lines(data: bytes) -> list[str]:
    """Return the lines of a text file, also of one that Windows has saved. Raises ValueError."""
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        text = data.decode("utf-16")
    else:
        text = data.decode("utf-8-sig", "surrogateescape")
    if "\0" in text:
        raise ValueError("it is not a text file in UTF-8")
    return re.split(r"\r*\n|\r", text)


def parse(data: bytes) -> Dockerfile:
    """Parse the content of a Dockerfile. Raises BuildError."""
    with at_line(1):
        lines = decode_lines(data)
    directives = _parse_directives(lines)
    instructions = parse_instructions(lines, directives.get("escape", DEFAULT_ESCAPE))
    global_args: list[Instruction] = []
    stages: list[Stage] = []
    for count, instruction in enumerate(instructions, start=1):
        with at_line(instruction.line):
            if count > INSTRUCTIONS_MAX:
                raise ValueError(f"there are more than {INSTRUCTIONS_MAX} instructions")
            _check_syntax(instruction)
            if instruction.name == "FROM":
                name = _parse_stage_name(instruction, stages)
                stages.append(Stage(name=name, instructions=[instruction]))
            elif stages:
                stages[-1].instructions.append(instruction)
            elif instruction.name == "ARG":
                global_args.append(instruction)
            else:
                raise ValueError(f"{instruction.name} must follow a FROM instruction")
    if not stages:
        raise BuildError("there is no FROM instruction", line=1)
    return Dockerfile(directives=directives, global_args=global_args, stages=stages)


def _parse_directives(lines: list[str]) -> dict[str, str]:
    directives: dict[str, str] = {}
    for line_number, line in enumerate(lines, start=1):
        match = DIRECTIVE.fullmatch(line)
        if match is None:
            break  # after any other line, a directive is only a comment
        name = match["name"].lower()
        value = match["value"]
        if name in directives:
            raise BuildError(f"the {name} directive is repeated", line_number)
        if name == "escape" and value not in ("\\", "`"):
            raise BuildError("the escape character must be \\ or `", line_number)
        if name == "syntax" and not STANDARD_FRONTEND.fullmatch(value):
            raise BuildError(f"the frontend {value} is not supported", line_number)
        directives[name] = value
    return directives


def _check_syntax(instruction: Instruction) -> None:
    """Raise ValueError for arguments that BuildKit refuses even in a stage that is not built."""
    if instruction.name in ("ENV", "LABEL"):
        parse_assignments(instruction)
    elif instruction.name == "HEALTHCHECK":
        parse_health_test(instruction)


def _parse_stage_name(from_instruction: Instruction, earlier_stages: list[Stage]) -> str:
    match from_instruction.arguments.lower().split():
        case [_image]:
            return ""
        case [_image, "as", name] if STAGE_NAME.fullmatch(name):
            if any(stage.name == name for stage in earlier_stages):
                raise ValueError(f"there is already a stage {name}")
            return name
    raise ValueError("expected FROM IMAGE or FROM IMAGE AS NAME, where NAME starts with a letter")
