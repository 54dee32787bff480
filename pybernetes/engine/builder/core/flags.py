"""Parses the flags of an instruction, such as `--from=build`. Pure.

Source: Dockerfile reference.
"""

import re
from collections.abc import Mapping
from typing import Final

from .words import quoted_pattern

FLAGS_BY_INSTRUCTION: Final[Mapping[str, tuple[str, ...]]] = {
    "ADD": ("checksum", "chmod", "chown", "exclude", "link", "unpack"),
    "COPY": ("chmod", "chown", "exclude", "from", "link", "parents"),
    "FROM": ("platform",),
    "HEALTHCHECK": ("interval", "retries", "start-interval", "start-period", "timeout"),
    "RUN": ("mount", "network", "security"),
}
BOOLEAN_FLAGS = ("link", "parents", "unpack")
REPEATABLE_FLAGS = ("exclude", "mount")
SUPPORTED_VALUES: Final[Mapping[str, tuple[str, ...]]] = {
    **dict.fromkeys(BOOLEAN_FLAGS, ("true", "false")),
    "network": ("default", "host"),
    "security": ("sandbox",),
}
"""A flag that is not listed takes any value."""
QUOTED = quoted_pattern("\\")
FLAG = re.compile(rf"--(?P<flag>(?:{QUOTED}|\S)*)\s*")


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


def _parse_flag(instruction_name: str, text: str) -> tuple[str, str]:
    """Return the name and the value of a flag that is given without its dashes."""
    name, has_value, value = re.sub(QUOTED, _unquote, text).partition("=")
    if name not in FLAGS_BY_INSTRUCTION.get(instruction_name, ()):
        raise ValueError(f"{instruction_name} --{name} is not supported")
    if name in BOOLEAN_FLAGS:
        value = value.lower() or "true"
    elif not has_value:
        raise ValueError(f"--{name} needs a value, as in --{name}=VALUE")
    if name in SUPPORTED_VALUES and value not in SUPPORTED_VALUES[name]:
        raise ValueError(f"{instruction_name} --{name}={value} is not supported")
    return name, value


def _unquote(quoted: re.Match[str]) -> str:
    text = quoted.group()
    if text.startswith(("'", '"')):
        text = text[1:-1]
    return re.sub(r"\\(.)", r"\1", text)
