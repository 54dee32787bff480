"""Warnings about overlapping file paths in one volume.

Source: Kubernetes pkg/api/pod/warnings.go (warningsForOverlappingVirtualPaths).
"""

from collections.abc import Iterable, Iterator
from typing import Final

from pybernetes.machinery.resource import Json

from .. import trees
from ..resources import account_volumes

_NAMED: Final = {"configMap": ("ConfigMap", "name"), "secret": ("Secret", "secretName")}
"""For each source that names an object: its kind, and the field with its name in a volume."""

_Path = tuple[str, str]
"""A path and a description of its source; "" if there is only one source."""


def of_paths(volumes: Iterable[Json]) -> Iterator[str]:
    """Warn about file paths in a volume that are equal or nested."""
    for volume in volumes:
        name = volume.get("name") or ""
        for kind in ("configMap", "secret", "downwardAPI"):
            if kind not in volume:
                continue
            if items := trees.list_at(volume[kind], "items"):
                description = _describe(kind, volume[kind], of_volume=True)
                yield from _overlap_warnings(
                    name, description, ((_path(item), "") for item in items)
                )
        sources = trees.list_at(volume.get("projected"), "sources")
        if not all(sources):  # one of the sources is empty: `{}`
            yield f'volume "{name}" (Projected) has no sources provided'
        # The standard service account volume, which most pods have, needs no check.
        if len(sources) > 1 and volume["projected"] != account_volumes.PROJECTED:
            yield from _overlap_warnings(name, "Projected", _projected_paths(sources))


def _projected_paths(sources: Iterable[Json]) -> Iterator[_Path]:
    for source in sources:
        for kind, settings in source.items():
            description = _describe(kind, settings)
            is_file = kind in ("serviceAccountToken", "clusterTrustBundle")
            files = [settings] if is_file else trees.list_at(settings, "items")
            for item in files:
                yield _path(item), description


def _describe(kind: str, settings: Json, *, of_volume: bool = False) -> str:
    """Describe a source for a warning, such as `Secret "tls"` or `DownwardAPI`.

    `of_volume` says that the source is set directly in a volume, not in `projected.sources`. A
    Secret is named by `secretName` in the first case, and by `name` in the second.
    """
    if kind in _NAMED:
        label, volume_key = _NAMED[kind]
        name = settings.get(volume_key if of_volume else "name") or ""
        return f'{label} "{name}"'
    if kind == "clusterTrustBundle":
        return f'ClusterTrustBundle "{settings.get("name") or settings.get("signerName") or ""}"'
    return kind[0].upper() + kind[1:]


def _path(item: Json) -> str:
    return (item.get("path") or "").rstrip("/")


def _overlap_warnings(volume: str, description: str, paths: Iterable[_Path]) -> Iterator[str]:
    seen: list[_Path] = []
    for path, source in paths:
        for other_path, other_source in seen:
            if _is_within(path, other_path) or _is_within(other_path, path):
                text = f"{_format_path(path, source)} with {_format_path(other_path, other_source)}"
                yield f'volume "{volume}" ({description}): overlapping paths: {text}'
        if path:
            seen.append((path, source))


def _is_within(path: str, directory: str) -> bool:
    return f"{path}/".startswith(f"{directory}/")


def _format_path(path: str, source: str) -> str:
    return f'"{path}" ({source})' if source else f'"{path}"'
