"""CRD naming: accepts names that no other CRD of the group has, and sets Established.

A CRD in a *protected* group (`*.k8s.io`, `*.kubernetes.io`) also gets a condition that says whether
it has Kubernetes' API approval annotation.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/controller/status/
naming_controller.go and pkg/controller/establish.
"""

import base64
from collections import Counter, defaultdict
from collections.abc import Container
from datetime import datetime
from typing import Final

from pybernetes.machinery import conditions
from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks
from ..rules.certificate_rules import chain_fault
from . import approval
from .definition import Definition, Names

BUNDLE: Final = "spec.conversion.webhook.clientConfig.caBundle"


class NamesInUse:
    """The accepted CRD names of each group."""

    def __init__(self) -> None:
        self._resources: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self._kinds: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self._refused: defaultdict[str, dict[str, None]] = defaultdict(dict)
        """For each group, the CRDs with name conflicts, as an ordered set."""

    def change(self, group: str, names: Names, by: int) -> None:
        """Add (`by` = 1) or remove (`by` = -1) a CRD's names."""
        for use_counts, crd_names in (
            (self._resources[group], (names.plural, names.singular, *names.short_names)),
            (self._kinds[group], (names.kind, names.list_kind)),
        ):
            for name in crd_names:
                use_counts[name] += by
                if not use_counts[name]:
                    del use_counts[name]
        if not self._resources[group] and not self._kinds[group]:
            del self._resources[group], self._kinds[group]

    def settle(self, definition: Definition, *, is_refused: bool) -> None:
        """Record whether a CRD has a name conflict."""
        refused_crds = self._refused[definition.group]
        if is_refused:
            refused_crds[definition.name] = None
        else:
            refused_crds.pop(definition.name, None)
        if not refused_crds:
            del self._refused[definition.group]

    def refused(self, group: str) -> list[str]:
        """Return the CRDs of a group that have name conflicts."""
        return list(self._refused.get(group, ()))

    def of(self, group: str) -> tuple[Container[str], Container[str]]:
        """Return the resource names and the kind names in use in a group."""
        return self._resources.get(group, ()), self._kinds.get(group, ())


def is_settled(definition: Definition) -> bool:
    """Return whether a CRD's accepted names and conditions are up to date.

    Unlike in Kubernetes, conditions that a client removes are restored even if the names stay.
    """
    if definition.names != definition.accepted or not definition.is_true("Established"):
        return False
    if not approval.is_protected(definition.group):
        return True
    condition = conditions.get(definition.conditions, approval.CONDITION) or {}
    _, reason, message = approval.approval_condition(definition.annotations)
    return (condition.get("reason"), condition.get("message")) == (reason, message)


def compute_status(crd: Json, used: tuple[Container[str], Container[str]], now: datetime) -> Json:
    """Compute a CRD's status. `used` is what `NamesInUse.of` returns for its group."""
    requested = trees.dict_at(crd, "spec.names")
    status = dict(trees.dict_at(crd, "status"))
    current = trees.dict_at(status, "acceptedNames")
    used_resources, used_kinds = used
    accepted, conflict = _accept_names(requested, current, used_resources, used_kinds)
    status["acceptedNames"] = accepted
    crd_conditions: list[Json] = trees.list_at(status, "conditions")
    reason, message = conflict or ("NoConflicts", "no conflicts found")
    names_accepted = "False" if conflict else "True"
    crd_conditions = conditions.put(
        crd_conditions, "NamesAccepted", names_accepted, now=now, reason=reason, message=message
    )
    if not conditions.is_true(crd_conditions, "Established"):
        condition_status = names_accepted
        reason = "InitialNamesAccepted"
        message = "the initial names have been accepted"
        if conflict:
            reason = "NotAccepted"
            message = "not all names are accepted"
        elif bundle_fault(crd):
            condition_status = "False"
            reason = "InvalidCABundle"
            message = "The conversion webhook CABundle is invalid"
        crd_conditions = conditions.put(
            crd_conditions, "Established", condition_status, now=now, reason=reason, message=message
        )
    if approval.is_protected(trees.text_at(crd, "spec.group")):
        condition_status, reason, message = approval.approval_condition(trees.annotations_of(crd))
        crd_conditions = conditions.put(
            crd_conditions,
            approval.CONDITION,
            condition_status,
            now=now,
            reason=reason,
            message=message,
        )
    status["conditions"] = crd_conditions
    return status


def bundle_fault(crd: Json) -> str:
    """Return the error in the CA bundle of a CRD's conversion webhook, or "" if there is none."""
    return chain_fault(base64.b64decode(trees.text_at(crd, BUNDLE)))


def _accept_names(
    requested: Json, current: Json, used_resources: Container[str], used_kinds: Container[str]
) -> tuple[Json, tuple[str, str] | None]:
    """Return the new acceptedNames, and the reason and message of the last conflict, if any.

    Where a requested name is in use by another CRD, the current name stays.
    """
    accepted = dict(current)
    conflicts: list[tuple[str, str]] = []

    def accept(key: str, used: Container[str], conflict_reason: str) -> None:
        name = requested.get(key) or ""
        if name != current.get(key) and name in used:
            conflicts.append((conflict_reason, _in_use_message(name)))
        else:
            accepted[key] = name

    accept("plural", used_resources, "PluralConflict")
    accept("singular", used_resources, "SingularConflict")
    short_names = trees.list_at(requested, "shortNames")
    added = [name for name in short_names if name not in trees.list_at(current, "shortNames")]
    messages = [_in_use_message(name) for name in added if name in used_resources]
    if messages:
        conflicts.append(("ShortNamesConflict", checks.aggregate(messages)))
    else:
        accepted["shortNames"] = short_names
    accept("kind", used_kinds, "KindConflict")
    accept("listKind", used_kinds, "ListKindConflict")
    accepted["categories"] = trees.list_at(requested, "categories")
    last_conflict = conflicts[-1] if conflicts else None
    return {key: value for key, value in accepted.items() if value}, last_conflict


def _in_use_message(name: str) -> str:
    return f'"{name}" is already in use'
