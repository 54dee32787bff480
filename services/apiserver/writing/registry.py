"""The registry: create, update, patch, apply and delete, for every resource.

A write runs mutating admission, then defaulting and validation (`Preparer`), then validating
admission, and is then committed (`Transactor`). `core/resource.py` lists the steps in detail. They
run in the client's API version; the result is stored in the resource's storage version.

A create passes through the steps in a straight line. The other writes depend on the stored object,
so their steps are repeated after each conflict.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import field, replace
from functools import partial
from typing import cast

import orjson

from pybernetes.component.clock import Clock
from pybernetes.component.ids import Ids
from pybernetes.machinery import errors
from pybernetes.machinery.errors import AlreadyExists, NotFound
from pybernetes.machinery.json_values import equal
from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema.scheme import ResourceType

from ..core import meta, strategies, trees
from ..core.custom.kind import CustomResource
from ..core.request_notes import warn_on_error
from ..core.resource import Requester
from ..core.warnings import object_warnings
from ..core.watching.entry import with_version
from ..core.writing import deletion, scale, versions
from ..storage.etcd import partly_done
from ..wire.decode import Decoded
from .admission_chain import Attributes, Chain, Stages
from .apply_configurations import check_creatable, normalised_result
from .decision_runner import run_decision
from .patches import Patch, PatchRequest
from .preparing import Options as Options
from .preparing import Preparer
from .removal import delete_decision, removal_decision
from .reviewing import Review
from .transact import Decision, Leave, Outcome, Store, Transactor
from .updating import Change, Update

GENERATE_NAME_TRIES = 8
"""Attempts to generate a unique name, as in Kubernetes."""

APPLY_TRIES = 5
"""Attempts of an apply that races with concurrent creates and deletes."""


@dataclass(frozen=True, slots=True)
class Written:
    """The result of a write."""

    raw: bytes
    """JSON of the object, or of a Status."""
    is_new: bool = False
    warnings: list[str] = field(default_factory=list)
    is_accepted: bool = False
    """Whether to respond with 202 Accepted, because a deletion is not complete."""


class Registry:
    """Performs writes for all resources."""

    def __init__(
        self,
        transactor: Transactor,
        clock: Clock,
        ids: Ids,
        admission: Chain | None = None,
        release: Release = DEFAULT,
        ip_families: tuple[str, ...] = ("IPv4",),
    ) -> None:
        self._transactor = transactor
        self._clock = clock
        self._release = release
        self._preparer = Preparer(clock, ids, release, ip_families, transactor.allocate)
        self._admission = admission or Chain()

    def has_admission(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Return whether any admission plugin handles such a write."""
        return bool(self._admission.of(verb, resource, subresource))

    async def admit(self, attributes: Attributes) -> None:
        """Run admission for a request that stores no object: a binding, eviction or connect."""
        stages = self._admission.of(attributes.verb, attributes.resource, attributes.subresource)
        try:
            await stages.admit(attributes)
            await stages.validate(attributes)
        finally:
            attributes.charge.end()

    async def create(
        self,
        served: ResourceType,
        namespace: str,
        tree: Json,
        options: Options,
        *,
        managed_fields: list[Json] | None = None,
    ) -> Written:
        """Store a new, schema-conforming object. Raises AlreadyExists.

        Takes ownership of `tree`. Only an apply passes `managed_fields`, which it has computed.
        """
        resource = served.resource
        if isinstance(served, CustomResource) and served.definition.is_terminating:
            reason = "create not allowed while custom resource definition is terminating"
            raise errors.forbidden(resource, trees.name_of(tree), reason)
        generates_name = not trees.name_of(tree) and bool(
            trees.text_at(tree, "metadata.generateName")
        )
        new = tree
        sent_version = trees.ensure(new, "metadata").pop("resourceVersion", None)
        # Before 1.37, an apply could create an object with a deletionTimestamp.
        is_apply = managed_fields is not None
        if not (is_apply and self._release.predates("1.37")):
            meta.clear_deletion(new)
        request_warnings = meta.drop_duplicate_owners(new)
        stages = self._admission.of("create", resource)
        attributes = create_attributes(new, resource, namespace, options)
        if stages.mutating:
            managed_fields = self._preparer.prepare_for_admission(
                new, served, namespace, options, managed_fields
            )
            await stages.admit(attributes)
        request_warnings += object_warnings.of_request(resource, new)

        for attempt in range(GENERATE_NAME_TRIES if generates_name else 1):
            if attempt > 0:
                trees.ensure(new, "metadata").pop("name")  # it is taken, so generate another
            await run_decision(
                partial(
                    self._preparer.prepare_create, new, served, namespace, options, managed_fields
                )
            )
            warnings = request_warnings + self._preparer.warnings(served, new)
            with warn_on_error(warnings):
                try:
                    outcome = await self._store_new(
                        new, served, stages, attributes, sent_version, is_apply=is_apply
                    )
                except AlreadyExists:
                    if not generates_name:
                        raise
                    continue
            raw_json = await _served_json(outcome, served)
            if options.dry_run and sent_version and sent_version.isdecimal():
                # As in Kubernetes, a dry run echoes the resourceVersion that it was sent.
                raw_json = with_version(raw_json, int(sent_version))
            return Written(raw_json, is_new=True, warnings=warnings)
        raise meta.generated_name_conflict(resource, trees.name_of(new))

    async def _store_new(
        self,
        new: Json,
        served: ResourceType,
        stages: Stages,
        attributes: Attributes,
        sent_version: str | None,
        is_apply: bool,
    ) -> Outcome:
        """Run validating admission and store the object.

        `sent_version` is the client's resourceVersion. It must be empty, which is checked last.
        """
        charge = attributes.charge
        resource = served.resource
        # Validating plugins must see a Service with the IPs and ports that it is going to get.
        allocated = self._transactor.try_allocate(resource, None, new, attributes.dry_run)
        if allocated is not new:
            attributes = replace(attributes, new=allocated)

        async def revalidate() -> None:
            """Run validating admission again if another write has changed a ResourceQuota."""
            if charge.is_outdated:
                charge.end()
                await stages.validate(attributes)

        try:
            await stages.validate(attributes)
            if not attributes.dry_run:  # kube-apiserver checks it in its storage layer
                meta.check_version_of_new(sent_version or "")
            convert = partial(versions.to_storage, new, served, is_coerced=not is_apply)
            stored = await run_decision(convert)
            return await self._transactor.write(
                versions.stored_as(served),
                trees.namespace_of(new),
                trees.name_of(new),
                store_if_absent(resource, trees.name_of(new), Store(stored)),
                dry_run=attributes.dry_run,
                review=revalidate,
                charge=charge,
            )
        except AlreadyExists:
            # Kubernetes allocates a Service's IPs and ports first, and so reports a taken one
            # rather than AlreadyExists. `allocate` is called only to raise that error. The server's
            # own creates (no user) may race with another server's, and need AlreadyExists.
            if attributes.user:
                self._transactor.allocate(resource, None, new, attributes.dry_run)
            raise
        finally:
            charge.end()

    async def update(
        self,
        served: ResourceType,
        namespace: str,
        name: str,
        tree: Json,
        options: Options,
        *,
        subresource: str = "",
        reread: Callable[[], Json] | None = None,
    ) -> Written:
        """Replace an object or a subresource by `tree`.

        Each attempt modifies the object that it is given, and so gets a copy of `tree`. With
        `reread`, which decodes the request again, nothing is copied: the first attempt modifies
        `tree` itself, and later ones call `reread`.
        """
        is_tree_used = False

        def replacement(_current: Json) -> Decoded:
            nonlocal is_tree_used
            if reread is None:
                return Decoded(_deep_copy(tree))
            if is_tree_used:
                return Decoded(reread())
            is_tree_used = True
            return Decoded(tree)

        change = Change(replacement)
        return await self._commit_change(served, namespace, name, change, options, subresource)

    async def patch(
        self,
        served: ResourceType,
        namespace: str,
        name: str,
        request: PatchRequest,
        options: Options,
        *,
        subresource: str = "",
    ) -> Written:
        """Patch an object, retrying on concurrent writes."""
        patch = Patch(request, scale.written_as(served, subresource).type)
        strategy = strategies.of(served)

        def apply_patch(old: Json) -> Decoded:
            return patch.apply_to(old, options.validation, strategy, options.manager)

        change = Change(apply_patch, is_patch=True)
        return await self._commit_change(served, namespace, name, change, options, subresource)

    async def apply(
        self,
        served: ResourceType,
        namespace: str,
        name: str,
        config: Json,
        options: Options,
        *,
        subresource: str = "",
    ) -> Written:
        """Server-side apply a configuration, creating the object if it does not exist."""
        written_as = scale.written_as(served, subresource)
        # `merge_into` refills this list in place, so that the `Change` sees each new result.
        managed_fields: list[Json] = []

        def merge_into(live: Json) -> Decoded:
            """Return `live` with the configuration applied, and refill `managed_fields`."""
            tree, new_managed_fields = self._preparer.ownership.apply(
                written_as, live, config, options.manager, subresource, force=options.force
            )
            managed_fields[:] = new_managed_fields
            return normalised_result(tree, live, config, written_as)

        tries_left = APPLY_TRIES
        while True:
            tries_left -= 1
            try:
                change = Change(merge_into, is_patch=True, managed_fields=managed_fields)
                return await self._commit_change(
                    served, namespace, name, change, options, subresource
                )
            except NotFound:
                if subresource:
                    raise
            new = merge_into({}).tree
            check_creatable(served, new, name)
            if not options.dry_run:  # as in Kubernetes, a dry run echoes the resourceVersion
                new["metadata"].pop("resourceVersion", None)
            try:
                return await self.create(
                    served, namespace, new, options, managed_fields=list(managed_fields)
                )
            except AlreadyExists:  # created concurrently: retry as an update
                if not tries_left:
                    raise

    async def modify(
        self,
        served: ResourceType,
        namespace: str,
        name: str,
        transform: Callable[[Json], Json],
        *,
        dry_run: bool = False,
    ) -> Written:
        """Apply a server-internal change, such as a binding, without admission."""
        resource = served.resource

        def decide(old: Json | None) -> Decision:
            if old is None:
                raise errors.not_found(resource, name)
            current = versions.from_storage(old, served)
            new = transform(current)
            return Leave() if equal(new, current) else Store(versions.to_storage(new, served))

        outcome = await self._transactor.write(
            versions.stored_as(served), namespace, name, decide, dry_run=dry_run
        )
        return Written(await _served_json(outcome, served), outcome.is_new)

    async def delete(
        self,
        served: ResourceType,
        namespace: str,
        name: str,
        delete_options: Json,
        *,
        dry_run: bool = False,
        user: Requester | None = None,
    ) -> Written:
        """Delete an object or mark it for deletion; return a Status once it is removed."""
        resource = served.resource
        attributes = Attributes(
            user=user,
            verb="delete",
            resource=resource,
            namespace=namespace,
            name=name,
            options=delete_options,
            dry_run=dry_run,
        )
        review = Review(self._admission, attributes, served)
        write_object = partial(self._transactor.write, versions.stored_as(served), namespace, name)
        decide = delete_decision(served, name, delete_options, review, self._clock)
        warnings = deletion.warnings(delete_options, resource)
        with warn_on_error(warnings):
            outcome = await write_object(decide, dry_run=dry_run, review=review.validation)
        is_removed = outcome.is_removed
        strategy = strategies.of(served)
        # A pod is always marked as terminating first. If neither a grace period nor a finalizer
        # holds it, a second write removes it at once.
        is_only_marked = strategy.has_grace_period and not is_removed
        if is_only_marked and deletion.is_removable(orjson.loads(outcome.raw), strategy):
            is_removed = True
            if not dry_run:
                # The node agent may remove the pod first.
                with partly_done(), suppress(NotFound):
                    outcome = await write_object(removal_decision(resource, outcome.raw))
        if is_removed and not deletion.returns_deleted_object(resource):
            status = deletion.success(resource, orjson.loads(outcome.raw))
            return Written(orjson.dumps(status), warnings=warnings)
        is_accepted = not is_removed and delete_options.get("orphanDependents") is False
        raw = await _served_json(outcome, served)
        return Written(raw, warnings=warnings, is_accepted=is_accepted)

    async def delete_if_exists(
        self,
        served: ResourceType,
        namespace: str,
        name: str,
        delete_options: Json,
        *,
        dry_run: bool = False,
        user: Requester | None = None,
    ) -> None:
        """Delete an object, ignoring NotFound."""
        try:
            await self.delete(served, namespace, name, delete_options, dry_run=dry_run, user=user)
        except NotFound:
            return

    async def _commit_change(
        self,
        served: ResourceType,
        namespace: str,
        name: str,
        change: Change,
        options: Options,
        subresource: str,
    ) -> Written:
        """Admit, validate and commit the change of an update, a patch or an apply."""
        resource = served.resource
        attributes = Attributes(
            user=options.user,
            verb="update",
            resource=resource,
            subresource=subresource,
            namespace=namespace,
            name=name,
            options=options.for_admission,
            dry_run=options.dry_run,
            is_patch=change.is_patch,
        )
        review = Review(self._admission, attributes, served)
        update = Update(
            self._preparer,
            self._transactor,
            served,
            attributes,
            change=change,
            options=options,
            review=review,
        )
        try:
            with warn_on_error(update.body_warnings, update.object_warnings):
                outcome = await self._transactor.write(
                    versions.stored_as(served),
                    namespace,
                    name,
                    update.decide,
                    dry_run=options.dry_run,
                    prepare=review.mutation(update.requested_object),
                    review=review.validation,
                    charge=attributes.charge,
                )
        finally:
            attributes.charge.end()
        raw = update.removed_json or await _served_json(outcome, served)
        if options.dry_run and outcome.is_new and update.sent_version.isdecimal():
            raw = with_version(raw, int(update.sent_version))  # as in `create`
        if subresource == "scale":
            raw = orjson.dumps(scale.view(orjson.loads(raw), served))
        return Written(raw, outcome.is_new, [*update.body_warnings, *update.object_warnings])


def create_attributes(
    new: Json, resource: Resource, namespace: str, options: Options
) -> Attributes:
    """Return the admission attributes of a create."""
    return Attributes(
        user=options.user,
        verb="create",
        resource=resource,
        namespace=namespace,
        name=trees.name_of(new),
        new=new,
        options=options.for_admission,
        dry_run=options.dry_run,
    )


def store_if_absent(
    resource: Resource, name: str, decision: Store
) -> Callable[[Json | None], Decision]:
    """Return a function that gives `decision`, or raises AlreadyExists if the object exists."""

    def decide(old: Json | None) -> Decision:
        if old is not None:
            raise errors.already_exists(resource, name)
        return decision

    return decide


async def _served_json(outcome: Outcome, served: ResourceType) -> bytes:
    """Return the stored object in the client's API version."""
    return await run_decision(partial(versions.written, outcome.raw, served))


def _deep_copy(tree: Json) -> Json:
    return cast(Json, orjson.loads(orjson.dumps(tree)))
