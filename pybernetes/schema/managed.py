"""The field manager: how a write changes the ownership of fields in managedFields.

`created`, `updated` and `applied` each take one kind of write, and return the object's managers
after it. `ignored` is the set of fields that the write cannot own, such as the status in a write to
the main resource. Each manager's fields are recorded in the API version that it used, so objects
are converted to that version before they are compared.

Suppose that the manager A has applied `replicas` and `paused`:

- B updates `replicas`: that field passes to B.
- B applies another value for `replicas`: that is a conflict with A, unless B forces it.
- A applies only `replicas`: `paused` is removed from the object, unless another manager owns it.

Go writes some unset fields as `null`, which affects who owns them, so `with_nulls` adds those
before a comparison.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/util/managedfields/internal and
structured-merge-diff merge/update.go.
"""

from collections.abc import Callable
from typing import Final

from pybernetes.machinery.json_values import equal
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from . import apply, fieldsets
from .apply import Differences
from .entries import UPDATE, Manager, Managers, Owned, capped
from .fieldsets import LEAF, Fields, Path
from .nulls import has_empty_list, has_nulls, with_nulls
from .shapes import empty, of_type
from .types import Type

BEFORE_APPLY: Final = "before-first-apply"
"""The manager assigned to the fields of an object that has no managedFields."""

_SYSTEM_FIELDS: Final[Fields] = {
    "f:apiVersion": LEAF,
    "f:kind": LEAF,
    "f:metadata": {
        ".": LEAF,
        "f:name": LEAF,
        "f:namespace": LEAF,
        "f:creationTimestamp": LEAF,
        "f:selfLink": LEAF,
        "f:uid": LEAF,
        "f:clusterName": LEAF,
        "f:generation": LEAF,
        "f:managedFields": LEAF,
        "f:resourceVersion": LEAF,
    },
}
"""Server-managed fields, which have no manager."""


Convert = Callable[[Json, str], tuple[Type, Json] | None]
"""Converts an object to another version and returns it with its type; None if unserved."""


@dataclass(frozen=True, slots=True)
class Conflict:
    """A field that another manager owns."""

    manager: Manager
    path: Path


class Conflicts(Exception):
    """An apply would change fields that other managers own."""

    def __init__(self, conflicts: list[Conflict]) -> None:
        super().__init__(f"{len(conflicts)} conflicts")
        self.found = conflicts


def created(type_: Type, new: Json, manager: Manager, now: str, ignored: Fields) -> Managers:
    """Return the managers of a new object: its creator owns every field that is set."""
    new = with_nulls(type_, without_managers(new))
    changed = apply.compare(of_type(type_), empty(type_), new).changed
    fields = fieldsets.without(fieldsets.difference(changed, _SYSTEM_FIELDS), ignored)
    return {manager: Owned(fields, now)} if fields else {}


def inherited(supplied_managers: Managers, creators: Managers) -> Managers:
    """Merge the managedFields that a client sent with a new object into the result of `created`.

    That result is `creators`. If both claim a field, the creator gets it.
    """
    result = dict(creators)
    for manager, owned in supplied_managers.items():
        fields = owned.fields
        for creator_owned in creators.values():
            fields = fieldsets.difference(fields, creator_owned.fields)
        if manager in creators:
            result[manager] = Owned(
                fieldsets.union(creators[manager].fields, fields), creators[manager].time
            )
        elif fields:
            result[manager] = Owned(fields, owned.time)
    return capped(result)


def updated(
    type_: Type,
    old: Json,
    new: Json,
    managers: Managers,
    manager: Manager,
    now: str,
    *,
    ignored: Fields = LEAF,
    convert: Convert | None = None,
) -> Managers:
    """Return the managers after an update: `manager` gets the changed fields.

    Removed fields lose their owners.
    """
    converter = _VersionConverter(type_, manager.api_version, convert, ignored)
    managers = _reconcile_with_schemas(converter, old, managers)
    comparison = converter.compare(old, new, manager.api_version)
    assert comparison is not None
    changed = fieldsets.difference(comparison.changed, _SYSTEM_FIELDS)
    if not changed and not comparison.removed:
        return managers
    others = {other: owned for other, owned in managers.items() if other != manager}
    # An update takes fields from the others without a conflict.
    result, _ = _take_changed_fields(converter, old, new, others, {manager.api_version: comparison})
    previous = managers.get(manager)
    owned_fields = fieldsets.difference(previous.fields, comparison.removed) if previous else {}
    if changed:
        result[manager] = Owned(fieldsets.union(owned_fields, changed), now)
    elif previous and owned_fields:
        result[manager] = Owned(owned_fields, previous.time)
    return capped(result)


def applied(
    type_: Type,
    live: Json,
    config: Json,
    managers: Managers,
    manager: Manager,
    now: str,
    *,
    ignored: Fields,
    force: bool,
    convert: Convert | None = None,
) -> tuple[Json, Managers]:
    """Apply a manager's configuration; return the merged object and its managers.

    Raises Conflicts unless `force`, ValueError for a list that cannot be merged.
    """
    shape = of_type(type_)
    converter = _VersionConverter(type_, manager.api_version, convert, ignored)
    managers = _reconcile_with_schemas(converter, live, managers)
    live = with_nulls(type_, without_managers(live), is_stored=True) if live else live
    config = without_managers(config)
    applied_fields = fieldsets.without(apply.fields_of(shape, config), ignored)
    merged = apply.merge(shape, live, config)

    # Remove what the manager has stopped applying.
    others = dict(managers)
    # The manager's previous apply may have used another API version.
    previous_manager = next((key for key in managers if key.identity == manager.identity), None)
    previous = others.pop(previous_manager) if previous_manager is not None else None
    if previous_manager is not None and previous is not None and previous.fields:
        owners = {**others, manager: Owned(applied_fields, now)}
        merged = _prune(converter, merged, previous_manager.api_version, previous.fields, owners)

    # Take the changed fields from the other managers. No nulls are added to `merged` here, since
    # Kubernetes adds them only in a conversion. So an applied atomic value that omits a null counts
    # as different from the stored value, which has it.
    changes = None
    if others:
        changes = converter.compare(live, merged, manager.api_version, adds_nulls=False)
    result, conflicts = _take_changed_fields(
        converter, live, merged, others, {manager.api_version: changes}
    )
    if conflicts and not force:
        raise Conflicts(conflicts)

    # The manager owns exactly what it has applied.
    owned_fields = fieldsets.difference(applied_fields, _SYSTEM_FIELDS)
    if owned_fields:
        time = now
        if equal(merged, live):  # an apply that changes nothing keeps its timestamp
            time = previous.time if previous else ""
        result[manager] = Owned(owned_fields, time)
    return merged, result


class _VersionConverter:
    """Converts the objects of one write to the API versions of other managers."""

    def __init__(
        self, type_: Type, version: str, convert: Convert | None, ignored: Fields = LEAF
    ) -> None:
        self.version = version
        self.is_custom_resource = type_.handling is not None
        """Whether this is a custom resource, whose schema may have changed since the last write."""
        self._type = type_
        self._convert = convert
        self._ignored = ignored

    def in_version(self, obj: Json, version: str) -> tuple[Type, Json] | None:
        """Return an object and its type in a version; None if the version is not served."""
        if self._convert is None or version == self.version == obj.get("apiVersion", version):
            return self._type, obj
        return self._convert(obj, version)

    def compare(
        self, old: Json, new: Json, version: str, *, adds_nulls: bool = True
    ) -> Differences | None:
        """Return the differences between two objects in a version; None if it is not served."""
        old_view = self.in_version(old, version)
        new_view = self.in_version(new, version)
        if old_view is None or new_view is None:
            return None
        _, old = old_view
        type_, new = new_view
        old = without_managers(old)
        new = without_managers(new)
        if self._ignored.get("f:spec") == LEAF and "spec" in old:
            # The whole spec is ignored. Sharing the old one lets the comparison skip it at once.
            new = {**new, "spec": old["spec"]}
        compares_with_nulls = adds_nulls and has_nulls(type_)
        # `apply.compare` adds Go's nulls as it goes, which is cheap. That does not cover an empty
        # old object, or an empty list, which is null once it is stored.
        if compares_with_nulls and (not old or has_empty_list((old, new))):
            old = with_nulls(type_, old, is_stored=True) if old else old
            new = with_nulls(type_, new)
            compares_with_nulls = False
        comparison = apply.compare(of_type(type_), old, new, nulls=compares_with_nulls)
        if not self._ignored:
            return comparison
        return Differences(
            fieldsets.without(comparison.changed, self._ignored),
            fieldsets.without(comparison.removed, self._ignored),
        )


def _reconcile_with_schemas(
    converter: _VersionConverter, live: Json, managers: Managers
) -> Managers:
    """Return the managers with their field sets reconciled with the current schemas."""
    if not converter.is_custom_resource or not live:
        return managers
    result = dict(managers)
    types: dict[str, Type | None] = {}
    for manager, owned in managers.items():
        version = manager.api_version
        if version not in types:
            converted = converter.in_version(live, version)
            types[version], _ = converted or (None, None)
        type_ = types[version]
        if type_ is None:
            continue
        fields = apply.reconciled_with_schema(of_type(type_), owned.fields)
        if fields is not owned.fields:
            result[manager] = Owned(fields, owned.time)
    return result


def _take_changed_fields(
    converter: _VersionConverter,
    old: Json,
    new: Json,
    managers: Managers,
    differences_by_version: dict[str, Differences | None],
) -> tuple[Managers, list[Conflict]]:
    """Return the fields that managers keep after a write, and the conflicts that it causes.

    `differences_by_version` is a cache, which is extended in place. Managers of versions that are
    no longer served are dropped.
    """
    result: Managers = {}
    conflicts: list[Conflict] = []
    for manager, owned in managers.items():
        if manager.api_version not in differences_by_version:
            differences_by_version[manager.api_version] = converter.compare(
                old, new, manager.api_version
            )
        comparison = differences_by_version[manager.api_version]
        if comparison is None:
            continue
        lost = fieldsets.intersection(owned.fields, comparison.changed)
        if lost:
            conflicts += [Conflict(manager, path) for path in fieldsets.paths(lost)]
        fields = fieldsets.difference(fieldsets.difference(owned.fields, lost), comparison.removed)
        if fields:
            result[manager] = owned if fields == owned.fields else Owned(fields, owned.time)
    return result, conflicts


def _prune(
    converter: _VersionConverter, merged: Json, version: str, last_applied: Fields, owners: Managers
) -> Json:
    """Remove the fields that a manager previously applied and no manager owns any more.

    `last_applied` holds the fields of the manager's previous apply, which used the API `version`.
    `owners` are all managers, including this one with its new fields. A field that nobody has
    ever owned remains.
    """
    view = converter.in_version(merged, version)
    if view is None:
        return merged
    by_version = _owned_by_version(owners, first_version=version)
    if not fieldsets.difference(last_applied, by_version[version]):
        return merged  # all of them still have an owner
    type_, tree = view
    shape = of_type(type_)
    # On a trial copy, remove all previous fields, and add back those that have an owner.
    last_applied = apply.with_parents(shape, last_applied)
    trial = apply.remove(shape, tree, last_applied) or {}
    for owner_version, fields in by_version.items():
        trial = _add_back_owned(converter, merged, trial, owner_version, fields)
    remaining = converter.in_version(trial, version)
    assert remaining is not None
    _, remaining_tree = remaining
    # Prune from the real object only the previous fields that the trial copy lacks.
    removed = fieldsets.difference(
        _fields_with_parents(type_, tree), _fields_with_parents(type_, remaining_tree)
    )
    pruned = apply.remove(shape, tree, fieldsets.intersection(removed, last_applied)) or {}
    converted = converter.in_version(pruned, converter.version)
    if converted is None:
        return merged
    _, result = converted
    return result


def _owned_by_version(owners: Managers, first_version: str) -> dict[str, Fields]:
    """Return all owned fields of each API version, beginning with `first_version`."""
    by_version: dict[str, Fields] = {first_version: {}}
    for manager, owned in owners.items():
        version = manager.api_version
        by_version[version] = fieldsets.union(by_version.get(version, {}), owned.fields)
    return by_version


def _add_back_owned(
    converter: _VersionConverter, merged: Json, pruned: Json, version: str, fields: Fields
) -> Json:
    """Add back to a pruned object the fields that the managers of a version own."""
    merged_view = converter.in_version(merged, version)
    pruned_view = converter.in_version(pruned, version)
    if merged_view is None or pruned_view is None:
        return pruned
    type_, merged_tree = merged_view
    shape = of_type(type_)
    _, pruned_tree = pruned_view
    kept = fieldsets.union(
        _fields_with_parents(type_, pruned_tree), apply.with_parents(shape, fields)
    )
    unwanted = fieldsets.difference(_fields_with_parents(type_, merged_tree), kept)
    return apply.remove(shape, merged_tree, unwanted) or {}


def _fields_with_parents(type_: Type, tree: Json) -> Fields:
    shape = of_type(type_)
    return apply.with_parents(shape, apply.fields_of(shape, tree))


def without_managers(obj: Json) -> Json:
    """Return an object without its managedFields; the other parts are shared."""
    metadata = obj.get("metadata")
    if not isinstance(metadata, dict) or "managedFields" not in metadata:
        return obj
    rest = dict(metadata)
    del rest["managedFields"]
    return {**obj, "metadata": rest}


def message(conflicts: list[Conflict]) -> str:
    """Return the error message for apply conflicts."""
    if len(conflicts) == 1:
        only = conflicts[0]
        path = fieldsets.path_text(only.path)
        return f"Apply failed with 1 conflict: conflict with {described(only.manager)}: {path}"
    by_manager: dict[Manager, list[str]] = {}
    for conflict in conflicts:
        by_manager.setdefault(conflict.manager, []).append(fieldsets.path_text(conflict.path))
    lines = []
    for manager in sorted(by_manager, key=lambda key: key.identity):
        lines.append(f"conflicts with {described(manager)}:")
        lines += [f"- {path}" for path in by_manager[manager]]
    return f"Apply failed with {len(conflicts)} conflicts: " + "\n".join(lines)


def described(manager: Manager) -> str:
    """Format a manager for error messages."""
    text = f'"{manager.name}"'
    if manager.subresource:
        text += f' with subresource "{manager.subresource}"'
    return f"{text} using {manager.api_version}" if manager.operation == UPDATE else text
