"""Makes writes behave as in an older Kubernetes release, or with other feature gates.

`Emulation` acts on these lists of each missing feature in the release table:

    fields, drops  fields to remove from written objects ("drops35": only from 1.35 on)
    edits          names of functions in EDITS, which undo more than one field
    rules          names of validation rules that the feature relaxed, and which apply again
    functions      CEL functions that new expressions may not use
    errors         patterns of validation errors to suppress
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any

from pybernetes.machinery import owners
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.releases import Release
from pybernetes.machinery.resource import Json
from pybernetes.schema.normalise import SCHEMA_OR
from pybernetes.schema.scheme import ResourceType
from pybernetes.schema.types import Field, Type

from .edits import EDITS, Edit, drop_field
from .rules import RULES, UPDATE_RULES, Rule

_Routes = dict[str, list[tuple[Field, str]]]
"""By type name, the fields that lead to a wanted type, each with the name of its own type."""


class Parts:
    """Finds the parts of objects that have one of the wanted types, without a full walk."""

    def __init__(self, wanted: Iterable[str]) -> None:
        self._wanted = frozenset(wanted)
        self._routes: dict[Type, _Routes] = {}

    def of(self, root: Type, obj: Json | None) -> Iterable[tuple[str, Json, str]]:
        """Return (type name, part, path) for the wanted parts of an object, parents first."""
        is_custom = root.handling is not None
        if not self._wanted or is_custom:
            return ()  # nothing in a custom resource depends on the release
        if (routes := self._routes.get(root)) is None:
            routes = self._routes[root] = self._routes_from(root)
        return self._walk(routes, root.name, obj, "")

    def _routes_from(self, root: Type) -> _Routes:
        """Return the fields that lead from a root type to the wanted types.

        To find the PodSpec in a Deployment, for example, the routes are Deployment: `spec`,
        DeploymentSpec: `template`, and PodTemplateSpec: `spec`. The status is never visited.
        """
        # Find every type below the root, with the fields that hold it. The list grows meanwhile.
        holders_by_type: dict[str, list[tuple[str, Field]]] = defaultdict(list)
        types_to_visit = [root]
        for type_ in types_to_visit:
            for field in type_.fields.values():
                if field.type is not None:
                    child = _object_type(field.type)
                    if child.name not in holders_by_type and child is not root:
                        types_to_visit.append(child)
                    holders_by_type[child.name].append((type_.name, field))
        # Then go back up from the wanted types, and note the fields on the way.
        routes: _Routes = defaultdict(list)
        names_to_visit = list(self._wanted)
        for type_name in names_to_visit:
            for parent, field in holders_by_type.pop(type_name, ()):
                routes[parent].append((field, type_name))
                names_to_visit.append(parent)
        return routes

    def _walk(
        self, routes: _Routes, type_name: str, value: Any, path: str
    ) -> Iterator[tuple[str, Json, str]]:
        if isinstance(value, list):
            for index, item in enumerate(value):
                yield from self._walk(routes, type_name, item, f"{path}[{index}]")
        if not isinstance(value, dict):
            return
        if type_name in self._wanted:
            yield type_name, value, path
        for field, child_type_name in routes.get(type_name, ()):
            if member := value.get(field.json):
                child_path = f"{path}.{field.json}" if path else field.json
                if field.map:
                    for key, item in member.items():
                        yield from self._walk(routes, child_type_name, item, f"{child_path}[{key}]")
                else:
                    yield from self._walk(routes, child_type_name, member, child_path)


def _object_type(type_: Type) -> Type:
    """Return the type that a JSON object has in a field of this type."""
    # A union, such as a schema or a boolean: a JSON object can only be the schema.
    if type_.json.startswith(SCHEMA_OR):
        return next(field.type for field in type_.own_fields if field.type is not None)
    return type_


def _edits_by_type(release: Release) -> dict[str, list[tuple[str, Edit]]]:
    """Return, by type name, each missing feature's name with an edit that removes it."""
    edits: dict[str, list[tuple[str, Edit]]] = defaultdict(list)
    if release.keeps_gated_fields:  # a special case for 1.36 with its default gates
        return edits
    for feature in release.missing:
        if feature.is_gate and not feature.state(release.minor):
            continue  # the gate does not exist yet: its fields are unknown or invalid, not dropped
        for edit_name in feature.lists.get("edits", ()):
            type_name, edit = EDITS[edit_name]
            edits[type_name].append((feature.name, edit))
        dropped = list(feature.lists.get("drops", ()))
        if release.minor >= 35:
            dropped += feature.lists.get("drops35", ())
        # "fields" are unknown to the release. They need dropping too, because the API server itself
        # sets some of them.
        dropped += feature.lists.get("fields", ())
        for entry in dropped:
            type_name, _, field = entry.rpartition(".")
            edits[type_name].append((feature.name, drop_field(field)))
    return edits


def _rules_by_type(release: Release) -> dict[str, list[Rule]]:
    """Return, by type name, the validation rules that a release has beyond the latest one."""
    rules: dict[str, list[Rule]] = defaultdict(list)
    for rule_name in release.without("rules"):
        if rule_name not in UPDATE_RULES:
            type_name, rule = RULES[rule_name]
            rules[type_name].append(rule)
    if functions := frozenset(release.without("functions")):
        from . import expressions  # lazy: imports CEL's parser

        for type_name, keys in expressions.EXPRESSIONS.items():
            rules[type_name].append(partial(expressions.check, functions, keys))
    return rules


def _is_copy_of_deployment(served: ResourceType, obj: Json) -> bool:
    """Return whether an object is a Deployment's ReplicaSet, which must keep its whole template.

    The Deployment may still use a feature that has been switched off. If its new ReplicaSet lost
    the feature, their templates would differ, and the controller would create one ReplicaSet after
    another. Differs: Kubernetes drops the feature from such a ReplicaSet too.
    """
    if (served.resource.group, served.resource.plural) != ("apps", "replicasets"):
        return False
    owner = owners.controller_of(obj) or {}
    return (owner.get("apiVersion"), owner.get("kind")) == ("apps/v1", "Deployment")


class Emulation:
    """Makes writes behave as in a release.

    As in Kubernetes, an object may go on using a feature that was switched off after it was stored.
    """

    def __init__(self, release: Release) -> None:
        self._edits = _edits_by_type(release)
        self._rules = _rules_by_type(release)
        self._update_rules = [
            UPDATE_RULES[name] for name in release.without("rules") if name in UPDATE_RULES
        ]
        self._later_error_patterns = [
            re.compile(pattern, re.DOTALL) for pattern in release.without("errors")
        ]
        """Patterns of the validation errors that only later releases report."""
        self._parts_to_edit = Parts(self._edits)
        self._parts_to_check = Parts(self._rules)

    def drop(self, served: ResourceType, new: Json, old: Json | None = None) -> None:
        """Remove the missing features from `new`, in place, except those that `old` uses."""
        if _is_copy_of_deployment(served, new):
            return
        used_by_old: set[str] | None = None
        for feature, part, changes in self._changes(served, new):
            if used_by_old is None:
                used_by_old = {used for used, _, _ in self._changes(served, old)}
            if feature in used_by_old:
                continue
            for key, value in changes.items():
                if value is None:
                    del part[key]
                else:
                    part[key] = value

    def causes(
        self,
        served: ResourceType,
        new: Json,
        old: Json | None,
        subresource: str,
        causes: list[Cause],
    ) -> list[Cause]:
        """Return this release's validation errors, given `causes`, those of the latest release."""
        is_custom = served.type.handling is not None
        plural = "customresource" if is_custom else served.resource.plural
        revised = [
            cause
            for cause in causes
            if not self._is_later_error(cause, plural, is_custom=is_custom)
        ]
        if subresource != "status":
            violations = list(self._violations(served, new))
            if violations:
                # An update may go on breaking a rule that the stored object breaks.
                tolerated_rules = {rule for rule, _ in self._violations(served, old)}
                revised += (cause for rule, cause in violations if rule not in tolerated_rules)
        if old is not None and not is_custom:
            endpoint = f"{plural}/{subresource}" if subresource else plural
            for rule_endpoint, update_rule in self._update_rules:
                if rule_endpoint == endpoint and new.get("spec") != old.get("spec"):
                    revised += update_rule(new, old)
        return revised

    def _is_later_error(self, cause: Cause, plural: str, *, is_custom: bool) -> bool:
        """Return whether a validation error is one that only later releases report."""
        patterns = self._later_error_patterns
        if is_custom:  # only the patterns that explicitly name custom resources apply
            patterns = [pattern for pattern in patterns if pattern.pattern.startswith(plural)]
        text = f"{plural} {cause.field}: {cause.message}"
        return any(pattern.match(text) for pattern in patterns)

    def _changes(self, served: ResourceType, obj: Json | None) -> Iterator[tuple[str, Json, Json]]:
        """Yield (feature, part, fields to change) for each use of a missing feature."""
        for type_name, part, _ in self._parts_to_edit.of(served.type, obj):
            for feature, edit in self._edits[type_name]:
                if changes := edit(part):
                    yield feature, part, changes

    def _violations(self, served: ResourceType, obj: Json | None) -> Iterator[tuple[Rule, Cause]]:
        for type_name, part, path in self._parts_to_check.of(served.type, obj):
            for rule in self._rules[type_name]:
                yield from ((rule, cause) for cause in rule(part, path))
