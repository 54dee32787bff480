"""Warnings about overlapping file paths in one volume.

Source: Kubernetes pkg/api/pod/warnings.go (warningsForOverlappingVirtualPaths).
"""

from collections.abc import Iterable, Iterator
from typing import Final

from pybernetes.machinery.resource import Json

from .. import trees
from ..resources import account_volumes

_NAMED: Final = {"configMap": ("ConfigMap", "name"), "secret": ("Secret", "secretName")}

_Path = tuple[str, str]
"""A path and a description of its source; "" if there is only one source."""


def of_paths(volumes: Iterable[Json]) -> Iterator[str]:
    """Warn about file paths in a volume that are equal or nested."""
    for volume in volumes:
        name = volume.get("name") or ""
        for kind in ("configMap", "secret", "downwardAPI"):
            if kind in volume and (key_items := trees.items(volume[kind], "items")):
                description = _describe(kind, volume[kind], of_volume=True)
                yield from _overlaps(name, description, ((_path(item), "") for item in key_items))
        sources = trees.items(volume.get("projected"), "sources")
        if not all(sources):
            yield f'volume "{name}" (Projected) has no sources provided'
        if len(sources) > 1 and volume["projected"] != account_volumes.PROJECTED:
            yield from _overlaps(name, "Projected", _parts(sources))


def _parts(sources: Iterable[Json]) -> Iterator[_Path]:
    for source in sources:
        for kind, part in source.items():
            description = _describe(kind, part)
            is_file = kind in ("serviceAccountToken", "clusterTrustBundle")
            for item in (part,) if is_file else trees.items(part, "items"):
                yield _path(item), description


def _describe(kind: str, part: Json, *, of_volume: bool = False) -> str:
    if kind in _NAMED:
        label, key = _NAMED[kind]
        return f'{label} "{part.get(key if of_volume else "name") or ""}"'
    if kind == "clusterTrustBundle":
        return f'ClusterTrustBundle "{part.get("name") or part.get("signerName") or ""}"'
    return kind[0].upper() + kind[1:]


def _path(item: Json) -> str:
    return (item.get("path") or "").rstrip("/")


def _overlaps(volume: str, description: str, paths: Iterable[_Path]) -> Iterator[str]:
    seen: list[_Path] = []
    for file_path in paths:
        for other in seen:
            long = f"{file_path[0]}/"
            short = f"{other[0]}/"
            if long.startswith(short) or short.startswith(long):
                text = f"{_format_path(file_path)} with {_format_path(other)}"
                yield f'volume "{volume}" ({description}): overlapping paths: {text}'
        if file_path[0]:
            seen.append(file_path)


def _format_path(file_path: _Path) -> str:
    path, source = file_path
    return f'"{path}" ({source})' if source else f'"{path}"'
