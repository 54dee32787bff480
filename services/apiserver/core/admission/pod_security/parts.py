"""Helpers of the Pod Security checks: reading a pod's settings, and formatting violations."""

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ... import trees


@dataclass(frozen=True, slots=True)
class Finding:
    """A violation reported by a check."""

    reason: str
    detail: str

    def __str__(self) -> str:
        return f"{self.reason} ({self.detail})" if self.detail else self.reason


Check = Callable[[Json, Json], Finding | None]
"""A check takes a pod's metadata and spec."""


def security_setting(spec_or_container: Json, path: str) -> Any:
    """Return a field of a pod's or container's securityContext."""
    return trees.at(spec_or_container, f"securityContext.{path}")


def names(objects: Iterable[Json]) -> list[str]:
    """Return the names of containers or volumes."""
    return [obj.get("name") or "" for obj in objects]


def quoted(texts: Sequence[str]) -> str:
    """Quote the strings and join them with commas."""
    return ", ".join(f'"{text}"' for text in texts)


def format_names(item_names: Sequence[str], noun: str = "container") -> str:
    """Return `container "a"`, or `containers "a", "b"`."""
    return f"{plural(noun, item_names)} {quoted(item_names)}"


def plural(noun: str, items: Sequence[Any]) -> str:
    """Pluralize a noun unless there is exactly one item."""
    return noun if len(items) == 1 else f"{noun}s"


def format_subjects(item_names: Sequence[str], *, pod: bool) -> str:
    """Format the subject of a violation: the pod, containers, or both."""
    subjects = ["pod"] if pod else []
    if item_names:
        subjects.append(format_names(item_names))
    return " and ".join(subjects)


def is_windows(spec: Json) -> bool:
    """Return whether this is a Windows pod, to which many checks do not apply."""
    return trees.text_at(spec, "os.name") == "windows"


def has_user_namespace(spec: Json) -> bool:
    """Return whether the pod runs in a user namespace (`hostUsers: false`)."""
    return spec.get("hostUsers") is False
