"""v1 Namespace. Source: Kubernetes pkg/registry/core/namespace/strategy.go."""

from collections.abc import Mapping, Sequence
from typing import ClassVar

from pybernetes.machinery import names, well_known
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import Context, Strategy, keep
from ..rules import checks
from ..rules.checks import Causes
from . import rollbacks

FINALIZER = "kubernetes"


class Namespaces(Strategy):
    """v1 Namespace: removed once its contents are gone and `spec.finalizers` is empty."""

    skips_schema_validation = True
    has_status = True
    name_rule = staticmethod(names.dns1123_label_errors)
    field_paths: ClassVar[Mapping[str, str]] = {
        "metadata.name": "metadata.name",
        "status.phase": "status.phase",
    }
    columns = (cols.NAME, cols.at("Status", "status.phase"), cols.AGE)

    def default(self, obj: Json) -> None:
        """Label the namespace with its name, so that label selectors can match it."""
        if name := trees.name_of(obj):
            trees.ensure(trees.ensure(obj, "metadata"), "labels")[well_known.NAMESPACE_NAME] = name

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Set the phase to Active and add the namespace controller's finalizer."""
        self.default(obj)  # again, since generateName is resolved after defaulting
        obj["status"] = {"phase": "Active"}
        finalizers = trees.ensure(obj, "spec").setdefault("finalizers", [])
        if FINALIZER not in finalizers:
            finalizers.append(FINALIZER)

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Restore the old spec.finalizers, which only the `finalize` subresource may change."""
        super().prepare_for_update(new, old, ctx)
        if ctx.subresource != "finalize":
            keep(trees.ensure(new, "spec"), trees.dict_at(old, "spec"), "finalizers")

    def unowned(self, subresource: str) -> Sequence[str]:
        """Return the fields that a write to this subresource does not claim in managedFields."""
        return ("spec",) if subresource == "status" else ("status",)

    def validate_metadata(self, obj: Json) -> Causes:
        """Validate the namespace's settings for automatic rollbacks, an extension of Pybernetes."""
        return rollbacks.validate_settings(obj)

    def validate_create(self, obj: Json) -> Causes:
        for finalizer in trees.list_at(obj, "spec.finalizers"):
            yield from _validate_finalizer("spec.finalizers", finalizer)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Validate finalizer names, and that the phase matches the deletionTimestamp."""
        if subresource == "finalize":
            for path, finalizer in trees.indexed(new, "spec.finalizers"):
                yield from _validate_finalizer(path, finalizer)
        if subresource == "status":
            is_terminating = bool(trees.text_at(new, "metadata.deletionTimestamp"))
            expected = "Terminating" if is_terminating else "Active"
            state = "not empty" if is_terminating else "empty"
            if (phase := trees.text_at(new, "status.phase")) != expected:
                detail = f"may only be '{expected}' if `deletionTimestamp` is {state}"
                yield checks.invalid("status.Phase", phase, detail)

    def mark_deleted(self, obj: Json) -> None:
        """Set the phase to Terminating, which blocks the creation of new objects in it."""
        obj["status"] = {**trees.dict_at(obj, "status"), "phase": "Terminating"}

    def blocks_removal(self, obj: Json) -> bool:
        """Return whether the namespace controller has yet to delete the contents."""
        return bool(trees.list_at(obj, "spec.finalizers"))


def _validate_finalizer(field: str, name: str) -> Causes:
    for rule in (names.qualified_name_errors, checks.finalizer):
        yield from checks.named(field, name, rule)
