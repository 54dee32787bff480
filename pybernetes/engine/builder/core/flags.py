"""Parses the flags of a Dockerfile instruction, such as `--from=build`.

As in BuildKit, an invalid flag is an error even in a stage that the build skips. A valid flag that
we do not support is an error only in a stage that is built.

Source: Dockerfile reference.
"""

import re
from collections.abc import Mapping
from typing import Final

from .words import quoted_pattern

FLAGS_BY_INSTRUCTION: Final[Mapping[str, tuple[str, ...]]] = {
    "ADD": ("checksum", "chmod", "chown", "exclude", "keep-git-dir", "link", "unpack"),
    "COPY": ("chmod", "chown", "exclude", "from", "link", "parents"),
    "FROM": ("platform",),
    "HEALTHCHECK": ("interval", "retries", "start-interval", "start-period", "timeout"),
    "RUN": ("device", "mount", "network", "security"),
}
BOOLEAN_FLAGS = ("keep-git-dir", "link", "parents", "unpack")
REPEATABLE_FLAGS = ("device", "exclude", "mount")
VALID_VALUES: Final[Mapping[str, tuple[str, ...]]] = {
    **dict.fromkeys(BOOLEAN_FLAGS, ("true", "false")),
    "network": ("default", "host", "none"),
    "security": ("insecure", "sandbox"),
}
"""A flag that is not listed takes any value."""
SUPPORTED_VALUES: Final[Mapping[str, tuple[str, ...]]] = {
    "device": (),
    "network": ("default", "host"),
    "security": ("sandbox",),
}
"""A flag that is not listed is supported with every valid value."""
QUOTED = quoted_pattern(escape="\\")
"""Matches a text in single or double quotes, or one escaped character."""
FLAG = re.compile(rf"--(?P<flag>(?:{QUOTED}|\S)*)\s*")
"""Matches one flag, up to the first space that is neither quoted nor escaped."""


def split_flags(instruction_name: str, text: str) -> tuple[dict[str, list[str]], str]:
    """Return the values of the flags that start a text, and the rest. Raises ValueError."""
    flags: dict[str, list[str]] = {}
    while match := FLAG.match(text):
        text = text[match.end() :]
        if not match["flag"]:  # a bare `--` ends the flags
            break
        name, value = _parse_flag(instruction_name, match["flag"])
        if name in flags and name not in REPEATABLE_FLAGS:
            raise ValueError(f"--{name} is repeated")
        flags.setdefault(name, []).append(value)
    return flags, text


def check_supported(flags: Mapping[str, list[str]]) -> None:
    """Raise ValueError for a valid flag that a build cannot honour."""
    for name, supported_values in SUPPORTED_VALUES.items():
        for value in flags.get(name, ()):
            if value not in supported_values:
                raise ValueError(f"--{name}={value} is not supported")


def _parse_flag(instruction_name: str, text: str) -> tuple[str, str]:
    """Return the name and the value of a flag that is given without its dashes."""
    name, has_value, value = re.sub(QUOTED, _unquote, text).partition("=")
    if name not in FLAGS_BY_INSTRUCTION.get(instruction_name, ()):
        raise ValueError(f"{instruction_name} has no flag --{name}")
    if name in BOOLEAN_FLAGS:
        value = value.lower() or "true"
    elif not has_value:
        raise ValueError(f"--{name} needs a value, as in --{name}=VALUE")
    if name in VALID_VALUES and value not in VALID_VALUES[name]:
        raise ValueError(f"--{name} must be one of {', '.join(VALID_VALUES[name])}, not {value}")
    return name, value


def _unquote(quoted: re.Match[str]) -> str:
    text = quoted.group()
    if text.startswith(("'", '"')):
        text = text[1:-1]
    return re.sub(r"\\(.)", r"\1", text)
