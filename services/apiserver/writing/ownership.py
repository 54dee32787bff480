"""Updates an object's managedFields on every write.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/util/managedfields and
staging/src/k8s.io/apiserver/pkg/endpoints/handlers/patch.go.
"""

from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from functools import cache, partial
from typing import Any, Final

from pybernetes.component.clock import Clock
from pybernetes.machinery import errors, timestamps
from pybernetes.machinery.errors import Conflict, Unexplained
from pybernetes.machinery.json_values import equal
from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema import entries, fieldsets, managed, scheme
from pybernetes.schema.entries import APPLY, UPDATE, Manager
from pybernetes.schema.fieldsets import Fields
from pybernetes.schema.managed import Conflicts
from pybernetes.schema.nulls import with_nulls
from pybernetes.schema.scheme import ResourceType

from ..core import strategies, trees
from ..core.rules import checks
from ..core.writing import client_side, versions

NAME_CHARS_MAX = 128
"""Maximum length of a field manager's name."""

UNKNOWN = "unknown"

_PATCH_OPTIONS: Final = Resource("meta.k8s.io", "v1", "PatchOptions", "patchoptions", False)


class Ownership:
    """Computes the managedFields of any resource."""

    def __init__(self, clock: Clock, release: Release = DEFAULT) -> None:
        self._clock = clock
        self._owned = frozenset(release.without("owned"))
        self._unowned = [entry.split() for entry in release.without("unowned")]

    def created(self, served: ResourceType, new: Json, manager: str) -> list[Json]:
        """Return the managedFields of a new object, before the server adds its own fields.

        Entries sent with the object are kept only for fields that this request does not set.
        """
        key = Manager(manager, UPDATE, served.resource.api_version)
        ignored = self._ignored(served, "")
        try:
            managers = managed.created(served.type, new, key, self._now(), ignored)
        except ValueError:  # list items without unique keys cannot be attributed
            return []
        client_managers = entries.read(_entries(new))
        return entries.write(
            managed.inherited(client_managers, managers) if client_managers else managers
        )

    def updated(
        self, served: ResourceType, old: Json, new: Json, manager: str, subresource: str
    ) -> list[Json]:
        """Return the managedFields after an update, which may replace them.

        Sending one empty entry resets managedFields; the next apply restarts tracking.
        """
        stored = _entries(old)
        supplied = _entries(new)
        managers = entries.read(stored, is_stored=True)
        # a patch includes the stored ones
        if not subresource and supplied is not None and supplied != stored:
            if supplied == [{}]:
                return []
            managers = entries.read(supplied) or managers
        if not managers:
            return []
        key = Manager(manager, UPDATE, served.resource.api_version, subresource)
        try:
            managers = managed.updated(
                served.type,
                old,
                new,
                managers,
                key,
                self._now(),
                ignored=self._ignored(served, subresource),
                convert=partial(versions.to_version, served),
            )
        except ValueError:  # as for a new object
            return []
        return entries.write(managers)

    def applied(
        self,
        served: ResourceType,
        live: Json,
        config: Json,
        manager: str,
        subresource: str,
        *,
        force: bool,
    ) -> tuple[Json, list[Json]]:
        """Return the result of a server-side apply, and its managedFields.

        Raises Conflict listing the fields of other managers, Unexplained if a list cannot be
        merged.
        """
        key = Manager(manager, APPLY, served.resource.api_version, subresource)
        ignored = self._ignored(served, subresource)
        managers = entries.read(_entries(live), is_stored=True)

        def merged(*, force: bool) -> tuple[Json, entries.Managers]:
            return managed.applied(
                served.type,
                live,
                config,
                managers,
                key,
                self._now(),
                ignored=ignored,
                force=force,
                convert=partial(versions.to_version, served),
            )

        try:
            if not managers and live:
                before = replace(key, name=managed.BEFORE_APPLY, operation=UPDATE)
                stored = with_nulls(served.type, live, is_stored=True)
                managers = managed.created(served.type, stored, before, self._now(), ignored)
            try:
                tree, after = merged(force=force)
            except Conflicts as conflicts:
                remaining = conflicts.found
                if manager == client_side.MANAGER:
                    remaining = client_side.remaining_conflicts(served.type, live, remaining)
                if remaining:
                    raise _conflict(remaining) from None
                tree, after = merged(force=True)
        except ValueError as error:
            raise Unexplained(f"failed to merge config: {error}") from None
        if manager == client_side.MANAGER:
            tree = client_side.with_last_applied(tree, config)
        return tree, entries.write(after)

    def _ignored(self, served: ResourceType, subresource: str) -> Fields:
        """Return the fields that a write to this resource or subresource cannot change."""
        paths = strategies.of(served).unowned(subresource)
        if self._owned:
            plural = served.resource.plural if served.type.handling is None else "customresources"
            endpoint = f"{plural}/{subresource}".rstrip("/")
            paths = [path for path in paths if f"{endpoint} {path}" not in self._owned]
            paths += [path for place, path in self._unowned if place == endpoint]
        return _field_set(tuple(paths))

    def _now(self) -> str:
        return timestamps.format(self._clock.now())


def set_unstored_managers(
    resource: Resource, obj: Json, manager: str, now: datetime, subresource: str = ""
) -> None:
    """Set the managedFields of a review or a TokenRequest, which only its response shows."""
    type_ = scheme.load().kind(resource.group, resource.version, resource.kind)
    assert type_ is not None
    key = Manager(manager, UPDATE, resource.api_version, subresource)
    with suppress(ValueError):
        managers = managed.created(type_, obj, key, timestamps.format(now), {})
        set_managed_fields(obj, entries.write(managers))


def check_manager(manager: str, options: Resource = _PATCH_OPTIONS) -> None:
    """Raise Invalid for an invalid field manager name."""
    causes = []
    if len(manager.encode()) > NAME_CHARS_MAX:
        causes.append(checks.too_long("fieldManager", NAME_CHARS_MAX))
    for index, character in enumerate(manager):
        if not character.isprintable():
            detail = f"invalid character U+{ord(character):04X} (at position {index})"
            causes.append(checks.invalid("fieldManager", manager, detail))
            break
    if causes:
        raise errors.invalid(options, "", causes)


def apply_needs_manager() -> Exception:
    """Return the error for an apply without a fieldManager."""
    cause = checks.required("fieldManager", "is required for apply patch")
    return errors.invalid(_PATCH_OPTIONS, "", [cause])


def force_needs_apply() -> Exception:
    """Return the error for `force` with any other patch."""
    cause = checks.forbidden("force", "may not be specified for non-apply patch")
    return errors.invalid(_PATCH_OPTIONS, "", [cause])


def set_managed_fields(new: Json, managed_fields: list[Json], old: Json | None = None) -> None:
    """Set an object's managedFields, keeping the old ones if only timestamps would change."""
    metadata = trees.ensure(new, "metadata")
    if (
        old is not None
        and (before := _entries(old))
        and equal(managed.without_managers(new), managed.without_managers(old))
        and _without_times(before) == _without_times(managed_fields)
    ):
        managed_fields = before
    if managed_fields:
        metadata["managedFields"] = managed_fields
    else:
        metadata.pop("managedFields", None)


def _without_times(managed_fields: list[Json]) -> list[Json]:
    return [trees.without(entry, "time") for entry in managed_fields]


def _entries(obj: Json) -> Any:
    return trees.at(obj, "metadata.managedFields")


@cache
def _field_set(paths: tuple[str, ...]) -> Fields:
    result: Fields = {}
    for path in paths:
        below = result
        for name in path.split("."):
            below = below.setdefault(fieldsets.member_step(name), {})
    return result


def _conflict(conflicts: list[managed.Conflict]) -> Conflict:
    causes = [
        {
            "reason": "FieldManagerConflict",
            "message": f"conflict with {managed.described(each.manager)}",
            "field": fieldsets.path_text(each.path),
        }
        for each in conflicts
    ]
    return Conflict(managed.message(conflicts), details={"causes": causes})
