"""The strategy of custom resources, derived from their CRD.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/registry/customresource/
{strategy,status_strategy,validator}.go.
"""

from collections.abc import Mapping
from functools import cached_property
from typing import Final

from pybernetes.machinery.json_values import equal
from pybernetes.machinery.resource import Json
from pybernetes.schema.custom import CustomType

from .. import trees
from ..columns import Column
from ..resource import OBJECT_METADATA, Context, Strategy, selectable
from ..rules.checks import Causes
from . import scaling, spelling
from .definition import Version

DUPLICATE_ENTRIES: Final = "duplicate entries for key"
"""The only fault of an apply configuration that other writes may have."""


class CustomStrategy(Strategy):
    """The strategy of one CRD version; schema validation is delegated to its type."""

    skips_schema_validation = True
    needs_resource_version = True
    status_preserves = OBJECT_METADATA
    allows_unqualified_finalizers = True
    tolerates_stored_errors = False  # ratcheting has its own rules

    def __init__(self, version: Version, type_: CustomType) -> None:
        self.has_status = version.has_status
        self._version = version
        self.scale = scaling.Paths.of(version.scale) if version.scale is not None else None
        self._type = type_

    @cached_property
    def field_paths(self) -> Mapping[str, str]:  # type: ignore[override]
        """The metadata fields and the CRD's selectableFields."""
        return selectable(*self._version.selectable)

    @cached_property
    def columns(self) -> tuple[Column, ...]:  # type: ignore[override]
        """The CRD's printer columns."""
        from . import columns  # lazy: few CRDs are ever listed as a table

        return columns.of(self._version.columns)

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Clear the status if it is a subresource, and set the generation to 1."""
        if self.has_status:
            obj.pop("status", None)
        trees.ensure(obj, "metadata")["generation"] = 1

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Reset the fields that this endpoint may not change, and bump the generation."""
        if ctx.subresource == "status":
            # Turn `new`, in place, into a copy of the old object with the new status.
            status = {"status": new["status"]} if "status" in new else {}  # it may be null
            new.clear()
            new.update(old)
            new["metadata"] = dict(old["metadata"])
            new.pop("status", None)
            new.update(status)
            return
        if self.has_status:
            new.pop("status", None)
            if "status" in old:
                new["status"] = old["status"]
        before = trees.without(old, "metadata")
        after = trees.without(new, "metadata")
        generation = trees.int_at(old, "metadata.generation")
        if not equal(before, after) or spelling.adds_whole_floats(after, before):
            generation += 1
        trees.ensure(new, "metadata")["generation"] = generation

    def discards_mistyped_value(self, new: Json, old: Json, subresource: str) -> bool:
        """Return whether a value that this endpoint ignores has the wrong type.

        It is never validated, but Kubernetes' field manager fails on it. Differs: that also fails
        on the wrong types that validation lets pass.
        """
        if not self.has_status:
            return False
        is_status = subresource == "status"
        discarded = {
            key: value
            for key, value in new.items()
            if (key == "status") != is_status and key != "metadata" and value != old.get(key)
        }
        faults = self._type.handling.faults(discarded) if discarded else ()
        return any(DUPLICATE_ENTRIES not in fault for fault in faults)

    def validate_create(self, obj: Json) -> Causes:
        """Validate against the schema and the scale paths."""
        yield from self._type.handling.validate(obj)
        if self.scale is not None:
            yield from self.scale.faults(obj)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Validate what this endpoint may change, against the schema and the scale paths."""
        is_status = subresource == "status"
        yield from self._type.handling.validate_update(new, old, is_status=is_status)
        if self.scale is not None:
            yield from self.scale.faults(new, is_status=is_status)
