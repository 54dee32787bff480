"""Applies the release table to writes: drops what is missing, and revises the validation."""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any

from pybernetes.machinery.causes import Cause
from pybernetes.machinery.releases import Release
from pybernetes.machinery.resource import Json
from pybernetes.schema.normalise import SCHEMA_OR
from pybernetes.schema.scheme import ResourceType
from pybernetes.schema.types import Field, Type

from .edits import EDITS, Edit, dropping
from .rules import RULES, UPDATE_RULES, Rule

_Routes = dict[str, list[tuple[Field, str]]]
"""By type name, the fields that lead to a wanted type, each with the name of its own type."""


class Parts:
    """Walks only the fields that lead to one of the wanted types."""

    def __init__(self, wanted: Iterable[str]) -> None:
        self._wanted = frozenset(wanted)
        self._routes: dict[Type, _Routes] = {}

    def of(self, root: Type, obj: Json | None) -> Iterable[tuple[str, Json, str]]:
        """Return (type name, part, path) for the wanted parts of an object, parents first."""
        if not self._wanted or root.handling is not None:
            return ()  # nothing in a custom resource depends on the release
        if (routes := self._routes.get(root)) is None:
            routes = self._routes[root] = self._routes_from(root)
        return self._walk(routes, root.name, obj, "")

    def _routes_from(self, root: Type) -> _Routes:
        parents: dict[str, list[tuple[str, Field]]] = defaultdict(list)
        types = [root]
        for type_ in types:
            for field in type_.fields.values():
                if field.type is not None:
                    child = _object_type(field.type)
                    if child.name not in parents and child is not root:
                        types.append(child)
                    parents[child.name].append((type_.name, field))
        routes: _Routes = defaultdict(list)
        reached = list(self._wanted)
        for name in reached:
            for parent, field in parents.pop(name, ()):
                routes[parent].append((field, name))
                reached.append(parent)
        return routes

    def _walk(
        self, routes: _Routes, name: str, value: Any, path: str
    ) -> Iterator[tuple[str, Json, str]]:
        if isinstance(value, list):
            for index, item in enumerate(value):
                yield from self._walk(routes, name, item, f"{path}[{index}]")
        if not isinstance(value, dict):
            return
        if name in self._wanted:
            yield name, value, path
        for field, child in routes.get(name, ()):
            if member := value.get(field.json):
                below = f"{path}.{field.json}" if path else field.json
                for key, item in member.items() if field.map else ():
                    yield from self._walk(routes, child, item, f"{below}[{key}]")
                if not field.map:
                    yield from self._walk(routes, child, member, below)


def _object_type(type_: Type) -> Type:
    """Return the type that a JSON object has in a field of this type."""
    if type_.json.startswith(SCHEMA_OR):
        return next(field.type for field in type_.own_fields if field.type is not None)
    return type_


class Emulation:
    """Makes writes behave as in a release.

    As in Kubernetes, an object may go on using a feature that was switched off after it was stored.
    """

    def __init__(self, release: Release) -> None:
        self._edits: dict[str, list[tuple[str, Edit]]] = defaultdict(list)
        for feature in () if release.keeps_gated_fields else release.missing:
            lists = feature.lists
            if feature.is_gate and not feature.state(release.minor):
                continue  # its fields are unknown or invalid, not dropped
            for name, edit in map(EDITS.__getitem__, lists.get("edits", ())):
                self._edits[name].append((feature.name, edit))
            # the API server itself sets some fields, so unknown ones are dropped too
            later = lists.get("drops35", ()) if release.minor >= 35 else ()
            for entry in (*lists.get("drops", ()), *later, *lists.get("fields", ())):
                name, _, field = entry.rpartition(".")
                self._edits[name].append((feature.name, dropping(field)))
        names = release.without("rules")
        self._update_rules = [UPDATE_RULES[name] for name in names if name in UPDATE_RULES]
        self._rules: dict[str, list[Rule]] = defaultdict(list)
        for name, rule in (RULES[name] for name in names if name not in UPDATE_RULES):
            self._rules[name].append(rule)
        if functions := frozenset(release.without("functions")):
            from . import expressions  # lazy: imports CEL's parser

            for name, keys in expressions.EXPRESSIONS.items():
                self._rules[name].append(partial(expressions.check, functions, keys))
        self._later_errors = [re.compile(each, re.DOTALL) for each in release.without("errors")]
        self._edited, self._checked = Parts(self._edits), Parts(self._rules)

    def drop(self, served: ResourceType, new: Json, old: Json | None = None) -> None:
        """Remove the missing features from `new`, in place, except those that `old` uses."""
        used: set[str] | None = None
        for feature, part, changes in self._changes(served, new):
            if used is None:
                used = {feature for feature, _, _ in self._changes(served, old)}
            for key, value in changes.items() if feature not in used else ():
                if value is None:
                    del part[key]
                else:
                    part[key] = value

    def causes(
        self, served: ResourceType, new: Json, old: Json | None, part: str, causes: list[Cause]
    ) -> list[Cause]:
        """Return this release's validation errors, given those of the latest one.

        `part` is the subresource.
        """
        is_custom = served.type.handling is not None
        plural = "customresource" if is_custom else served.resource.plural
        revised = [
            cause
            for cause in causes
            if not any(
                pattern.match(f"{plural} {cause.field}: {cause.message}")
                for pattern in self._later_errors
                if not is_custom or pattern.pattern.startswith(plural)
            )
        ]
        if part != "status" and (broken := list(self._broken(served, new))):
            tolerated = {rule for rule, _ in self._broken(served, old)}
            revised += (cause for rule, cause in broken if rule not in tolerated)
        if old is not None and not is_custom:
            for resource, update_rule in self._update_rules:
                is_checked = resource == f"{plural}/{part}".rstrip("/")
                if is_checked and new.get("spec") != old.get("spec"):
                    revised += update_rule(new, old)
        return revised

    def _changes(self, served: ResourceType, obj: Json | None) -> Iterator[tuple[str, Json, Json]]:
        for name, part, _ in self._edited.of(served.type, obj):
            for feature, edit in self._edits[name]:
                if changes := edit(part):
                    yield feature, part, changes

    def _broken(self, served: ResourceType, obj: Json | None) -> Iterator[tuple[Rule, Cause]]:
        for name, part, path in self._checked.of(served.type, obj):
            for rule in self._rules[name]:
                yield from ((rule, cause) for cause in rule(part, path))
