"""Columns of kubectl's tables, and how kubectl prints ages, labels and lists.

A `path` names a field with dots, such as `status.phase`.

Source: Kubernetes pkg/printers/internalversion/printers.go and util/duration.
"""

from collections.abc import Callable, Iterable, Mapping
from datetime import datetime
from typing import Any

from pybernetes.machinery import labels, timestamps
from pybernetes.machinery.errors import BadRequest
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from . import trees

NONE = "<none>"
UNSET = "<unset>"
UNKNOWN = "<unknown>"

Cell = str | int | float | bool | None
Value = Callable[[Json, datetime], Cell]
"""Computes a cell from an object and the current time."""

_LISTED_MAX = 3
_MINUTE_S = 60
_HOUR_S = 3600
_DAY_S = 86400
_YEAR_DAYS = 365


@dataclass(frozen=True, slots=True)
class Column:
    """One column of a kind's table."""

    name: str
    value: Value
    type: str = "string"
    format: str = ""
    priority: int = 0
    """0: always shown; 1: with `-o wide` only."""
    description: str = ""


def at(
    name: str, path: str, default: Cell = "", *, type: str = "string", wide: bool = False
) -> Column:
    """Return a column with the value at a path, or `default` if it is missing or empty."""
    return Column(
        name,
        lambda obj, now: trees.at(obj, path) or default,
        type=type,
        priority=int(wide),
        description=f"{path} of the object.",
    )


def number(name: str, path: str, *, type: str = "integer") -> Column:
    """Return the column that shows a number, 0 if missing."""
    return at(name, path, 0, type=type)


def computed(
    name: str,
    value: Callable[[Json], Cell],
    description: str,
    *,
    type: str = "string",
    wide: bool = False,
) -> Column:
    """Return a column computed from the object alone."""
    return Column(
        name,
        lambda obj, now: value(obj),
        type=type,
        priority=int(wide),
        description=description,
    )


def item_count(name: str, path: str, description: str) -> Column:
    """Return the column that shows how many items the list at a path has."""
    return computed(name, lambda obj: len(trees.list_at(obj, path)), description, type="integer")


def time_since(name: str, path: str, default: str = UNKNOWN) -> Column:
    """Return a column with the age of the timestamp at a path."""
    return Column(
        name,
        lambda obj, now: (
            age(trees.text_at(obj, path), now) if trees.text_at(obj, path) else default
        ),
        description=f"Time since {path}.",
    )


def age(timestamp: str, now: datetime) -> str:
    """Return how long ago a timestamp was; `<unknown>` without one."""
    if not timestamp:
        return UNKNOWN
    return human_duration((now - timestamps.parse(timestamp)).total_seconds())


def human_duration(seconds: float) -> str:
    """Return a duration as kubectl prints it, to two units at most: `95s`, `5m3s`, `2d4h`, `3y`."""
    whole_s = int(seconds)
    if whole_s < 0:
        # A timestamp just in the future is tolerated, because the clocks of machines differ.
        return "0s" if whole_s == -1 else "<invalid>"
    if whole_s < 2 * _MINUTE_S:
        return f"{whole_s}s"
    minutes = whole_s // _MINUTE_S
    hours = whole_s // _HOUR_S
    days = whole_s // _DAY_S
    if minutes < 10:
        return _in_two_units(minutes, "m", whole_s % _MINUTE_S, "s")
    if minutes < 3 * 60:
        return f"{minutes}m"
    if hours < 8:
        return _in_two_units(hours, "h", minutes % 60, "m")
    if hours < 48:
        return f"{hours}h"
    if days < 8:
        return _in_two_units(days, "d", hours % 24, "h")
    if days < 2 * _YEAR_DAYS:
        return f"{days}d"
    if days < 8 * _YEAR_DAYS:
        return _in_two_units(days // _YEAR_DAYS, "y", days % _YEAR_DAYS, "d")
    return f"{days // _YEAR_DAYS}y"


def _in_two_units(big: int, big_unit: str, small: int, small_unit: str) -> str:
    """Format a duration such as `5m3s`, leaving out the smaller unit if it is zero."""
    return f"{big}{big_unit}{small}{small_unit}" if small else f"{big}{big_unit}"


def label_text(label_map: Mapping[str, str] | None, default: str = NONE) -> str:
    """Return labels as `a=b,c=d`, sorted."""
    return ",".join(f"{key}={value}" for key, value in sorted((label_map or {}).items())) or default


def selector_text(selector: Any) -> str:
    """Return a LabelSelector as kubectl prints it."""
    try:
        return str(labels.from_label_selector(selector)) or NONE
    except BadRequest:
        return "<invalid>"


def first_few(values: Iterable[str], default: str) -> str:
    """Return the first three items, comma-separated, and the count of the remaining ones."""
    items = list(values)
    if not items:
        return default
    text = ",".join(items[:_LISTED_MAX])
    rest = len(items) - _LISTED_MAX
    return f"{text} + {rest} more..." if rest > 0 else text


NAME = Column(
    "Name",
    lambda obj, now: trees.name_of(obj),
    format="name",
    description="Name, unique among objects of this kind in its namespace.",
)
AGE = Column(
    "Age",
    lambda obj, now: age(trees.text_at(obj, "metadata.creationTimestamp"), now),
    description="Time since the object was created.",
)
CREATED_AT = Column(
    "Created At",
    lambda obj, now: trees.text_at(obj, "metadata.creationTimestamp"),
    type="date",
    description="When the object was created.",
)


def of_template(path: str) -> tuple[Column, Column]:
    """Return the wide columns Containers and Images of the pod template's spec at `path`."""

    def joined(member: str) -> Callable[[Json], Cell]:
        return lambda obj: ",".join(
            str(container.get(member) or "")
            for container in trees.list_at(obj, f"{path}.containers")
        )

    return (
        computed("Containers", joined("name"), "Names of the containers.", wide=True),
        computed("Images", joined("image"), "Images of the containers.", wide=True),
    )


def of_selector(path: str) -> Column:
    """Return the wide column Selector of the LabelSelector at `path`."""
    return computed(
        "Selector",
        lambda obj: selector_text(trees.at(obj, path)),
        "Label selector for the managed pods.",
        wide=True,
    )
