"""Prepares an object for storage: defaulting, validation and managedFields.

All of it is synchronous decision code. The steps follow the order in `core/resource.py`.
"""

from collections.abc import Callable, Iterator
from functools import partial

import orjson

from pybernetes.component.clock import Clock
from pybernetes.component.ids import Ids
from pybernetes.machinery import errors
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import memoized
from pybernetes.schema.entries import UPDATE, Manager
from pybernetes.schema.equality import aligned
from pybernetes.schema.normalise import normalise
from pybernetes.schema.scheme import ResourceType
from pybernetes.schema.validate import validate, validate_update

from ..core import meta, strategies, trees
from ..core.custom import finalizers
from ..core.custom.kind import CustomResource
from ..core.emulation.writes import Emulation
from ..core.resource import Context, Requester, Strategy
from ..core.warnings import object_warnings
from ..core.writing import deletion
from ..core.writing.validated_specs import ValidatedSpecs
from ..core.writing.validation import check_create, check_update
from ..wire.decode import FieldValidation
from .ownership import Ownership, set_managed_fields
from .transact import Decision, Leave, Remove, Store

Allocate = Callable[[Resource, Json | None, Json, bool], Json]
"""Returns the new object with its allocations; the last argument is whether it is a dry run."""


@dataclass(frozen=True, slots=True)
class Options:
    """The options of a write."""

    dry_run: bool = False
    validation: FieldValidation = FieldValidation.WARN
    user: Requester | None = None
    """The requesting user; None for the API server itself."""
    manager: str = "kube-apiserver"
    """The field manager."""
    force: bool = False
    """Whether an apply takes ownership of conflicting fields."""

    def by(self, user: Requester | None) -> "Options":
        return Options(self.dry_run, self.validation, user, self.manager, self.force)

    @property
    def for_admission(self) -> Json:
        """The options object that admission plugins see; it is shared and must not be modified."""
        return _admission_options(self.manager, self.validation, dry_run=self.dry_run)


@memoized
def _admission_options(manager: str, validation: FieldValidation, *, dry_run: bool) -> Json:
    dry_run_option: Json = {"dryRun": ["All"]} if dry_run else {}
    return {**dry_run_option, "fieldManager": manager, "fieldValidation": validation.value}


class Preparer:
    """Defaults and validates objects of any resource before they are stored."""

    def __init__(
        self,
        clock: Clock,
        ids: Ids,
        release: Release = DEFAULT,
        ip_families: tuple[str, ...] = ("IPv4",),
        allocate: Allocate = lambda resource, old, new, dry_run: new,
    ) -> None:
        self._allocate = allocate
        self._ip_families = ip_families
        self._emulation = Emulation(release)
        self._release = release
        self.ownership = Ownership(clock, self._release)
        self._clock = clock
        self._ids = ids
        self._validated = ValidatedSpecs()

    def begin(
        self,
        new: Json,
        served: ResourceType,
        namespace: str,
        options: Options,
        entries: list[Json] | None,
    ) -> list[Json]:
        """Default a new object before mutating admission. Raises BadRequest.

        Returns its managedFields, so that fields added by plugins have no manager.
        """
        strategies.of(served).default(new)
        meta.match_request_namespace(trees.ensure(new, "metadata"), served.resource, namespace)
        if entries is None:
            entries = self.ownership.created(served, new, options.manager)
        set_managed_fields(new, entries)
        return entries

    def new(
        self,
        new: Json,
        served: ResourceType,
        namespace: str,
        options: Options,
        entries: list[Json] | None = None,
    ) -> None:
        """Default and validate a new object in place; `entries` are its managedFields if known.

        Raises Invalid, BadRequest.
        """
        resource = served.resource
        strategy = strategies.of(served)
        now = self._clock.now()
        strategy.default(new)
        if entries is None:
            entries = self.ownership.created(served, new, options.manager)
        meta.prepare_metadata_for_create(new, resource, namespace, now, self._ids)
        set_managed_fields(new, entries)
        context = Context(
            now=now, user=options.user, release=self._release, ip_families=self._ip_families
        )
        self._emulation.drop(served, new)  # before a strategy reads a field, and after it sets one
        strategy.prepare_for_create(new, context)
        self._emulation.drop(served, new)
        _fill_empty_status(served, new)
        spec_key = self._validated.key(strategy, new)
        is_validated = spec_key in self._validated
        structural = _structural(served, new, is_validated=is_validated)
        revise = partial(self._emulation.causes, served, new, None, "")
        try:
            check_create(
                new, resource, strategy, structural, is_validated=is_validated, revise=revise
            )
        except errors.Invalid:
            # Kubernetes allocates first, and validates the result.
            if (allocated := self._allocate(resource, None, new, options.dry_run)) is not new:
                check_create(allocated, resource, strategy, revise=revise)
            raise
        self._validated.add(spec_key)

    def managers(
        self, served: ResourceType, old: Json | None, new: Json, manager: str, subresource: str
    ) -> list[Json]:
        """Return the managedFields of an updated object that has its defaults."""
        if old is None:
            return self.ownership.created(served, new, manager)
        return self.ownership.updated(served, old, new, manager, subresource)

    def replaced(
        self,
        served: ResourceType,
        namespace: str,
        name: str,
        old: Json | None,
        new: Json,
        options: Options,
        subresource: str = "",
        entries: list[Json] | None = None,
        operation: str = UPDATE,
    ) -> Decision:
        """Decide on an update of `old` to `new`, which is modified in place.

        If it is defaulted already, `entries` are its managedFields, which record `operation`.
        """
        resource = served.resource
        strategy: Strategy = strategies.of(served)
        if entries is None:
            strategy.default(new)
            entries = self.managers(served, old, new, options.manager, subresource)
        if old is None:
            metadata = trees.ensure(new, "metadata")
            metadata.pop("resourceVersion", None)
            meta.match_request_name(metadata, name)
            self.new(new, served, namespace, options, entries)
            return Store(new)
        writer = Manager(options.manager, operation, resource.api_version, subresource)
        subresource = "" if subresource == "scale" else subresource
        meta.check_version_is_named(new, resource, strategy, name)
        meta.prepare_metadata_for_update(new, old, resource, name=name, namespace=namespace)
        context = Context(
            now=self._clock.now(),
            subresource=subresource,
            release=self._release,
            ip_families=self._ip_families,
        )
        if not strategy.counts_dropped_fields:
            self._emulation.drop(served, new, old)
        comparable_old = aligned(served.type, old, new, is_status=subresource == "status")
        strategy.prepare_for_update(new, comparable_old, context)
        self._emulation.drop(served, new, old)
        keeps_spec = strategy.validates_spec_only and new.get("spec") == old.get("spec")
        spec_key = None if keeps_spec else self._validated.key(strategy, new)
        is_validated = keeps_spec or spec_key in self._validated
        try:
            is_valid = check_update(
                new,
                comparable_old,
                resource,
                strategy,
                _structural(served, new, is_validated=is_validated),
                validate_update(served.type, new, comparable_old),
                subresource=subresource,
                is_validated=is_validated,
                revise=partial(self._emulation.causes, served, new, comparable_old, subresource),
            )
        except errors.Invalid:
            self._allocate(resource, old, new, options.dry_run)  # its errors come first
            raise
        if is_valid and subresource != "status":
            self._validated.add(spec_key)
        set_managed_fields(new, entries, comparable_old)
        strategy.after_update(served.type, new, old, writer)
        if deletion.is_removable(new, strategy):
            return Remove(new)
        return Leave() if _is_same(new, old) else Store(new)

    def warnings(
        self, served: ResourceType, new: Json, old: Json | None = None, subresource: str = ""
    ) -> list[str]:
        """Return the API warnings for a valid object."""
        if subresource not in ("", "scale"):
            texts = (
                object_warnings.of_status(served.resource, new) if subresource == "status" else []
            )
        elif isinstance(served, CustomResource):
            texts = finalizers.warnings(new, old)
        else:
            texts = object_warnings.of_write(served.resource, new, old)
        return texts and self._release.warnings(texts)


def _is_same(new: Json, old: Json) -> bool:
    """Return whether two objects are the same JSON, in which `true` is not `1`."""
    if new != old:
        return False
    sort_keys = orjson.OPT_SORT_KEYS
    return orjson.dumps(new, option=sort_keys) == orjson.dumps(old, option=sort_keys)


def _fill_empty_status(served: ResourceType, new: Json) -> None:
    """Fill an empty status with the zero values that clients expect in every status."""
    if new.get("status") == {} and served.type.handling is None:
        status = served.type.fields["status"].type
        assert status is not None
        normalise(status, new["status"])


def _structural(served: ResourceType, obj: Json, *, is_validated: bool) -> Iterator[Cause]:
    """Lazily yield the schema validation errors."""
    if not is_validated:
        yield from validate(served.type, obj)
        return
    metadata = served.type.fields["metadata"].type
    assert metadata is not None
    yield from validate(metadata, obj["metadata"], "metadata")
