"""Prepares an object for storage: defaulting, validation and managedFields.

Nothing here awaits or writes, so the registry can repeat it after a conflict. The steps follow the
order in `core/resource.py`.

`Emulation.drop` removes the fields of later releases, both before and after the strategy runs. An
update skips the first drop if a change to such fields must still raise the object's generation
(`counts_dropped_fields`).
"""

from collections.abc import Callable, Iterator
from functools import partial

from pybernetes.component.clock import Clock
from pybernetes.component.ids import Ids
from pybernetes.machinery import errors
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.json_values import equal
from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import memoized
from pybernetes.schema import opaque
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
"""Takes `(resource, old, new, dry_run)`, and returns a Service's copy with its IPs and ports.

It returns any other object itself, and raises ApiError if a requested value is taken.
"""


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
    compares_bytes: bool = False
    """Whether an opaque value that is only spelled otherwise counts as changed."""

    def with_user(self, user: Requester | None) -> Options:
        return Options(
            self.dry_run, self.validation, user, self.manager, self.force, self.compares_bytes
        )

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
        self._valid_specs = ValidatedSpecs()

    def prepare_for_admission(
        self,
        new: Json,
        served: ResourceType,
        namespace: str,
        options: Options,
        managed_fields: list[Json] | None,
    ) -> list[Json]:
        """Default a new object before mutating admission. Raises BadRequest.

        Returns its managedFields. They are computed before admission, so that fields added by
        plugins have no manager.
        """
        strategies.of(served).default(new)
        meta.match_request_namespace(trees.ensure(new, "metadata"), served.resource, namespace)
        if managed_fields is None:
            managed_fields = self.ownership.after_create(served, new, options.manager)
        set_managed_fields(new, managed_fields)
        return managed_fields

    def prepare_create(
        self,
        new: Json,
        served: ResourceType,
        namespace: str,
        options: Options,
        managed_fields: list[Json] | None = None,
    ) -> None:
        """Default and validate a new object in place. Raises Invalid or BadRequest.

        `managed_fields` are computed if they are None. Kubernetes: `BeforeCreate`.
        """
        resource = served.resource
        strategy = strategies.of(served)
        now = self._clock.now()
        strategy.default(new)
        if managed_fields is None:
            managed_fields = self.ownership.after_create(served, new, options.manager)
        opaque.marshal_missing_texts(served.type, new)
        meta.prepare_metadata_for_create(new, resource, namespace, now, self._ids)
        set_managed_fields(new, managed_fields)
        context = Context(
            now=now, user=options.user, release=self._release, ip_families=self._ip_families
        )
        # Fields of later releases are dropped twice: the strategy must neither read nor set them.
        self._emulation.drop(served, new)
        strategy.prepare_for_create(new, context)
        self._emulation.drop(served, new)
        _fill_empty_status(served, new)

        # Many objects share a spec, such as the pods of a workload, and it is validated only once.
        spec_key = self._valid_specs.key(strategy, new)
        is_spec_validated = spec_key in self._valid_specs
        schema_errors = _schema_errors(served, new, metadata_only=is_spec_validated)
        old = None
        subresource = ""
        emulate_errors = partial(self._emulation.causes, served, new, old, subresource)
        try:
            check_create(
                new,
                resource,
                strategy,
                schema_errors,
                is_validated=is_spec_validated,
                revise=emulate_errors,
            )
        except errors.Invalid:
            # Kubernetes allocates a Service's IPs and ports before it validates. To report the same
            # errors, an invalid Service is validated again with them.
            allocated = self._allocate(resource, old, new, options.dry_run)
            if allocated is not new:
                check_create(allocated, resource, strategy, revise=emulate_errors)
            raise
        self._valid_specs.add(spec_key)

    def managed_fields(
        self, served: ResourceType, old: Json | None, new: Json, manager: str, subresource: str
    ) -> list[Json]:
        """Return the managedFields after `manager` replaces `old` by the defaulted `new`."""
        if old is None:
            return self.ownership.after_create(served, new, manager)
        return self.ownership.after_update(served, old, new, manager, subresource)

    def decide_update(
        self,
        served: ResourceType,
        namespace: str,
        name: str,
        old: Json | None,
        new: Json,
        options: Options,
        subresource: str = "",
        managed_fields: list[Json] | None = None,
        operation: str = UPDATE,
    ) -> Decision:
        """Validate the update of `old` to `new`, and decide whether to store or remove the object.

        `new` is modified in place. `old` is None if the update creates the object. A caller that
        has already defaulted `new` passes its `managed_fields`, and the `operation` (Update or
        Apply) that they record. Raises Invalid, BadRequest or Conflict. Kubernetes: `BeforeUpdate`.
        """
        resource = served.resource
        strategy: Strategy = strategies.of(served)
        if managed_fields is None:
            strategy.default(new)
            managed_fields = self.managed_fields(served, old, new, options.manager, subresource)
        if old is None:
            return self._create_on_update(served, namespace, name, new, options, managed_fields)
        writer = Manager(options.manager, operation, resource.api_version, subresource)
        if subresource == "scale":  # the caller has turned the Scale into a whole object
            subresource = ""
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
        # Equal values, such as the quantities 1000m and 1, must not count as a change.
        comparable_old = aligned(served.type, old, new, is_status=subresource == "status")
        strategy.prepare_for_update(new, comparable_old, context)
        self._emulation.drop(served, new, old)

        keeps_spec = strategy.validates_spec_only and new.get("spec") == old.get("spec")
        spec_key = None if keeps_spec else self._valid_specs.key(strategy, new)
        is_spec_validated = keeps_spec or spec_key in self._valid_specs
        try:
            is_fully_valid = check_update(
                new,
                comparable_old,
                resource,
                strategy,
                structural=_schema_errors(served, new, metadata_only=is_spec_validated),
                changed=validate_update(served.type, new, comparable_old),  # immutable fields
                subresource=subresource,
                is_validated=is_spec_validated,
                revise=partial(self._emulation.causes, served, new, comparable_old, subresource),
            )
        except errors.Invalid:
            # Kubernetes allocates before it validates, so an allocation error takes precedence.
            self._allocate(resource, old, new, options.dry_run)
            raise
        # An update may keep errors that the old object has, but such a spec is not cached as valid.
        if is_fully_valid and subresource != "status":
            self._valid_specs.add(spec_key)
        set_managed_fields(new, managed_fields, comparable_old)
        strategy.after_update(served.type, new, old, writer)
        if deletion.is_removable(new, strategy):  # terminating, and nothing holds it back any more
            return Remove(new)
        return Leave() if equal(new, old) else Store(new)

    def _create_on_update(
        self,
        served: ResourceType,
        namespace: str,
        name: str,
        new: Json,
        options: Options,
        managed_fields: list[Json],
    ) -> Store:
        """Prepare the object of an update that found nothing stored under its name."""
        metadata = trees.ensure(new, "metadata")
        metadata.pop("resourceVersion", None)
        meta.match_request_name(metadata, name)
        self.prepare_create(new, served, namespace, options, managed_fields)
        return Store(new)

    def warnings(
        self, served: ResourceType, new: Json, old: Json | None = None, subresource: str = ""
    ) -> list[str]:
        """Return the API warnings for a valid object."""
        if subresource == "status":
            texts = object_warnings.of_status(served.resource, new)
        elif subresource not in ("", "scale"):
            texts = []
        elif isinstance(served, CustomResource):
            texts = finalizers.warnings(new, old)
        else:
            texts = object_warnings.of_write(served.resource, new, old)
        return self._release.warnings(texts) if texts else texts


def _fill_empty_status(served: ResourceType, new: Json) -> None:
    """Fill an empty status with the zero values that clients expect in every status."""
    is_built_in = served.type.handling is None
    if is_built_in and new.get("status") == {}:
        status = served.type.fields["status"].type
        assert status is not None
        normalise(status, new["status"])


def _schema_errors(served: ResourceType, obj: Json, *, metadata_only: bool) -> Iterator[Cause]:
    """Lazily yield an object's schema errors."""
    if not metadata_only:
        yield from validate(served.type, obj)
        return
    metadata = served.type.fields["metadata"].type
    assert metadata is not None
    yield from validate(metadata, obj["metadata"], "metadata")
