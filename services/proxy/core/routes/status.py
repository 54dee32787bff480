"""Builds conditions, and merges them into the status that an object already has."""

from collections.abc import Iterable
from datetime import datetime
from typing import Final

from pybernetes.machinery import timestamps
from pybernetes.machinery.resource import Json

from .objects import CONTROLLER
from .references import Problem

MESSAGE_CHARACTERS_MAX: Final = 4_096
"""The CRDs allow 32,768; a route has up to 96 conditions, and must stay small enough to store."""
_TYPES: Final = ("Accepted", "Programmed", "ResolvedRefs", "Conflicted", "PartiallyInvalid")


def condition(type_: str, generation: int, problem: Problem | None, *, holds: bool = False) -> Json:
    """Return a condition without a timestamp.

    Its status is True if there is no problem, or if `holds`.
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
    merged = _with_conditions(desired, current, now)
    if "listeners" in desired:
        before = {each.get("name"): each for each in _entries(current, "listeners")}
        merged["listeners"] = [
            _with_conditions(each, before.get(each["name"], {}), now)
            for each in desired["listeners"]
        ]
    return {name: value for name, value in merged.items() if value != current.get(name, [])}


def parents_patch(current: Json, desired: Iterable[Json], now: datetime) -> Json:
    """Return the change to a route's status. Other controllers' entries keep their place."""
    missing = list(desired)
    parents = []
    for old in _entries(current, "parents"):
        if old.get("controllerName") != CONTROLLER:
            parents.append(old)
        elif new := next((x for x in missing if x["parentRef"] == old.get("parentRef")), None):
            missing.remove(new)
            parents.append(_with_conditions(new, old, now))
    parents += (_with_conditions(each, {}, now) for each in missing)
    return {} if parents == current.get("parents", []) else {"parents": parents}


def _with_conditions(new: Json, old: Json, now: datetime) -> Json:
    """Set the conditions' transition times, and keep conditions of other controllers' types."""
    before = _entries(old, "conditions")
    transition_times = {
        (x.get("type"), x.get("status")): x.get("lastTransitionTime") for x in before
    }
    conditions = [
        each
        | {
            "lastTransitionTime": transition_times.get((each["type"], each["status"]))
            or timestamps.format(now)
        }
        for each in new["conditions"]
    ]
    return new | {"conditions": conditions + [x for x in before if x.get("type") not in _TYPES]}


def _entries(tree: Json, name: str) -> list[Json]:
    entries = tree.get(name)
    return [each for each in entries if isinstance(each, dict)] if isinstance(entries, list) else []
