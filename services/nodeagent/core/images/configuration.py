"""Applies an image's configuration to a container. Pure.

Source: OCI image specification, config.md; kubelet and Docker for who overrides whom.
"""

import posixpath
from collections.abc import Mapping, Sequence
from typing import Any

from pybernetes.machinery.dataclass import dataclass

STANDARD_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


@dataclass(frozen=True, slots=True, kw_only=True)
class Configuration:
    """How an image wants to be run."""

    entrypoint: tuple[str, ...] = ()
    command: tuple[str, ...] = ()
    env: Mapping[str, str]
    working_dir: str = ""
    user: str = ""
    """`name`, `uid`, `name:group`, ...: looked up in the image's own files."""
    stop_signal: str = ""
    """As `SIGQUIT`; empty: SIGTERM."""
    volumes: tuple[str, ...] = ()
    """Directories whose files are not the image's to keep."""


def configuration(tree: Any) -> Configuration:
    """Read the configuration of an image; what is missing or malformed is as if it were not set."""
    given = tree.get("config") if isinstance(tree, Mapping) else None
    told: Mapping[str, Any] = given if isinstance(given, Mapping) else {}
    volumes = told.get("Volumes")
    return Configuration(
        entrypoint=_texts(told.get("Entrypoint")),
        command=_texts(told.get("Cmd")),
        env=dict(each.partition("=")[::2] for each in _texts(told.get("Env")) if "=" in each),
        working_dir=str(told.get("WorkingDir") or ""),
        user=str(told.get("User") or ""),
        stop_signal=_signal(str(told.get("StopSignal") or "")),
        volumes=tuple(sorted(volumes)) if isinstance(volumes, Mapping) else (),
    )


def arguments(image: Configuration, command: Sequence[str], args: Sequence[str]) -> list[str]:
    """Return the words of a container's program: a command of the pod's own replaces all."""
    if command:
        return [*command, *args]
    return [*image.entrypoint, *(args or image.command)]


def own_volumes(image: Configuration, mounted: Sequence[str]) -> list[str]:
    """Return the image's volumes at which the pod mounts nothing."""
    taken = {posixpath.normpath(each) for each in mounted}
    wanted = {posixpath.normpath("/" + each.lstrip("/")) for each in image.volumes}
    return sorted(wanted - taken - {"/"})


def _texts(value: Any) -> tuple[str, ...]:
    return tuple(map(str, value)) if isinstance(value, list) else ()


def _signal(text: str) -> str:
    """Spell a signal in full; numbers stay."""
    if not text or text.isdecimal():
        return text
    name = text.upper()
    return name if name.startswith("SIG") else f"SIG{name}"
