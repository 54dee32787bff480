"""Interprets the node agent's flags `--images` and `--registry-mirrors`.

A container runs either on its image's file system or on the host's. The value of `--images`, one of
MODES, decides which.
"""

from collections.abc import Sequence

from pybernetes.engine.core.mirrors import parse, without_login

AUTO = "auto"
ALWAYS = "always"
NEVER = "never"
MODES = (AUTO, ALWAYS, NEVER)


def mirrors(values: Sequence[str]) -> list[tuple[str, str]]:
    """Parse `registry=mirror` pairs. Raises ValueError."""
    pairs = []
    for text in values:
        registry, _, address = text.partition("=")
        try:
            if not registry or not address or "/" in registry:
                raise ValueError("must have the form docker.io=mirror:port[/path]")
            parse(address)  # only to validate it
        except ValueError as error:
            shown = without_login(text)
            raise ValueError(f'--registry-mirrors: Invalid value: "{shown}": {error}') from None
        pairs.append((registry, address))
    return pairs


def wants_image(mode: str, command: Sequence[str], *, is_present: bool, has_program: bool) -> bool:
    """Return whether a container runs from its image.

    `is_present` says that the node has the image, and `has_program` that the host has the command's
    executable. `auto` uses an image that is present. It pulls one only if the container has no
    command or the host lacks the executable.
    """
    if mode == AUTO:
        return is_present or not command or not has_program
    return mode == ALWAYS
