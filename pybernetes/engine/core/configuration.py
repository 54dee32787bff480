"""Applies an image's configuration to a container. Pure.

Source: OCI image specification, config.md; kubelet and Docker for the precedence rules.
"""

import posixpath
from collections.abc import Mapping, Sequence
from typing import Any

from pybernetes.formats.go_json import fields
from pybernetes.primitives.dataclass import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Configuration:
    """The execution parameters in an image's config."""

    entrypoint: tuple[str, ...] = ()
    command: tuple[str, ...] = ()
    env: Mapping[str, str]
    working_dir: str = ""
    user: str = ""
    """`name`, `uid`, `name:group`, ...; resolved in the image's passwd and group files."""
    stop_signal: str = ""
    """For example `SIGQUIT`; empty means SIGTERM."""
    volumes: tuple[str, ...] = ()
    """Directories that the image declares as volumes."""


def configuration(document: Any) -> Configuration:
    """Parse an image config; missing or malformed fields count as unset."""
    config = fields(fields(document).get("config"))
    volumes = config.get("volumes")
    return Configuration(
        entrypoint=_strings(config.get("entrypoint")),
        command=_strings(config.get("cmd")),
        env=_environment(_strings(config.get("env"))),
        working_dir=str(config.get("workingdir") or ""),
        user=str(config.get("user") or ""),
        stop_signal=_signal_name(str(config.get("stopsignal") or "")),
        volumes=tuple(sorted(volumes)) if isinstance(volumes, Mapping) else (),
    )


def architecture_of(document: Any) -> str:
    """Return the architecture in an image config, such as `arm64`; empty if it has none."""
    return str(fields(document).get("architecture") or "")


def arguments(image: Configuration, command: Sequence[str], args: Sequence[str]) -> list[str]:
    """Return a container's argv; `command` replaces both ENTRYPOINT and CMD."""
    if command:
        return [*command, *args]
    # ENTRYPOINT [""] is how a Dockerfile removes the entrypoint of its base image.
    entrypoint = () if image.entrypoint == ("",) else image.entrypoint
    return [*entrypoint, *(args or image.command)]


def anonymous_volumes(image: Configuration, mounted: Sequence[str]) -> list[str]:
    """Return the image's volumes that no other volume is mounted over."""
    mount_points = {posixpath.normpath(path) for path in mounted}
    declared = {posixpath.normpath("/" + path.lstrip("/")) for path in image.volumes}
    return sorted(declared - mount_points - {"/"})


def _environment(assignments: Sequence[str]) -> dict[str, str]:
    variables = {}
    for assignment in assignments:
        name, equals_sign, value = assignment.partition("=")
        if equals_sign:
            variables[name] = value
    return variables


def _strings(value: Any) -> tuple[str, ...]:
    """Read a list of strings, in which null is an empty string, as in Go."""
    if not isinstance(value, list):
        return ()
    return tuple("" if item is None else str(item) for item in value)


def _signal_name(text: str) -> str:
    """Normalize a signal name to `SIG...`; numbers are unchanged."""
    if not text or text.isdecimal():
        return text
    name = text.upper()
    return name if name.startswith("SIG") else f"SIG{name}"
