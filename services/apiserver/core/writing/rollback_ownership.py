"""Makes the fields that an automatic rollback restores the user's, as if they had applied them.

Their next apply then has no conflicts, and removes the restored fields that it does not name.
"""

import json
from contextlib import suppress
from typing import Any, Final

from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json
from pybernetes.schema import apply, entries, fieldsets
from pybernetes.schema.entries import APPLY, UPDATE, Manager, Managers, Owned
from pybernetes.schema.fieldsets import LEAF, Fields
from pybernetes.schema.managed import without_managers
from pybernetes.schema.shapes import ATOMIC, Shape, members, of_type, steps
from pybernetes.schema.types import Type

from .. import trees
from .client_side import with_last_applied

_TEMPLATE: Final = "f:spec.f:template"
_ORDER: Final = "$setElementOrder/"


def hand_over(type_: Type, new: Json, old: Json, rollback: Manager) -> None:
    """Update the managedFields and the last applied configuration of `new`, in place."""
    before = _managers(old)
    after = _managers(new)
    restored = after.pop(rollback, None)
    users = [key for key, owned in before.items() if trees.at(owned.fields, _TEMPLATE)]
    if restored is not None and users:

        def claim(key: Manager) -> tuple[object, ...]:
            """Prefer the applier of the failed release, then whoever defines the containers."""
            is_apply = key.operation == APPLY
            has_lost = key not in after or after[key].fields != before[key].fields
            names = _names_containers(before[key].fields)
            return is_apply and has_lost, names, is_apply, has_lost, before[key].time or ""

        user = max(users, key=claim)
        kept = after[user].fields if user in after else {}
        after[user] = Owned(fieldsets.union(kept, restored.fields), before[user].time)
    if before:
        new["metadata"]["managedFields"] = entries.write(after)
    with suppress(ValueError, TypeError, KeyError):  # there is none, or it is not of this kind
        _update_last_applied(of_type(type_), new, old)


def without_unnamed(type_: Type, patched: Any, old: Json, patch: Json, manager: str) -> Any:
    """Remove the list items that a field manager owns, but that its patch does not name.

    Helm 3 deletes only what its last release had, and so knows nothing of restored items. But a
    strategic merge patch lists all wanted items of each list that it changes.
    """
    owned = _managers(old).get(Manager(manager, UPDATE, "apps/v1"))
    shape = of_type(type_)
    fields = owned.fields if owned else {}
    with suppress(ValueError):  # items without keys, which validation reports
        patched = apply.remove(shape, patched, _unnamed(shape, patch, fields))
    return patched


def _unnamed(shape: Shape, patch: Any, owned: Fields) -> Fields:
    """Return the owned list items that the `$setElementOrder` directives of a patch leave out."""
    found: Fields = {}
    if shape.items is not None:
        for step, item in steps(shape, patch):
            if step in owned and (below := _unnamed(shape.items, item, owned[step])):
                found[step] = below
    elif shape is not ATOMIC and isinstance(patch, dict):
        for name, value in patch.items():
            member = name.removeprefix(_ORDER)
            if (step := fieldsets.member_step(member)) not in owned:
                continue
            if member == name:
                below = _unnamed(shape.at(name), value, owned[step])
            else:
                items = [each for each in owned[step] if each.startswith("k:")]
                below = {each: LEAF for each in items if not _is_listed(each, value)}
            found = fieldsets.union(found, {step: below} if below else {})
    return found


def _is_listed(step: str, order: Any) -> bool:
    """Whether an item is in a directive, which names only the first of several keys."""
    keys = json.loads(step.removeprefix("k:")).items()
    return not isinstance(order, list) or any(members(each).items() <= keys for each in order)


def names_containers(obj: Json, writer: Manager) -> bool:
    """Whether a field manager is one that defines the workload's containers."""
    owned = _managers(obj).get(writer)
    return owned is not None and _names_containers(owned.fields)


def _names_containers(fields: Fields) -> bool:
    containers = trees.members(fields, f"{_TEMPLATE}.f:spec.f:containers")
    return any("f:name" in each for each in containers.values())


def _managers(obj: Json) -> Managers:
    return entries.read(trees.at(obj, "metadata.managedFields"), is_stored=True)


def _update_last_applied(shape: Shape, new: Json, old: Json) -> None:
    """Make client-side apply see the restored template as what it applied last."""
    last = json.loads(trees.annotations_of(new)[well_known.LAST_APPLIED])
    added = apply.compare(shape, without_managers(new), without_managers(old)).removed
    applied = _only(shape, new, fieldsets.union(apply.fields_of(shape, last), added))
    last["spec"]["template"] = applied["spec"]["template"]
    last["metadata"]["annotations"] = trees.annotations_of(applied)
    annotations = trees.annotations_of(with_last_applied(new, last))
    if well_known.LAST_APPLIED in annotations:
        # Without kubectl's newline, applying the same template is still a write that we see.
        annotations[well_known.LAST_APPLIED] = annotations[well_known.LAST_APPLIED].rstrip()
    new["metadata"]["annotations"] = annotations


def _only(shape: Shape, value: Any, fields: Fields) -> Any:
    """Return the parts of a value that are in a field set; list items keep their keys."""
    if shape is ATOMIC or shape.items is ATOMIC or not value:
        return value
    if shape.items is not None:
        return [
            json.loads(step.removeprefix("k:")) | _only(shape.items, item, fields[step])
            for step, item in steps(shape, value)
            if step in fields
        ]
    return {
        name: _only(shape.at(name), member, fields[step])
        for name, member in value.items()
        if (step := fieldsets.member_step(name)) in fields
    }
