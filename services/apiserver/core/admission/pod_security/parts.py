"""Shared by the Pod Security checks: iterating over containers, and formatting violations."""

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ... import trees

_CONTAINERS: Final = ("initContainers", "containers", "ephemeralContainers")


@dataclass(frozen=True, slots=True)
class Finding:
    """A violation reported by a check."""

    reason: str
    detail: str

    def __str__(self) -> str:
        return f"{self.reason} ({self.detail})" if self.detail else self.reason


Check = Callable[[Json, Json], Finding | None]
"""A check takes a pod's metadata and spec."""


def containers(spec: Json) -> list[Json]:
    """Return the init, regular and ephemeral containers."""
    return [each for part in _CONTAINERS for each in trees.items(spec, part)]


def context(holder: Json, path: str) -> Any:
    """Return a field of a pod's or container's securityContext."""
    return trees.at(holder, f"securityContext.{path}")


def names(objects: Iterable[Json]) -> list[str]:
    """Return the names of containers or volumes."""
    return [each.get("name") or "" for each in objects]


def quoted(texts: Sequence[str]) -> str:
    """Quote the strings and join them with commas."""
    return ", ".join(f'"{text}"' for text in texts)


def listed(item_names: Sequence[str], noun: str = "container") -> str:
    """Return `container "a"`, or `containers "a", "b"`."""
    return f"{plural(noun, item_names)} {quoted(item_names)}"


def plural(noun: str, items: Sequence[Any]) -> str:
    """Pluralize a noun unless there is exactly one item."""
    return noun if len(items) == 1 else f"{noun}s"


def setters(item_names: Sequence[str], *, pod: bool) -> str:
    """Format the subject of a violation: the pod, containers, or both."""
    return " and ".join([*(["pod"] if pod else []), *([listed(item_names)] if item_names else [])])


def is_windows(spec: Json) -> bool:
    """Return whether this is a Windows pod, to which many checks do not apply."""
    return trees.text(spec, "os.name") == "windows"


def has_user_namespace(spec: Json) -> bool:
    """Return whether the pod runs in a user namespace (`hostUsers: false`)."""
    return spec.get("hostUsers") is False
