"""Decides what one update, patch or apply stores.

The three differ only in their `Change`: how they get from the stored object to the requested one.
The `Transactor` calls `Update.decide`, and calls it again whenever the stored object has changed.
For the scale subresource, the client and the admission plugins see a Scale, which is written back
into its workload before validation.

Each attempt has these steps, in which `Review` runs the admission plugins:

1. `requested_object` applies the change to the current object, and sets defaults.
2. Mutating admission, if there is any, turns the requested object into the desired one.
3. `decide` validates that, and returns `Store`, `Leave` (nothing has changed) or `Remove` (the last
   finalizer of a deleted object is gone). It records the result for validating admission.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/endpoints/handlers/{update,patch}.go.
"""

from collections.abc import Callable

from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema import opaque
from pybernetes.schema.entries import APPLY, UPDATE
from pybernetes.schema.scheme import ResourceType

from ..core import meta, strategies, trees
from ..core.writing import scale, stored_json, versions
from ..wire.decode import Decoded
from .admission_chain import Attributes
from .preparing import Options, Preparer
from .reviewing import Review
from .transact import Decision, Leave, Remove, Store, Transactor


@dataclass(frozen=True, slots=True)
class Change:
    """What a request does to an object, or to its Scale."""

    apply_to: Callable[[Json], Decoded]
    """Maps the current object to the one that the client requests."""
    is_patch: bool = False
    """Whether the request is a PATCH, which includes an apply."""
    managed_fields: list[Json] | None = None
    """For an apply, the resulting managedFields. Each call of `apply_to` refills this list."""


class Update:
    """One update, patch or apply. Its public attributes describe the latest attempt."""

    def __init__(
        self,
        preparer: Preparer,
        transactor: Transactor,
        served: ResourceType,
        attributes: Attributes,
        change: Change,
        options: Options,
        review: Review,
    ) -> None:
        self._preparer = preparer
        self._transactor = transactor
        self._served = served
        self._attributes = attributes
        self._change = change
        self._options = options
        self._review = review
        self._is_scale = attributes.subresource == "scale"
        self._managed_fields: list[Json] = []
        """The managedFields that `requested_object` computed."""
        self._awaiting_conversion: dict[str, Json] = {}
        """Objects that wait for a conversion webhook, by the resourceVersion that they replace."""
        # The registry holds references to these two lists, so they are changed in place.
        self.body_warnings: list[str] = []
        """The warnings about the request's body."""
        self.object_warnings: list[str] = []
        """The warnings about the resulting object."""
        self.sent_version = ""
        """The resourceVersion that the client sent."""
        self.removed_json = b""
        """The object, if the update removed its last finalizer and so was never stored."""

    def requested_object(self, old: Json | None) -> Json:
        """Return the client's object, and compute its managedFields before admission changes it."""
        attributes = self._attributes
        change = self._change
        served = self._served
        may_create = strategies.of(served).creates_on_update and not attributes.subresource
        if old is None and (change.is_patch or not may_create):
            raise errors.not_found(served.resource, attributes.name)
        if old is not None and self._is_scale:
            old = scale.with_managers(old, served)  # the workload's Scale, with managedFields
        decoded = change.apply_to(old or {})
        new = decoded.tree
        self.sent_version = trees.text_at(new, "metadata.resourceVersion")
        self.body_warnings[:] = [*decoded.warnings, *meta.drop_duplicate_owners(new)]
        if old is not None and change.is_patch:
            meta.check_has_name(new, attributes.name)
            meta.match_request_name(new["metadata"], attributes.name)
        if not self._is_scale:
            # The spec of a status update is discarded later, by `Strategy.keep_all_but_status`. So
            # its defaults are skipped for speed, unless a mutating plugin will see the spec.
            keeps_spec = attributes.subresource == "status" and not self._review.has_mutation
            strategies.of(served).default_update(new, old or {}, keeps_spec=keeps_spec)
        self._spell_opaque_values(new, old)
        if change.managed_fields is not None:
            self._managed_fields = list(change.managed_fields)
        else:
            written_as = scale.written_as(served, attributes.subresource)
            manager = self._options.manager
            self._managed_fields = self._preparer.managed_fields(
                written_as, old, new, manager, attributes.subresource
            )
        return new

    def decide(self, stored_old: Json | None) -> Decision:
        """Decide what to do with the stored object. Input and result are in the storage version."""
        served = self._served
        old_version = trees.text_at(stored_old, "metadata.resourceVersion")
        if old_version in self._awaiting_conversion:  # an earlier call needed a conversion webhook
            return self._store(self._awaiting_conversion[old_version], stored_old)
        current = None if stored_old is None else versions.from_storage(stored_old, served)
        desired = self._review.take_desired(current, self.requested_object)
        self._spell_opaque_values(desired, current)  # mutating admission may have copied them
        decision = self._decide_in_served_version(current, desired)
        if isinstance(decision, Leave) and current and versions.needs_migration(stored_old, served):
            decision = Store(current)  # rewrite it by the CRD's current storage version and schema

        if isinstance(decision, Store):
            new = decision.tree
        elif isinstance(decision, Remove):
            new = decision.last
        else:
            assert current is not None
            new = current
        # Validating plugins see the object with its allocated values, such as a cluster IP. If the
        # allocation fails, the error is raised later, by the write.
        allocated = self._transactor.try_allocate(
            served.resource, current, new, self._options.dry_run
        )
        self._review.record(self._admission_view(current), self._admission_view(allocated))
        self.object_warnings[:] = self._preparer.warnings(
            served, new, current, self._attributes.subresource
        )
        self.removed_json = b""
        if isinstance(decision, Remove):
            self.removed_json = stored_json.encode_unstored(served.resource, allocated)
        if not isinstance(decision, Store):
            return decision

        # If `to_storage` needs a conversion webhook, it raises MissingInput, and this method is
        # called again after the webhook has responded. That call must convert the same object.
        self._awaiting_conversion[old_version] = new
        decision = self._store(new, stored_old)
        del self._awaiting_conversion[old_version]
        return decision

    def _store(self, new: Json, stored_old: Json | None) -> Decision:
        """Decide to store an object, unless it is stored just so. Raises MissingInput."""
        is_coerced = not self._is_scale and self._change.managed_fields is None
        stored = versions.to_storage(new, self._served, is_coerced=is_coerced)
        if versions.is_write_undone(stored, stored_old, self._served):
            return Leave()
        return Store(stored)

    def _decide_in_served_version(self, old: Json | None, new: Json) -> Decision:
        """Check the preconditions, validate and decide, all in the client's API version."""
        attributes = self._attributes
        managed_fields = self._managed_fields
        if old is not None and self._is_scale:
            metadata = trees.ensure(new, "metadata")
            meta.match_request_namespace(metadata, attributes.resource, attributes.namespace)
            meta.match_request_name(metadata, attributes.name)
            if self._change.is_patch:
                scale.check_patched_uid(metadata, old, self._served)
            # From here on, `new` and `managed_fields` belong to the workload, not to its Scale.
            new = scale.apply(old, new, self._served)
            managed_fields = scale.parent_managers(old, managed_fields, self._served)
        if not self._change.is_patch:  # a patch that changes the UID fails validation instead
            current = old or {"metadata": {"name": attributes.name}}
            meta.check_preconditions(
                {"uid": trees.at(new, "metadata.uid")}, current, attributes.resource
            )
        return self._preparer.decide_update(
            self._served,
            attributes.namespace,
            attributes.name,
            old=old,
            new=new,
            options=self._options,
            subresource=attributes.subresource,
            managed_fields=managed_fields,
            operation=UPDATE if self._change.managed_fields is None else APPLY,
        )

    def _spell_opaque_values(self, new: Json, old: Json | None) -> None:
        """Decide whether a new spelling of an opaque value is a change.

        In Kubernetes it is, so patching a label can fail because the spec is immutable.
        Differs: without `compares_bytes`, the value keeps its stored text.
        """
        type_ = self._served.type
        if old is None or not opaque.occurs_in(type_):
            return
        if self._options.compares_bytes:
            opaque.compare_by_text(type_, new)
        else:
            opaque.keep_stored_texts(type_, new, old)
            opaque.marshal_missing_texts(type_, new)

    def _admission_view(self, obj: Json | None) -> Json | None:
        """Return the object as validating plugins see it."""
        return scale.view(obj, self._served) if obj and self._is_scale else obj
