"""Converts the command line of a Go program to the flags of one of our services. Pure."""

import dataclasses
from collections.abc import Iterator, Sequence
from typing import Any

from pybernetes.component.config import flags_of

Flags = dict[str, list[str]]
"""The values of each flag, by its name without dashes."""


def parse(arguments: Sequence[str]) -> Flags:
    """Parse `--name=value`, `--name value` and `--name`. Raises ValueError."""
    flags: Flags = {}
    awaiting: list[str] = []
    for argument in filter(None, arguments):  # envtest's templates may yield empty arguments
        if argument.startswith("-") and argument != "-":
            name, has_value, value = argument.lstrip("-").partition("=")
            flags.setdefault(name, []).append(value if has_value else "true")
            awaiting = [] if has_value else flags[name]
        elif awaiting:
            awaiting[-1] = argument
            awaiting = []
        else:
            raise ValueError(f"unexpected argument {argument!r}")
    return flags


def take(flags: Flags, name: str, default: str = "") -> str:
    """Remove a flag and return its last value."""
    return flags.pop(name, [default])[-1]


def take_list(flags: Flags, name: str) -> list[str]:
    """Remove a flag and return the comma-separated items of all its values."""
    return [item.strip() for each in flags.pop(name, ()) for item in each.split(",") if item]


def for_service(config: Any, flags: Flags, warnings: list[str]) -> Iterator[str]:
    """Yield the flags that a service has, and add a warning for each of the others."""
    fields = {flag[2:]: each for each in dataclasses.fields(config) for flag in flags_of(each)}
    for name, values in flags.items():
        if name in fields:
            yield from (f"{flags_of(fields[name])[0]}={value}" for value in values)
        else:
            warnings.append(f"--{name} is ignored: it is not implemented")
