"""Gives the fields that an automatic rollback restores to the user's field manager.

An automatic rollback is our extension: a controller restores the previous pod template of a
workload whose rollout failed. If the controller owned those fields, the user's next apply would
conflict with it. Once they are the user's, that apply has no conflicts, and removes the restored
fields that it does not name.

For example, a release drops the variable DEBUG and fails, and the rollback puts DEBUG back. The
user's next release, also without DEBUG, must remove it again. How that works depends on the client:

    server-side apply   `hand_over` moves DEBUG to the user's entry in managedFields
    client-side apply   `_update_last_applied` adds it to the last-applied annotation
    Helm 3              `without_unnamed` removes it when Helm's patch arrives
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

_TEMPLATE_FIELD: Final = "f:spec.f:template"
_ITEM_STEP_PREFIX: Final = "k:"
_ORDER_DIRECTIVE: Final = "$setElementOrder/"


def hand_over(type_: Type, new: Json, old: Json, rollback: Manager) -> None:
    """Move the fields of the manager `rollback` to the user who manages the pod template.

    Changes the managedFields and the last-applied annotation of `new` in place.
    """
    old_managers = _managers(old)
    new_managers = _managers(new)
    restored = new_managers.pop(rollback, None)
    template_managers = [
        manager
        for manager, owned in old_managers.items()
        if trees.at(owned.fields, _TEMPLATE_FIELD)
    ]
    if restored is not None and template_managers:
        user = max(
            template_managers,
            key=lambda manager: _rank_as_user(manager, old_managers, new_managers),
        )
        kept = new_managers[user].fields if user in new_managers else {}
        new_managers[user] = Owned(fieldsets.union(kept, restored.fields), old_managers[user].time)
    # An object that had no managedFields does not get any here.
    if old_managers:
        new["metadata"]["managedFields"] = entries.write(new_managers)
    with suppress(ValueError, TypeError, KeyError):  # the annotation is missing or malformed
        _update_last_applied(of_type(type_), new, old)


def _rank_as_user(
    manager: Manager, old_managers: Managers, new_managers: Managers
) -> tuple[object, ...]:
    """Return a sort key that is highest for the manager that most likely stands for the user.

    That is an applier that has lost fields to the rollback, or else whoever defines the containers.
    """
    is_apply = manager.operation == APPLY
    lost_fields = (
        manager not in new_managers or new_managers[manager].fields != old_managers[manager].fields
    )
    applied_failed_rollout = is_apply and lost_fields
    defines_containers = _names_containers(old_managers[manager].fields)
    last_write = old_managers[manager].time or ""
    return applied_failed_rollout, defines_containers, is_apply, lost_fields, last_write


def without_unnamed(type_: Type, patched: Any, old: Json, patch: Json, manager: str) -> Any:
    """Remove the list items that a field manager owns, but that its patch does not name.

    Helm 3 deletes only what its last release had, and so knows nothing of restored items. But a
    strategic merge patch lists all wanted items of each list that it changes.
    """
    owned = _managers(old).get(Manager(manager, UPDATE, "apps/v1"))
    shape = of_type(type_)
    fields = owned.fields if owned else {}
    with suppress(ValueError):  # items without keys, which validation reports
        patched = apply.remove(shape, patched, _unnamed_items(shape, patch, fields))
    return patched


def _unnamed_items(shape: Shape, patch: Any, owned: Fields) -> Fields:
    """Return the owned list items that the `$setElementOrder` directives of a patch leave out.

    If the variables A and B are owned, `"$setElementOrder/env": [{"name": "A"}]` leaves out B.
    """
    unnamed: Fields = {}
    if shape.items is not None:
        for step, item in steps(shape, patch):
            if step in owned and (unnamed_below := _unnamed_items(shape.items, item, owned[step])):
                unnamed[step] = unnamed_below
    elif shape is not ATOMIC and isinstance(patch, dict):
        for name, value in patch.items():
            member = name.removeprefix(_ORDER_DIRECTIVE)
            if (step := fieldsets.member_step(member)) not in owned:
                continue
            if name.startswith(_ORDER_DIRECTIVE):
                item_steps = [
                    item_step
                    for item_step in owned[step]
                    if item_step.startswith(_ITEM_STEP_PREFIX)
                ]
                unnamed_below = {
                    item_step: LEAF for item_step in item_steps if not _is_listed(item_step, value)
                }
            else:
                unnamed_below = _unnamed_items(shape.at(name), value, owned[step])
            unnamed = fieldsets.union(unnamed, {step: unnamed_below} if unnamed_below else {})
    return unnamed


def _is_listed(step: str, order: Any) -> bool:
    """Return whether `order`, the value of a `$setElementOrder` directive, names a list item.

    A subset of the item's keys is enough: `{"containerPort": 80}` names the step
    `k:{"containerPort":80,"protocol":"TCP"}`. A directive that is not a list counts as naming every
    item, so that nothing is removed.
    """
    keys = json.loads(step.removeprefix(_ITEM_STEP_PREFIX)).items()
    return not isinstance(order, list) or any(members(item).items() <= keys for item in order)


def names_containers(obj: Json, writer: Manager) -> bool:
    """Whether a field manager is one that defines the workload's containers."""
    owned = _managers(obj).get(writer)
    return owned is not None and _names_containers(owned.fields)


def _names_containers(fields: Fields) -> bool:
    """Whether a field set has a container's `name`, and not just a field such as its image."""
    containers = trees.dict_at(fields, f"{_TEMPLATE_FIELD}.f:spec.f:containers")
    return any("f:name" in container for container in containers.values())


def _managers(obj: Json) -> Managers:
    return entries.read(trees.at(obj, "metadata.managedFields"), is_stored=True)


def _update_last_applied(shape: Shape, new: Json, old: Json) -> None:
    """Make client-side apply see the restored template as what it applied last."""
    last_applied = json.loads(trees.annotations_of(new)[well_known.LAST_APPLIED])
    # The fields that `old` lacks: those that a change from `new` back to `old` would remove.
    restored = apply.compare(shape, without_managers(new), without_managers(old)).removed
    applied_fields = fieldsets.union(apply.fields_of(shape, last_applied), restored)
    applied = _extract_fields(shape, new, applied_fields)
    last_applied["spec"]["template"] = applied["spec"]["template"]
    last_applied["metadata"]["annotations"] = trees.annotations_of(applied)
    annotations = trees.annotations_of(with_last_applied(new, last_applied))
    if well_known.LAST_APPLIED in annotations:
        # kubectl ends the annotation with a newline. Without it, applying the same template again
        # still differs from the stored object, and so reaches the server as a write.
        annotations[well_known.LAST_APPLIED] = annotations[well_known.LAST_APPLIED].rstrip()
    new["metadata"]["annotations"] = annotations


def _extract_fields(shape: Shape, value: Any, fields: Fields) -> Any:
    """Return the parts of a value that are in a field set; list items keep their keys."""
    if shape is ATOMIC or shape.items is ATOMIC or not value:
        return value
    if shape.items is not None:
        return [
            json.loads(step.removeprefix(_ITEM_STEP_PREFIX))
            | _extract_fields(shape.items, item, fields[step])
            for step, item in steps(shape, value)
            if step in fields
        ]
    return {
        name: _extract_fields(shape.at(name), member, fields[step])
        for name, member in value.items()
        if (step := fieldsets.member_step(name)) in fields
    }
