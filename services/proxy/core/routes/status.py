"""Builds Gateway API conditions, and merges them into the status that an object already has."""

from collections.abc import Iterable
from datetime import datetime
from typing import Final

from pybernetes.machinery import timestamps
from pybernetes.machinery.resource import Json

from .objects import CONTROLLER
from .references import Problem

MESSAGE_CHARACTERS_MAX: Final = 4_096
"""The CRDs allow 32,768; a route has up to 96 conditions, and must stay small enough to store."""
_OUR_CONDITION_TYPES: Final = (
    "Accepted",
    "Programmed",
    "ResolvedRefs",
    "Conflicted",
    "PartiallyInvalid",
)


def condition(type_: str, generation: int, problem: Problem | None, *, holds: bool = False) -> Json:
    """Return a condition without a timestamp.

    A `problem` gives the reason and the message, and makes the status False. With `holds`, the
    status is True despite the problem, as for the condition PartiallyInvalid.
    """
    reason, message = problem or (type_, "")
    return {
        "type": type_,
        "status": "True" if problem is None or holds else "False",
        "reason": reason,
        "message": message[:MESSAGE_CHARACTERS_MAX],
        "observedGeneration": generation,
    }


def status_patch(current: Json, desired: Json, now: datetime) -> Json:
    """Return the fields of a Gateway's or GatewayClass's status that have to change."""
    merged = _merge_conditions(desired, current, now)
    if "listeners" in desired:
        old_listeners = {
            listener.get("name"): listener for listener in _entries(current, "listeners")
        }
        merged["listeners"] = [
            _merge_conditions(listener, old_listeners.get(listener["name"], {}), now)
            for listener in desired["listeners"]
        ]
    return {name: value for name, value in merged.items() if value != current.get(name, [])}


def parents_patch(current: Json, desired: Iterable[Json], now: datetime) -> Json:
    """Return the change to a route's status. Other controllers' entries keep their place."""
    unmerged = list(desired)
    parents = []
    for old in _entries(current, "parents"):
        if old.get("controllerName") != CONTROLLER:
            parents.append(old)
            continue
        same_parent = (entry for entry in unmerged if entry["parentRef"] == old.get("parentRef"))
        if new := next(same_parent, None):
            unmerged.remove(new)
            parents.append(_merge_conditions(new, old, now))
    parents += (_merge_conditions(entry, {}, now) for entry in unmerged)
    return {} if parents == current.get("parents", []) else {"parents": parents}


def _merge_conditions(new: Json, old: Json, now: datetime) -> Json:
    """Set the conditions' transition times, and keep conditions of other controllers' types."""
    old_conditions = _entries(old, "conditions")
    transition_times = {
        (entry.get("type"), entry.get("status")): entry.get("lastTransitionTime")
        for entry in old_conditions
    }
    conditions = []
    for entry in new["conditions"]:
        unchanged_since = transition_times.get((entry["type"], entry["status"]))
        conditions.append(entry | {"lastTransitionTime": unchanged_since or timestamps.format(now)})
    conditions.extend(
        entry for entry in old_conditions if entry.get("type") not in _OUR_CONDITION_TYPES
    )
    return new | {"conditions": conditions}


def _entries(tree: Json, name: str) -> list[Json]:
    """Return the objects in a list field of a status, ignoring anything malformed."""
    entries = tree.get(name)
    if not isinstance(entries, list):
        return []
    return [entry for entry in entries if isinstance(entry, dict)]
