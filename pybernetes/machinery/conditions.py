"""Status conditions in JSON trees: find one, or set one and maintain its transition time."""

from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any

from . import timestamps
from .resource import Json


def get(conditions: Iterable[Mapping[str, Any]] | None, type_: str) -> Mapping[str, Any] | None:
    """Return the condition of that type; None if there is none."""
    return next(
        (condition for condition in conditions or () if condition.get("type") == type_), None
    )


def is_true(conditions: Iterable[Mapping[str, Any]] | None, type_: str) -> bool:
    """Return whether the condition of that type exists and is True."""
    condition = get(conditions, type_)
    return condition is not None and condition.get("status") == "True"


def is_ready(obj: Any) -> bool:
    """Return whether the Ready condition of a typed object, such as a Node or a Pod, is True."""
    return any(
        condition.type == "Ready" and condition.status == "True"
        for condition in obj.status.conditions
    )


def put(
    conditions: Iterable[Json] | None,
    type_: str,
    status: str,
    *,
    now: datetime,
    reason: str = "",
    message: str = "",
    extra: Mapping[str, Any] | None = None,
) -> list[Json]:
    """Return the conditions with this one set.

    `lastTransitionTime` moves only if the status changed; `extra` holds further members, such as
    a Deployment's `lastUpdateTime`.
    """
    existing = list(conditions or ())
    old = get(existing, type_)
    since = None
    if old is not None and old.get("status") == status:
        since = old.get("lastTransitionTime")
    new: Json = {
        "type": type_,
        "status": status,
        "lastTransitionTime": since or timestamps.format(now),
        "reason": reason,
        "message": message,
        **(extra or {}),
    }
    new = {key: value for key, value in new.items() if value != ""}
    if old is None:
        return [*existing, new]
    return [new if condition is old else condition for condition in existing]
