"""Decides whether a container runs on its image's file system or on the host's. Pure."""

from collections.abc import Sequence

AUTO, ALWAYS, NEVER = "auto", "always", "never"
MODES = (AUTO, ALWAYS, NEVER)


def mirrors(given: Sequence[str]) -> list[tuple[str, str]]:
    """Read pairs of a registry and who has its images, too. Raises ValueError."""
    pairs = [each.partition("=")[::2] for each in given]
    for (registry, mirror), text in zip(pairs, given, strict=True):
        if not registry or not mirror or "/" in text:
            raise ValueError(
                f'--registry-mirrors: Invalid value: "{text}": must have the form'
                " docker.io=mirror:port"
            )
    return pairs


def wants_image(mode: str, command: Sequence[str], *, is_here: bool, has_program: bool) -> bool:
    """Say whether a container needs its image.

    `auto` takes one that is here. One that is not it has pulled only for a container without a
    command, or with one that this machine does not have.
    """
    if mode == AUTO:
        return is_here or not command or not has_program
    return mode == ALWAYS
