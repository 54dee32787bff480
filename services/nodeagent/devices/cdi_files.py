"""Reads the CDI spec files. The functions raise ConfigError for an unreadable one.

A driver on the host writes them to the host's DIRECTORIES. A driver in a pod writes them through a
hostPath volume, and so to those of its node.
"""

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from pybernetes.component import yaml_text
from pybernetes.machinery.resource import Json

from ..core.devices import cdi
from ..core.pods.environment import ConfigError
from ..volumes.node_root import NodeRoot

DIRECTORIES: Final = (Path("/etc/cdi"), Path("/var/run/cdi"))
"""The later one takes precedence."""


def of_host() -> list[Json]:
    """Return the host's specs."""
    return list(_read(DIRECTORIES))


def of_node(root: NodeRoot | None) -> list[Json]:
    """Return the specs in a node's own root, with the host's paths as the sources of mounts."""
    if root is None:
        return []
    try:
        places = filter(root.owns, map(root.locate, DIRECTORIES))
        specs = list(_read(place.host_path for place in places))
        for spec in specs:
            for mount in _mounts_of(spec):
                source = root.locate(Path(mount["hostPath"]))
                mount["hostPath"] = str(source.host_path)
                if source.read_only:
                    mount["options"] = ["ro"]
    except OSError as error:
        raise ConfigError(f"{cdi.FAILED}: {error}") from error
    return specs


def _mounts_of(spec: Json) -> Iterator[Json]:
    for part in (spec, *(spec.get("devices") or ())):
        mounts = (part.get("containerEdits") or {}).get("mounts") or ()
        yield from (mount for mount in mounts if "hostPath" in mount)


def _read(directories: Iterable[Path]) -> Iterator[Json]:
    for directory in filter(Path.is_dir, directories):
        for path in sorted(directory.iterdir()):
            if path.suffix in (".json", ".yaml", ".yml"):
                try:
                    spec = yaml_text.read(path, strict=False)
                except ValueError as error:
                    raise ConfigError(f"{cdi.FAILED}: {path}: {error}") from error
                if isinstance(spec, dict):
                    yield spec
