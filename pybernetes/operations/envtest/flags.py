"""Converts the command line of a Go program to the flags of one of our services. Pure."""

import dataclasses
from collections.abc import Iterator, Sequence
from typing import Any

from pybernetes.component.config import flags_of

from ..upstream_flags import Harmless, is_harmless

Flags = dict[str, list[str]]
"""The values of each flag, by its name without dashes."""


def parse(arguments: Sequence[str]) -> Flags:
    """Parse `--name=value`, `--name value` and `--name`. Raises ValueError."""
    flags: Flags = {}
    open_flag = None  # the previous flag, if the next argument may be its value
    for argument in filter(None, arguments):  # envtest's templates may yield empty arguments
        if argument.startswith("-") and argument != "-":
            name, has_value, value = argument.lstrip("-").partition("=")
            flags.setdefault(name, []).append(value if has_value else "true")
            open_flag = None if has_value else name
        elif open_flag is not None:
            flags[open_flag][-1] = argument
            open_flag = None
        else:
            raise ValueError(f"unexpected argument {argument!r}")
    return flags


def take(flags: Flags, name: str, default: str = "") -> str:
    """Remove a flag and return its last value, or else `default`."""
    return flags.pop(name, [default])[-1]


def take_list(flags: Flags, name: str) -> list[str]:
    """Remove a flag and return the comma-separated items of all its values."""
    return [item.strip() for value in flags.pop(name, ()) for item in value.split(",") if item]


def for_service(
    config: Any, flags: Flags, harmless: Harmless, problems: list[str]
) -> Iterator[str]:
    """Yield the flags that a service has, and add a problem for each other that is not harmless.

    `config` is the service's Config dataclass. A flag's alias is replaced by its main name.
    """
    fields = {
        flag.removeprefix("--"): field
        for field in dataclasses.fields(config)
        for flag in flags_of(field)
    }
    for name, values in flags.items():
        if name in fields:
            yield from (f"{flags_of(fields[name])[0]}={value}" for value in values)
        elif not is_harmless(harmless, name, values):
            problems.append(f"--{name}={','.join(values)}: not implemented")


def refuse(problems: Sequence[str]) -> None:
    """Raise ValueError if there are problems, each of which starts with its flag."""
    if problems:
        raise ValueError("\n  ".join(("cannot honour these flags; remove them:", *problems)))
