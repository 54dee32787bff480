"""The decision of one update, patch or apply, which is made again whenever the object changes.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/endpoints/handlers/{update,patch}.go.
"""

from collections.abc import Callable

import orjson

from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema.entries import APPLY, UPDATE
from pybernetes.schema.scheme import ResourceType

from ..core import meta, strategies, trees
from ..core.writing import scale, versions
from ..wire.decode import Decoded
from .admission_chain import Attributes
from .preparing import Options, Preparer
from .reviewing import Review
from .transact import Decision, Leave, Remove, Store, Transactor


@dataclass(frozen=True, slots=True)
class Change:
    """What a request does to an object, or to its Scale."""

    of: Callable[[Json], Decoded]
    """Maps the current object to the one that the client wants."""
    is_patch: bool = False
    applied: list[Json] | None = None
    """For an apply: its managedFields, which `of` computes."""


class Update:
    """One request's way from the stored object to a decision."""

    def __init__(
        self,
        preparer: Preparer,
        transactor: Transactor,
        served: ResourceType,
        attrs: Attributes,
        change: Change,
        options: Options,
        review: Review,
    ) -> None:
        self._preparer = preparer
        self._transactor = transactor
        self._served = served
        self._attrs = attrs
        self._change = change
        self._options = options
        self._review = review
        self._is_scale = attrs.subresource == "scale"
        self._entries: list[Json] = []
        self._pending: dict[str, Json] = {}
        """Decided objects by resourceVersion, kept while a webhook converts them."""
        self.warnings: list[str] = []
        """The warnings about the request's body."""
        self.advice: list[str] = []
        """The warnings about the resulting object."""
        self.version = ""
        """The resourceVersion that the client sent."""
        self.last = b""
        """The object, if the update removed its last finalizer and so was never stored."""

    def want(self, old: Json | None) -> Json:
        """Return the client's object, and compute its managedFields before admission changes it."""
        attrs = self._attrs
        change = self._change
        served = self._served
        may_create = strategies.of(served).creates_on_update and not attrs.subresource
        if old is None and (change.is_patch or not may_create):
            raise errors.not_found(served.resource, attrs.name)
        if old is not None and self._is_scale:
            old = scale.with_managers(old, served)
        decoded = change.of(old or {})
        new = decoded.tree
        self.version = trees.text(new, "metadata.resourceVersion")
        self.warnings[:] = [*decoded.warnings, *meta.drop_duplicate_owners(new)]
        if old is not None and change.is_patch:
            meta.check_has_name(new, attrs.name)
            meta.match_request_name(new["metadata"], attrs.name)
        if not self._is_scale:
            keeps_spec = attrs.subresource == "status" and not self._review.has_mutation
            strategies.of(served).default_update(new, old or {}, keeps_spec=keeps_spec)
        if change.applied is not None:
            self._entries = list(change.applied)
        else:
            written_as = scale.written_as(served, attrs.subresource)
            manager = self._options.manager
            self._entries = self._preparer.managers(
                written_as, old, new, manager, attrs.subresource
            )
        return new

    def decide(self, old: Json | None) -> Decision:
        """Return the decision on the stored object, in its storage version."""
        served = self._served
        version = trees.text(old, "metadata.resourceVersion")
        if version in self._pending:
            return Store(versions.to_storage(self._pending[version], served))
        current = None if old is None else versions.from_storage(old, served)
        decision = self._replaced(current, self._review.desired(current, self.want))
        if isinstance(decision, Leave) and current and versions.needs_migration(old, served):
            decision = Store(current)
        is_removed = isinstance(decision, Remove)
        new = decision.last if isinstance(decision, Remove) else current
        new = decision.tree if isinstance(decision, Store) else new
        assert new is not None
        allocated = self._transactor.allocated(served.resource, current, new, self._options.dry_run)
        self._review.record(self._viewed(current), self._viewed(allocated))
        self.advice[:] = self._preparer.warnings(served, new, current, self._attrs.subresource)
        self.last = orjson.dumps(allocated) if is_removed else b""
        if not isinstance(decision, Store):
            return decision
        self._pending[version] = new
        stored = versions.to_storage(new, served)
        del self._pending[version]
        return Store(stored)

    def _replaced(self, old: Json | None, new: Json) -> Decision:
        attrs = self._attrs
        entries = self._entries
        if old is not None and self._is_scale:
            metadata = trees.ensure(new, "metadata")
            meta.match_request_namespace(metadata, attrs.resource, attrs.namespace)
            meta.match_request_name(metadata, attrs.name)
            if self._change.is_patch:
                scale.check_patched_uid(metadata, old, self._served)
            new = scale.apply(old, new, self._served)
            entries = scale.parent_managers(old, entries, self._served)
        if not self._change.is_patch:  # a patched UID is invalid instead
            current = old or {"metadata": {"name": attrs.name}}
            meta.check_preconditions(
                {"uid": trees.at(new, "metadata.uid")}, current, attrs.resource
            )
        operation = UPDATE if self._change.applied is None else APPLY
        place = (self._served, attrs.namespace, attrs.name)
        return self._preparer.replaced(
            *place, old, new, self._options, attrs.subresource, entries, operation
        )

    def _viewed(self, obj: Json | None) -> Json | None:
        """Return the object as validating plugins see it."""
        return scale.view(obj, self._served) if obj and self._is_scale else obj
