"""Strategy: the behaviour of one resource that its schema does not describe.

Every write goes through these steps in order. The exception is a create that reuses the result of
an earlier one (see `Strategy.is_templated`).

1. The object is decoded and normalised, which fills in the schema's static defaults.
2. `default` fills in the defaults that depend on other fields. Then managedFields are computed and
   mutating admission runs. Fields that later steps add therefore have no field manager.
3. The server sets its part of the metadata. For an update, the old and new object are brought into
   a form in which they compare equal exactly if they do in Kubernetes.
4. `prepare_for_create` or `prepare_for_update` clears the fields that clients may not set.
5. The object is validated: by the common rules for metadata, `validate_metadata`, the schema and
   `validate`. A create ends with `validate_create`. An update ends with the common rules for
   metadata changes and `validate_update`.
6. The object is stored. For an update, `after_update` runs first, and a terminating object is
   removed instead if nothing holds it back any longer.

A strategy mutates only the object that it is given. Every hook has a default implementation here;
subclasses override what differs.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime
from types import MappingProxyType
from typing import Any, ClassVar, Final, Protocol

from pybernetes.machinery import names
from pybernetes.machinery.json_values import equal
from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema.entries import Manager
from pybernetes.schema.types import Type

from . import columns as cols
from . import trees
from .columns import Column
from .rules.checks import Causes

_ENVELOPE = ("apiVersion", "kind", "metadata")


class Requester(Protocol):
    """The authenticated user of a request."""

    @property
    def name(self) -> str:
        """User name."""
        ...

    @property
    def groups(self) -> Sequence[str]:
        """Groups that the user is in."""
        ...

    @property
    def uid(self) -> str:
        """The user's UID; empty if unknown."""
        ...

    @property
    def extra(self) -> Sequence[tuple[str, Sequence[str]]]:
        """The user's extra attributes, by key."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class Context:
    """The request context of a write."""

    now: datetime
    subresource: str = ""
    """`status`, `ephemeralcontainers`, `finalize` …; empty for the main resource."""
    user: Requester | None = None
    """The authenticated user; None for the API server's own writes."""
    release: Release = DEFAULT
    """The emulated release."""
    ip_families: tuple[str, ...] = ("IPv4",)
    """The families of the cluster's Service ranges; the first is the default."""


OBJECT_METADATA: Final = (
    "labels",
    "annotations",
    "finalizers",
    "ownerReferences",
    "deletionTimestamp",
)
"""The `status_preserves` of newer kinds, whose status updates may change none of these fields."""


class Strategy:
    """The default strategy, and the base class of all others."""

    has_status: bool = False
    """Status is a subresource: object updates preserve it, and status updates preserve the rest."""
    has_generation: ClassVar[bool] = False
    """`metadata.generation` counts changes of the desired state."""
    counts_dropped_fields: ClassVar[bool] = False
    """The generation also counts fields that are dropped because their feature gate is off."""
    has_grace_period: ClassVar[bool] = False
    """A deletion first stores the deletionTimestamp, even if the grace period is 0."""
    status_preserves: ClassVar[tuple[str, ...]] = ()
    """Metadata fields that a status update preserves."""
    needs_resource_version: ClassVar[bool] = False
    """Updates must specify a resourceVersion."""
    creates_on_update: ClassVar[bool] = False
    """Updating an object that does not exist creates it."""
    skips_schema_validation: ClassVar[bool] = False
    """The strategy's validation covers all structural checks, so schema validation is skipped."""
    update_errors_first: ClassVar[bool] = False
    """Update errors, such as immutable fields, are reported before other validation errors."""
    validates_spec_only: ClassVar[bool] = False
    """`validate` reads only the spec, so it is skipped for a spec that is unchanged or cached."""
    tolerates_stored_errors: ClassVar[bool] = True
    """An update may keep a stored value that `validate` rejects.

    An earlier release may have accepted that value.
    """
    allows_unqualified_finalizers: ClassVar[bool] = False
    """Finalizer names need not be qualified with a `/` path."""
    is_templated: ClassVar[bool] = False
    """Creates that differ only in name have otherwise equal results.

    The result can therefore be cached, as a template for further creates.
    """
    name_rule = staticmethod(names.dns1123_subdomain_errors)
    """Returns the validation errors of a name."""
    columns: ClassVar[tuple[Column, ...]] = (cols.NAME, cols.CREATED_AT)
    field_paths: ClassVar[Mapping[str, str]] = MappingProxyType(
        {"metadata.name": "metadata.name", "metadata.namespace": "metadata.namespace"}
    )
    """Field selector → path in the object; only these fields are selectable."""

    def default(self, obj: Json) -> None:
        """Fill in, in place, the defaults that depend on other fields."""

    def default_update(self, new: Json, old: Json, *, keeps_spec: bool = False) -> None:
        """Fill in the defaults of an update, as `default` does.

        An override may skip the spec if it equals that of `old`, or if `keeps_spec` says that the
        update preserves the stored spec anyway.
        """
        self.default(new)

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Clear the fields that clients may not set, and set the server-owned ones."""
        if self.has_status:
            obj["status"] = {}
        if self.has_generation:
            trees.ensure(obj, "metadata")["generation"] = 1

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Reset the fields that this endpoint may not change, and update the generation."""
        if ctx.subresource == "status":
            self.keep_all_but_status(new, old)
        else:
            if self.has_status:
                keep(new, old, "status")
            self.count_generation(new, old)

    def unowned(self, subresource: str) -> Sequence[str]:
        """Return the paths that a write to this subresource ("" for the object) cannot change.

        They are left out of the writer's entry in managedFields.
        """
        if subresource != "status":
            return ("status",) if self.has_status and not subresource else ()
        # This constant stands for the metadata as a whole.
        if self.status_preserves is OBJECT_METADATA:
            return ("spec", "metadata")
        return ("spec", *(f"metadata.{name}" for name in self.status_preserves))

    def keep_all_but_status(self, new: Json, old: Json) -> None:
        """Undo a status update's changes outside the status, by copying from `old`.

        Of the metadata, only the fields in `status_preserves` are copied.
        """
        status = new.get("status")
        for key in [key for key in new if key not in _ENVELOPE]:
            del new[key]
        new.update(trees.without(old, *_ENVELOPE))
        new["status"] = status if status is not None else {}
        for key in self.status_preserves:
            keep(trees.ensure(new, "metadata"), trees.dict_at(old, "metadata"), key)

    def count_generation(self, new: Json, old: Json) -> None:
        """Carry over the generation, incremented if the desired state changed."""
        generation = trees.int_at(old, "metadata.generation")
        if self.has_generation and not equal(self.desired_state(new), self.desired_state(old)):
            generation += 1
        metadata = trees.ensure(new, "metadata")
        if generation:
            metadata["generation"] = generation
        else:
            metadata.pop("generation", None)

    def desired_state(self, obj: Json) -> Json:
        """Return the part of an object whose changes increment the generation."""
        return trees.without(obj, "apiVersion", "kind", "metadata", "status")

    def validate_metadata(self, obj: Json) -> Causes:
        """Validate kind-specific constraints on the metadata and related fields."""
        return iter(())

    def validate_updated_metadata(self, new: Json, old: Json, *, is_status: bool) -> Causes:
        """Take the place of `validate_metadata` in an update; by default, not in a status write."""
        return iter(()) if is_status else self.validate_metadata(new)

    def validate(self, obj: Json) -> Causes:
        """Validate a created or updated object, beyond its structure and metadata."""
        return iter(())

    def validate_create(self, obj: Json) -> Causes:
        """Validate the constraints that apply only on create."""
        return iter(())

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Validate the change from `old` to `new`.

        `new` may itself be invalid, since all errors are reported together.
        """
        return iter(())

    def after_strategic_merge(
        self, type_: Type, merged: Any, old: Json, patch: Json, manager: str
    ) -> Any:
        """Return `merged`, the result of a strategic merge patch, with any kind-specific changes.

        `merged` shares parts with `old`, so an override must not change it in place. `type_` is the
        kind's schema, and `manager` is the name of the patch's field manager.
        """
        return merged

    def after_update(self, type_: Type, new: Json, old: Json, writer: Manager) -> None:
        """Make last changes to `new`, in place, once it is validated and has its managedFields."""

    def row_conditions(self, obj: Json) -> list[Json]:
        """Return the conditions of the object's table row."""
        return []

    def arrange(self, rows: list[Json]) -> None:
        """Reorder or change, in place, the table rows of a list."""

    def selectable_fields(self, obj: Json) -> Mapping[str, str]:
        """Return every field that a field selector may name, with the object's values."""
        return {field: field_text(obj, path) for field, path in self.field_paths.items()}

    def graceful_delete(self, obj: Json, options: Json) -> int:
        """Return the deletion grace period in seconds; 0 deletes immediately.

        `options` is a DeleteOptions, with the gracePeriodSeconds that the client requested.
        """
        return 0

    def mark_deleted(self, obj: Json) -> None:
        """Apply, in place, any further changes when the deletionTimestamp is set."""

    def blocks_removal(self, obj: Json) -> bool:
        """Return whether something other than finalizers blocks a deleted object's removal."""
        return False


def selectable(*paths: str, **renamed: str) -> Mapping[str, str]:
    """Build `field_paths` from these paths, plus name and namespace.

    `renamed` are selectors whose name differs from their path; `_` in the name stands for a dot.
    """
    paths = ("metadata.name", "metadata.namespace", *paths)
    aliases = {field.replace("_", "."): path for field, path in renamed.items()}
    return {path: path for path in paths} | aliases


def keep(new: Json, old: Json, key: str) -> None:
    """Copy `old[key]` to `new`, or remove the key if `old` lacks it."""
    if key in old:
        new[key] = old[key]
    else:
        new.pop(key, None)


def field_text(obj: Json, path: str) -> str:
    """Return the value at a path as a field selector compares it; "" if it is missing."""
    value = trees.at(obj, path)
    if value is None:
        return ""
    if isinstance(value, bool):
        return "true" if value else "false"
    return str(value)
