"""The registry: create, update, patch and delete, following each resource's strategy.

The steps of a write follow the order in `core/resource.py`. They run in the client's API version;
the result is stored in the resource's storage version.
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
from ..wire.decode import Decoded, FieldValidation, normalised
from .admission_chain import Attributes, Chain, Stages
from .apply_configurations import check_creatable, inconvertible, restore_nulls
from .decision_runner import run_decision
from .patches import Patch, PatchRequest, unchanged_members
from .preparing import Options as Options
from .preparing import Preparer
from .removal import deleting, removing
from .reviewing import Review
from .transact import Decision, Leave, Outcome, Store, Transactor
from .updating import Change, Update

GENERATED_TRIES = 8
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
    """The client is told that a deletion is not complete."""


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

    async def admit(self, attrs: Attributes) -> None:
        """Run admission for a request that stores no object: a binding, eviction or connect."""
        stages = self._admission.of(attrs.verb, attrs.resource, attrs.subresource)
        if stages:
            await stages.admit(attrs)
            await stages.validate(attrs)

    async def create(
        self,
        served: ResourceType,
        namespace: str,
        tree: Json,
        options: Options,
        *,
        entries: list[Json] | None = None,
    ) -> Written:
        """Store a new, schema-conforming object. Raises AlreadyExists.

        Takes ownership of `tree`. `entries` are its managedFields, if they are known.
        """
        resource = served.resource
        if isinstance(served, CustomResource) and served.definition.is_terminating:
            reason = "create not allowed while custom resource definition is terminating"
            raise errors.forbidden(resource, trees.name_of(tree), reason)
        generates = not trees.name_of(tree) and bool(trees.text(tree, "metadata.generateName"))
        new = tree
        version = trees.ensure(new, "metadata").pop("resourceVersion", None)
        if entries is None or not self._release.disables("1.37"):
            meta.clear_deletion(new)
        dropped = meta.drop_duplicate_owners(new)
        stages = self._admission.of("create", resource)
        attrs = creation(new, resource, namespace, options)
        if stages.mutating:
            entries = self._preparer.begin(new, served, namespace, options, entries)
            await stages.admit(attrs)
        dropped += object_warnings.of_request(resource, new)
        for attempt in range(GENERATED_TRIES if generates else 1):
            if attempt:
                trees.ensure(new, "metadata").pop("name")
            await run_decision(
                partial(self._preparer.new, new, served, namespace, options, entries)
            )
            warnings = dropped + self._preparer.warnings(served, new)
            with warn_on_error(warnings):
                try:
                    outcome = await self._store_new(new, served, stages, attrs, version)
                except AlreadyExists:
                    if not generates:
                        raise
                    continue
            raw = await _served_json(outcome, served)
            if options.dry_run and version and version.isdecimal():
                raw = with_version(raw, int(version))
            return Written(raw, is_new=True, warnings=warnings)
        error = errors.already_exists(resource, trees.name_of(new))
        error.message += "; the server was not able to generate a unique name for the object"
        raise error

    async def _store_new(
        self,
        new: Json,
        served: ResourceType,
        stages: Stages,
        attrs: Attributes,
        version: str | None,
    ) -> Outcome:
        """Run validating admission and store the object.

        `version` is the resourceVersion that was sent; it must be empty, which is checked last.
        """
        charge = attrs.charge
        resource = served.resource
        if (allocated := self._transactor.allocated(resource, None, new, attrs.dry_run)) is not new:
            attrs = replace(attrs, new=allocated)

        async def revalidate() -> None:
            if charge.is_outdated:
                charge.end()
                await stages.validate(attrs)

        try:
            await stages.validate(attrs)
            if not attrs.dry_run:  # kube-apiserver checks it in its storage layer
                meta.check_version_of_new(version or "")
            stored = await run_decision(partial(versions.to_storage, new, served))
            return await self._transactor.write(
                versions.stored_as(served),
                trees.namespace_of(new),
                trees.name_of(new),
                if_absent(resource, trees.name_of(new), Store(stored)),
                dry_run=attrs.dry_run,
                review=revalidate,
                charge=charge,
            )
        except AlreadyExists:
            if attrs.user:  # Kubernetes allocates first; the server's own creates may race
                self._transactor.allocate(resource, None, new, attrs.dry_run)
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
        """Replace an object or a subresource. With `reread`, for retries, `tree` is not copied."""
        unused, again = ([tree], reread) if reread else ([], partial(_copy, tree))
        change = Change(lambda _: Decoded(unused.pop() if unused else again()))
        return await self._write(served, namespace, name, change, options, subresource)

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

        def patched(old: Json) -> Decoded:
            return patch.decoded(old, options.validation, strategy, options.manager)

        change = Change(patched, is_patch=True)
        return await self._write(served, namespace, name, change, options, subresource)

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
        entries: list[Json] = []

        def merged(live: Json) -> Decoded:
            tree, entries[:] = self._preparer.ownership.applied(
                written_as, live, config, options.manager, subresource, force=options.force
            )
            error = partial(inconvertible, config)
            unchanged = unchanged_members(tree, live)
            ignore = FieldValidation.IGNORE
            decoded = normalised(_copy(tree), written_as.type, ignore, (), error, unchanged)
            if isinstance(written_as, CustomResource):
                restore_nulls(decoded.tree, tree)
            return decoded

        tries_left = APPLY_TRIES
        while True:
            tries_left -= 1
            try:
                change = Change(merged, is_patch=True, applied=entries)
                return await self._write(served, namespace, name, change, options, subresource)
            except NotFound:
                if subresource:
                    raise
            new = merged({}).tree
            check_creatable(served, new, name)
            if not options.dry_run:  # as in Kubernetes, a dry run returns the one that it got
                new["metadata"].pop("resourceVersion", None)
            try:
                return await self.create(served, namespace, new, options, entries=list(entries))
            except AlreadyExists:  # created concurrently: retry as an update
                if not tries_left:
                    raise

    async def modify(
        self,
        served: ResourceType,
        namespace: str,
        name: str,
        change: Callable[[Json], Json],
        *,
        dry_run: bool = False,
    ) -> Written:
        """Apply a server-internal change, such as a binding, without admission."""
        resource = served.resource

        def decide(old: Json | None) -> Decision:
            if old is None:
                raise errors.not_found(resource, name)
            current = versions.from_storage(old, served)
            new = change(current)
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
        attrs = Attributes(
            user=user,
            verb="delete",
            resource=resource,
            namespace=namespace,
            name=name,
            options=delete_options,
            dry_run=dry_run,
        )
        review = Review(self._admission, attrs, served)
        write = partial(self._transactor.write, versions.stored_as(served), namespace, name)
        decide = deleting(served, name, delete_options, review, self._clock)
        warnings = deletion.warnings(delete_options, resource)
        with warn_on_error(warnings):
            outcome = await write(decide, dry_run=dry_run, review=review.validation)
        is_removed = outcome.is_removed
        strategy = strategies.of(served)
        may_be_due = strategy.has_grace_period and not is_removed
        if may_be_due and deletion.is_removable(orjson.loads(outcome.raw), strategy):
            is_removed = True
            with partly_done(), suppress(NotFound):  # its node was faster
                outcome = outcome if dry_run else await write(removing(resource, outcome.raw))
        if is_removed and not deletion.returns_deleted_object(resource):
            status = deletion.success(resource, orjson.loads(outcome.raw))
            return Written(orjson.dumps(status), warnings=warnings)
        is_accepted = not is_removed and delete_options.get("orphanDependents") is False
        return Written(await _served_json(outcome, served), False, warnings, is_accepted)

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

    async def _write(
        self,
        served: ResourceType,
        namespace: str,
        name: str,
        change: "Change",
        options: Options,
        subresource: str,
    ) -> Written:
        resource = served.resource
        attrs = Attributes(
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
        review = Review(self._admission, attrs, served)
        update = Update(self._preparer, self._transactor, served, attrs, change, options, review)
        try:
            with warn_on_error(update.warnings, update.advice):
                outcome = await self._transactor.write(
                    versions.stored_as(served),
                    namespace,
                    name,
                    update.decide,
                    dry_run=options.dry_run,
                    prepare=review.mutation(update.want),
                    review=review.validation,
                    charge=attrs.charge,
                )
        finally:
            attrs.charge.end()
        raw = update.last or await _served_json(outcome, served)
        if options.dry_run and outcome.is_new and update.version.isdecimal():
            raw = with_version(raw, int(update.version))
        if subresource == "scale":
            raw = orjson.dumps(scale.view(orjson.loads(raw), served))
        return Written(raw, outcome.is_new, [*update.warnings, *update.advice])


def creation(new: Json, resource: Resource, namespace: str, options: Options) -> Attributes:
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


def if_absent(resource: Resource, name: str, new: Store) -> Callable[[Json | None], Decision]:
    """Return the decision to store a new object, which raises AlreadyExists if there is one."""

    def decide(old: Json | None) -> Decision:
        if old is not None:
            raise errors.already_exists(resource, name)
        return new

    return decide


async def _served_json(outcome: Outcome, served: ResourceType) -> bytes:
    """Return the stored object in the client's API version."""
    return await run_decision(partial(versions.written, outcome.raw, served))


def _copy(tree: Json) -> Json:
    return cast(Json, orjson.loads(orjson.dumps(tree)))
