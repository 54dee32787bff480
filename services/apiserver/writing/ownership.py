"""Updates an object's managedFields on every write.

`pybernetes.schema.managed` has the algorithms. This module adds the API server's rules: which
fields nobody owns, what a client may do to managedFields, and the errors.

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
from ..core.custom.kind import CustomResource
from ..core.rules import checks
from ..core.writing import client_side, versions

NAME_CHARS_MAX = 128
"""Maximum length of a field manager's name."""

UNKNOWN = "unknown"

_PATCH_OPTIONS: Final = Resource(
    "meta.k8s.io", "v1", "PatchOptions", "patchoptions", namespaced=False
)


class Ownership:
    """Computes the managedFields of any resource."""

    def __init__(self, clock: Clock, release: Release = DEFAULT) -> None:
        self._clock = clock
        # An older Kubernetes release tracks slightly different fields. Each difference is an
        # endpoint and a field's path, such as "servicecidrs/status spec".
        self._owned_only_in_release = frozenset(release.without("owned"))
        self._unowned_only_in_release = [entry.split() for entry in release.without("unowned")]

    def after_create(self, served: ResourceType, new: Json, manager_name: str) -> list[Json]:
        """Return the managedFields of a new object, before the server adds its own fields.

        Entries sent with the object are kept only for fields that this request does not set.
        """
        if _discards_mistyped_value(served, new, old={}, subresource=""):
            return []
        writer = Manager(manager_name, UPDATE, served.resource.api_version)
        ignored = self._ignored_fields(served, subresource="")
        try:
            managers = managed.created(served.type, new, writer, self._now(), ignored)
        except ValueError:  # list items without unique keys cannot be attributed
            return []
        client_managers = entries.read(_managed_fields_of(new))
        if client_managers:
            managers = managed.inherited(client_managers, managers)
        return entries.write(managers)

    def after_update(
        self, served: ResourceType, old: Json, new: Json, manager_name: str, subresource: str
    ) -> list[Json]:
        """Return the managedFields after an update, which may replace them.

        Sending one empty entry resets managedFields; the next apply restarts tracking.
        """
        stored_entries = _managed_fields_of(old)
        sent_entries = _managed_fields_of(new)
        managers = entries.read(stored_entries, is_stored=True)
        # A patched object still has the stored entries, so only different ones are the client's.
        if not subresource and sent_entries is not None and sent_entries != stored_entries:
            if sent_entries == [{}]:
                return []
            managers = entries.read(sent_entries) or managers
        if not managers:
            return []  # the object's fields are not tracked, and an update does not start that
        if _discards_mistyped_value(served, new, old, subresource):
            return []
        writer = Manager(manager_name, UPDATE, served.resource.api_version, subresource)
        try:
            managers = managed.updated(
                served.type,
                old,
                new,
                managers,
                writer,
                self._now(),
                ignored=self._ignored_fields(served, subresource),
                convert=partial(versions.to_version, served),
            )
        except ValueError:  # list items without unique keys cannot be attributed
            return []
        return entries.write(managers)

    def apply(
        self,
        served: ResourceType,
        live: Json,
        config: Json,
        manager_name: str,
        subresource: str,
        *,
        force: bool,
    ) -> tuple[Json, list[Json]]:
        """Return the result of a server-side apply, and its managedFields.

        `live` is the stored object, and `config` is what the client applies. Raises Conflict, which
        lists the fields of other managers. If a list cannot be merged, raises Unexplained.
        """
        writer = Manager(manager_name, APPLY, served.resource.api_version, subresource)
        ignored = self._ignored_fields(served, subresource)
        managers = entries.read(_managed_fields_of(live), is_stored=True)

        def merge(*, force: bool) -> tuple[Json, entries.Managers]:
            return managed.applied(
                served.type,
                live,
                config,
                managers,
                writer,
                self._now(),
                ignored=ignored,
                force=force,
                convert=partial(versions.to_version, served),
            )

        try:
            if not managers and live:
                # The object's fields are not tracked yet, so a placeholder manager gets them all.
                placeholder = replace(writer, name=managed.BEFORE_APPLY, operation=UPDATE)
                # Kubernetes also tracks the nulls in its JSON, which our stored objects omit.
                live_with_nulls = with_nulls(served.type, live, is_stored=True)
                managers = managed.created(
                    served.type, live_with_nulls, placeholder, self._now(), ignored
                )
            try:
                tree, new_managers = merge(force=force)
            except Conflicts as conflicts:
                unresolved = conflicts.found
                # kubectl needs no force to take over the fields of its own client-side apply.
                if manager_name == client_side.MANAGER:
                    unresolved = client_side.remaining_conflicts(served.type, live, unresolved)
                if unresolved:
                    raise _conflict_error(unresolved) from None
                tree, new_managers = merge(force=True)
        except ValueError as error:
            raise Unexplained(f"failed to merge config: {error}") from None
        if manager_name == client_side.MANAGER:
            tree = client_side.with_last_applied(tree, config)
        return tree, entries.write(new_managers)

    def _ignored_fields(self, served: ResourceType, subresource: str) -> Fields:
        """Return the fields that a write to this resource or subresource cannot change."""
        paths = strategies.of(served).unowned(subresource)
        emulates_older_release = bool(self._owned_only_in_release)
        if emulates_older_release:
            is_built_in = served.type.handling is None
            plural = served.resource.plural if is_built_in else "customresources"
            endpoint = f"{plural}/{subresource}".rstrip("/")
            paths = [
                path for path in paths if f"{endpoint} {path}" not in self._owned_only_in_release
            ]
            paths += [
                path
                for entry_endpoint, path in self._unowned_only_in_release
                if entry_endpoint == endpoint
            ]
        return _field_set(tuple(paths))

    def _now(self) -> str:
        return timestamps.format(self._clock.now())


def set_unstored_managers(
    resource: Resource, obj: Json, manager_name: str, now: datetime, subresource: str = ""
) -> None:
    """Set the managedFields of an object that is never stored, such as a TokenReview."""
    type_ = scheme.load().kind(resource.group, resource.version, resource.kind)
    assert type_ is not None
    writer = Manager(manager_name, UPDATE, resource.api_version, subresource)
    with suppress(ValueError):
        managers = managed.created(type_, obj, writer, timestamps.format(now), ignored={})
        set_managed_fields(obj, entries.write(managers))


def check_manager(manager_name: str, options: Resource = _PATCH_OPTIONS) -> None:
    """Raise Invalid for an invalid field manager name."""
    causes = []
    if len(manager_name.encode()) > NAME_CHARS_MAX:
        causes.append(checks.too_long("fieldManager", NAME_CHARS_MAX))
    for index, character in enumerate(manager_name):
        if not character.isprintable():
            detail = f"invalid character U+{ord(character):04X} (at position {index})"
            causes.append(checks.invalid("fieldManager", manager_name, detail))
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
    if old is not None:
        stored_entries = _managed_fields_of(old)
        only_times_differ = (
            stored_entries
            and equal(managed.without_managers(new), managed.without_managers(old))
            and _without_times(stored_entries) == _without_times(managed_fields)
        )
        if only_times_differ:
            managed_fields = stored_entries
    if managed_fields:
        metadata["managedFields"] = managed_fields
    else:
        metadata.pop("managedFields", None)


def _without_times(managed_fields: list[Json]) -> list[Json]:
    return [trees.without(entry, "time") for entry in managed_fields]


def _discards_mistyped_value(served: ResourceType, new: Json, old: Json, subresource: str) -> bool:
    if not isinstance(served, CustomResource):
        return False
    return served.strategy.discards_mistyped_value(new, old, subresource)


def _managed_fields_of(obj: Json) -> Any:
    return trees.at(obj, "metadata.managedFields")


@cache
def _field_set(paths: tuple[str, ...]) -> Fields:
    """Convert dotted paths, such as `metadata.labels`, to a field set in the FieldsV1 form."""
    result: Fields = {}
    for path in paths:
        node = result
        for name in path.split("."):
            node = node.setdefault(fieldsets.member_step(name), {})
    return result


def _conflict_error(conflicts: list[managed.Conflict]) -> Conflict:
    causes = [
        {
            "reason": "FieldManagerConflict",
            "message": f"conflict with {managed.described(conflict.manager)}",
            "field": fieldsets.path_text(conflict.path),
        }
        for conflict in conflicts
    ]
    return Conflict(managed.message(conflicts), details={"causes": causes})
