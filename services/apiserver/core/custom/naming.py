"""CRD naming: accepts names that no other CRD of the group has, and sets Established.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/controller/status/
naming_controller.go and pkg/controller/establish.
"""

import base64
from collections import Counter, defaultdict
from collections.abc import Container, Iterator, Sequence
from datetime import datetime
from typing import Final

from pybernetes.machinery import conditions
from pybernetes.machinery.resource import Json

from .. import trees
from ..rules.certificate_rules import chain_fault
from . import approval
from .definition import Definition, Names

BUNDLE: Final = "spec.conversion.webhook.clientConfig.caBundle"
_OF_RESOURCES: Final = (("plural", "Plural"), ("singular", "Singular"))
_OF_KINDS: Final = (("kind", "Kind"), ("listKind", "ListKind"))


class NamesInUse:
    """The accepted CRD names of each group."""

    def __init__(self) -> None:
        self._resources: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self._kinds: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self._refused: defaultdict[str, dict[str, None]] = defaultdict(dict)

    def change(self, group: str, names: Names, by: int) -> None:
        """Add (`by` = 1) or remove (`by` = -1) a CRD's names."""
        for used, group_names in (
            (self._resources[group], (names.plural, names.singular, *names.short_names)),
            (self._kinds[group], (names.kind, names.list_kind)),
        ):
            for name in group_names:
                used[name] += by
                if not used[name]:
                    del used[name]
        if not self._resources[group] and not self._kinds[group]:
            del self._resources[group], self._kinds[group]

    def settle(self, definition: Definition, *, is_refused: bool) -> None:
        """Record whether a CRD has a name conflict."""
        waiting = self._refused[definition.group]
        if is_refused:
            waiting[definition.name] = None
        else:
            waiting.pop(definition.name, None)
        if not waiting:
            del self._refused[definition.group]

    def refused(self, group: str) -> list[str]:
        """Return the CRDs of a group that have name conflicts."""
        return list(self._refused.get(group, ()))

    def of(self, group: str) -> tuple[Container[str], Container[str]]:
        """Return the resource names and the kind names in use in a group."""
        return self._resources.get(group, ()), self._kinds.get(group, ())


def is_settled(definition: Definition) -> bool:
    """Return whether a CRD's accepted names and conditions are up to date.

    Differs: Kubernetes never restores the conditions if a client removes them and keeps the names.
    """
    if definition.names != definition.accepted or not definition.is_true("Established"):
        return False
    if not approval.is_protected(definition.group):
        return True
    condition = conditions.get(definition.conditions, approval.CONDITION) or {}
    _, reason, message = approval.approval_condition(definition.annotations)
    return (condition.get("reason"), condition.get("message")) == (reason, message)


def compute_status(tree: Json, used: tuple[Container[str], Container[str]], now: datetime) -> Json:
    """Compute a CRD's status, given the names in use."""
    requested = trees.members(tree, "spec.names")
    status = dict(trees.members(tree, "status"))
    current = trees.members(status, "acceptedNames")
    accepted, conflict = _accepted(requested, current, *used)
    status["acceptedNames"] = accepted
    updated: list[Json] = trees.items(status, "conditions")
    reason, message = conflict or ("NoConflicts", "no conflicts found")
    names = "False" if conflict else "True"
    updated = conditions.put(
        updated, "NamesAccepted", names, now=now, reason=reason, message=message
    )
    if not conditions.is_true(updated, "Established"):
        state = names
        reason = "InitialNamesAccepted"
        message = "the initial names have been accepted"
        if conflict:
            reason = "NotAccepted"
            message = "not all names are accepted"
        elif bundle_fault(tree):
            state = "False"
            reason = "InvalidCABundle"
            message = "The conversion webhook CABundle is invalid"
        updated = conditions.put(
            updated, "Established", state, now=now, reason=reason, message=message
        )
    if approval.is_protected(trees.text(tree, "spec.group")):
        state, reason, message = approval.approval_condition(trees.annotations_of(tree))
        updated = conditions.put(
            updated, approval.CONDITION, state, now=now, reason=reason, message=message
        )
    status["conditions"] = updated
    return status


def bundle_fault(tree: Json) -> str:
    """Return what is wrong with the CA bundle of a CRD's conversion webhook, if it has one."""
    return chain_fault(base64.b64decode(trees.text(tree, BUNDLE)))


def _accepted(
    requested: Json, current: Json, resources: Container[str], kinds: Container[str]
) -> tuple[Json, tuple[str, str] | None]:
    """Return the new acceptedNames, and the reason and message of the last conflict."""
    result = dict(current)
    conflict: tuple[str, str] | None = None
    for used, keys in ((resources, _OF_RESOURCES), (kinds, _OF_KINDS)):
        for key, label in keys:
            name = requested.get(key) or ""
            if name != current.get(key) and name in used:
                conflict = (f"{label}Conflict", _in_use(name))
            else:
                result[key] = name
        if used is resources:
            short_names = trees.items(requested, "shortNames")
            conflicts = list(_conflicts(short_names, trees.items(current, "shortNames"), resources))
            if conflicts:
                text = conflicts[0] if len(conflicts) == 1 else f"[{', '.join(conflicts)}]"
                conflict = ("ShortNamesConflict", text)
            else:
                result["shortNames"] = short_names
    result["categories"] = trees.items(requested, "categories")
    return {key: value for key, value in result.items() if value}, conflict


def _conflicts(
    requested: Sequence[str], current: Sequence[str], used: Container[str]
) -> Iterator[str]:
    for name in requested:
        if name not in current and name in used:
            yield _in_use(name)


def _in_use(name: str) -> str:
    return f'"{name}" is already in use'
