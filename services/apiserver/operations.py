"""The verbs of the API on any resource and subresource, for REST and gRPC alike.

A request arrives here after authorization. This module decodes its body and dispatches it, mostly
to `reading/` or `writing/`.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice

import orjson

from pybernetes.component.clock import Clock
from pybernetes.contracts import auto_rollback
from pybernetes.machinery.errors import ApiError, Invalid, MethodNotAllowed
from pybernetes.machinery.resource import Json
from pybernetes.schema.scheme import ResourceType
from pybernetes.schema.types import Type

from .auth.authn import User
from .auth.reviews import Reviews
from .auth.tokens import TokenRequests
from .backends.sealed_logs import SealedLogs
from .core import meta
from .core.auth.review_rules import is_review
from .core.request_notes import warn_on_error
from .core.served_resources import NOT_ALLOWED_TEXT, ServedResources, check_verb
from .core.watching.entry import Entry
from .core.watching.selection import Selection
from .core.writing import deletion, scale
from .reading.computed import Computed
from .reading.reader import Listed, ListOptions, Reader
from .reading.selecting import selection as parse_selection
from .reading.watches import Watches
from .reading.watching import Watch, WatchOptions
from .storage.etcd import partly_done
from .subresources import Subresources
from .targets import Selectors, Target, check_body_namespace
from .wire.decode import (
    JSON_TYPE,
    Decoded,
    RequestBody,
    decode,
)
from .wire.decode import complete as normalise_body
from .wire.decode import options_of as parse_options
from .wire.decode import read as parse_body
from .writing.apply_configurations import parse_configuration
from .writing.eviction import Evictions
from .writing.ownership import apply_needs_manager, force_needs_apply
from .writing.pacing import Pacing
from .writing.patches import PatchRequest, PatchType
from .writing.registry import Options, Registry, Written
from .writing.removal import UnsafeDeletions
from .writing.template_cache import TemplateCache

DELETES_MAX = 32
"""Maximum concurrent deletes in one deletecollection."""


class Operations:
    """The API verbs, on any resource."""

    def __init__(
        self,
        resources: ServedResources,
        registry: Registry,
        templates: TemplateCache,
        reader: Reader,
        computed: Computed,
        watches: Watches,
        evictions: Evictions,
        reviews: Reviews,
        tokens: TokenRequests,
        unsafe: UnsafeDeletions,
        sealed_logs: SealedLogs,
        pacing: Pacing,
        clock: Clock,
    ) -> None:
        self.resources = resources
        self.sealed_logs = sealed_logs
        self._registry = registry
        self._templates = templates
        self._reader = reader
        self._computed_reader = computed
        self._watches = watches
        self._reviews = reviews
        self._subresources = Subresources(resources, registry, evictions, tokens, clock)
        self._unsafe_deletions = unsafe
        self._pacing = pacing

    async def find(self, group: str, version: str, plural: str) -> ResourceType:
        """Return a resource, even if another API server has only just created its CRD.

        Raises NotFound.
        """
        resource_type = self.resources.at(group, version, plural)
        if resource_type is None and "." in group:  # every CRD's group has a dot
            await self._watches.catch_up()
        return resource_type or self.resources.find(group, version, plural)

    async def non_empty_in(self, namespace: str) -> Sequence[ResourceType]:
        """Return the resources that have objects in a namespace.

        The objects of aggregated APIs are not known here. If there is such an API, the result also
        has the resource `apiservices`, as a sign that it may be incomplete.
        """
        api_services = self.resources.find("apiregistration.k8s.io", "v1", "apiservices")
        # a consistent list brings all caches up to date, and with them the served CRDs
        registered = await self._reader.list(api_services, Selection(), ListOptions())
        non_empty = [
            served for served in self.resources.all() if self._reader.has_any(served, namespace)
        ]
        # An APIService is aggregated if it has `spec.service`.
        has_aggregated_api = any(b'"service"' in entry.raw for entry in registered.items)
        return [*non_empty, api_services] if has_aggregated_api else non_empty

    async def get(self, target: Target, resource_version: str = "") -> bytes:
        """Return an object, or a subresource of it, as JSON."""
        check_verb(target.served, target.subresource, "get")
        reader = self._reader_of(target.served)
        raw = await reader.get(target.served, target.namespace, target.name, resource_version)
        if target.subresource == "scale":
            return orjson.dumps(scale.read(orjson.loads(raw), target.served))
        return raw

    async def entry(self, target: Target, resource_version: str = "") -> Entry:
        """Return an object's cache entry."""
        check_verb(target.served, target.subresource, "get")
        reader = self._reader_of(target.served)
        return await reader.entry(target.served, target.namespace, target.name, resource_version)

    async def list(self, target: Target, selectors: Selectors, options: ListOptions) -> Listed:
        """Return the selected objects."""
        check_verb(target.served, target.subresource, "list")
        selection = self._selection(target, selectors)
        return await self._reader_of(target.served).list(target.served, selection, options)

    async def request_progress(self) -> int:
        """Request a bookmark on every watch; return a revision that all of them will reach."""
        return await self._watches.request_progress()

    async def watch(self, target: Target, selectors: Selectors, options: WatchOptions) -> Watch:
        """Open a watch; the caller must close it."""
        check_verb(target.served, target.subresource, "watch")
        selection = self._selection(target, selectors)
        return await self._watches.open(target.served, selection, options)

    async def create(
        self,
        target: Target,
        body: bytes,
        options: Options,
        user: User,
        media_type: str = JSON_TYPE,
        *,
        needs_name: bool = False,
    ) -> Written:
        """Create an object, or handle a create on a subresource such as binding or eviction.

        `needs_name` requires a Binding to name its pod in the body, as REST does.
        """
        resource_type = target.served
        plural = target.served.resource.plural
        check_verb(resource_type, target.subresource, "create")
        await self._pacing.wait(target.served.resource)
        if target.subresource == "binding" or plural == "bindings":
            return await self._subresources.bind(target, body, media_type, options, needs_name)
        if target.subresource == "eviction":
            return await self._subresources.evict(target, body, media_type, options)
        if target.subresource == "token":
            return await self._subresources.issue_token(target, body, media_type, options)
        if target.subresource:
            raise MethodNotAllowed(NOT_ALLOWED_TEXT)
        request_body = parse_body(body, media_type, resource_type.type, options.validation)
        if is_review(resource_type.resource):
            decoded = normalise_body(request_body, resource_type.type, options.validation)
            with warn_on_error(decoded.warnings):
                if self._reviews.need_admission:
                    await self._subresources.admit(target, decoded.tree, options)
                review = await self._reviews.evaluate(
                    resource_type.resource, target.namespace, decoded.tree, user, options.manager
                )
            return Written(orjson.dumps(review), is_new=True, warnings=decoded.warnings)
        options = options.with_user(user)
        return await self._create_stored(resource_type, target.namespace, request_body, options)

    async def _create_stored(
        self,
        resource_type: ResourceType,
        namespace: str,
        request_body: RequestBody,
        options: Options,
    ) -> Written:
        """Create a stored object, from a cached template if possible.

        A template is the result of an earlier create whose body differed only in the object's name.
        The key is None if the request is not eligible for one.
        """
        template_key = self._templates.key(resource_type, namespace, request_body, options)
        if template_key is not None:
            written = await self._templates.create(
                template_key, resource_type, namespace, request_body, options
            )
            if written is not None:
                return written
        decoded = normalise_body(request_body, resource_type.type, options.validation)
        try:
            with warn_on_error(decoded.warnings):
                written = await self._registry.create(
                    resource_type, namespace, decoded.tree, options
                )
        except Invalid:
            self._templates.forget(request_body)
            raise
        written = _with_body_warnings(written, decoded)
        if template_key is not None:
            self._templates.keep(template_key, written)
        return written

    async def update(
        self,
        target: Target,
        body: bytes,
        options: Options,
        media_type: str = JSON_TYPE,
        *,
        needs_name: bool = False,
    ) -> Written:
        """Replace an object or a subresource. `needs_name` requires the name in the body too."""
        check_verb(target.served, target.subresource, "update")
        await self._pacing.wait(target.served.resource)
        options = options.with_user(target.user)
        # The body is a Scale for the scale subresource, and otherwise the resource's own type.
        type_ = scale.written_as(target.served, target.subresource).type
        decode_body = partial(decode, body, media_type, type_, options.validation)
        decoded = decode_body()
        with warn_on_error(decoded.warnings):
            if needs_name:  # only REST does; a gRPC request names the object outside the body
                meta.check_has_name(decoded.tree, target.name)
                meta.match_request_name(decoded.tree["metadata"], target.name)
                check_body_namespace(target, decoded.tree)
            written = await self._registry.update(
                target.served,
                target.namespace,
                target.name,
                decoded.tree,
                options,
                subresource=target.subresource,
                reread=lambda: decode_body().tree,  # a retry decodes again, which saves a copy
            )
        return _with_body_warnings(written, decoded)

    async def patch(self, target: Target, request: PatchRequest, options: Options) -> Written:
        """Patch an object, or a subresource of it."""
        check_verb(target.served, target.subresource, "patch")
        await self._pacing.wait(target.served.resource)
        options = options.with_user(target.user)
        if request.type is PatchType.APPLY:
            return await self._apply(target, request, options)
        if options.force:
            raise force_needs_apply()
        if options.manager == auto_rollback.MANAGER and target.subresource == "status":
            # The status of an automatic rollback gets the last log lines of the pod that failed.
            pod_target = partial(Target, self.resources.find("", "v1", "pods"), target.namespace)
            body = await self.sealed_logs.add_to_patch(
                request.body, lambda name: self.get(pod_target(name))
            )
            request = replace(request, body=body)
        return await self._registry.patch(
            target.served,
            target.namespace,
            target.name,
            request,
            options,
            subresource=target.subresource,
        )

    async def _apply(self, target: Target, request: PatchRequest, options: Options) -> Written:
        """Server-side apply a configuration to an object or its scale."""
        if not options.manager:
            raise apply_needs_manager()
        type_ = scale.written_as(target.served, target.subresource).type
        try:
            decoded = parse_configuration(request.body, type_, options.validation)
        except ApiError:
            if target.subresource:  # NotFound comes first, since this apply cannot create
                await self.get(replace(target, subresource=""))
            raise
        with warn_on_error(decoded.warnings):
            written = await self._registry.apply(
                target.served,
                target.namespace,
                target.name,
                decoded.tree,
                options,
                subresource=target.subresource,
            )
        return _with_body_warnings(written, decoded)

    async def delete(
        self,
        target: Target,
        body: bytes,
        dry_run: bool,
        overrides: Json | None = None,
        media_type: str = JSON_TYPE,
    ) -> Written:
        """Delete an object. `body` is a DeleteOptions, or empty; `overrides` take precedence."""
        check_verb(target.served, target.subresource, "delete")
        await self._pacing.wait(target.served.resource)
        options = self.delete_options(body, overrides, media_type)
        dry_run = dry_run or bool(options.get("dryRun"))
        # Kubernetes before 1.37 has no dry run of an unsafe deletion (that of a corrupt object).
        refuse_dry_run = dry_run and self.resources.release.predates("1.37")
        if deletion.is_unsafe(options, refuse_dry_run=refuse_dry_run):
            status = await self._unsafe_deletions.delete(
                target.served, target.namespace, target.name, target.user, dry_run=dry_run
            )
            return Written(orjson.dumps(status))
        return await self._registry.delete(
            target.served,
            target.namespace,
            target.name,
            options,
            dry_run=dry_run,
            user=target.user,
        )

    async def delete_collection(
        self,
        target: Target,
        selectors: Selectors,
        body: bytes,
        dry_run: bool,
        overrides: Json | None = None,
        media_type: str = JSON_TYPE,
    ) -> Listed:
        """Delete the selected objects; return their state before deletion."""
        check_verb(target.served, target.subresource, "deletecollection")
        options = self.delete_options(body, overrides, media_type)
        deletion.is_unsafe(options, is_collection=True)  # raises Invalid for an unsafe deletion
        selection = self._selection(target, selectors)
        list_result = await self._reader.list(target.served, selection, ListOptions())
        entries = list_result.items  # each access returns a new iterator; the tasks share this one

        async def delete_remaining() -> None:
            for entry in entries:
                await self._pacing.wait(target.served.resource)
                with partly_done():  # an error must not claim that nothing was deleted
                    await self._registry.delete_if_exists(
                        target.served,
                        entry.namespace,
                        entry.name,
                        options,
                        dry_run=dry_run or bool(options.get("dryRun")),
                        user=target.user,
                    )

        try:
            async with asyncio.TaskGroup() as tasks:
                for _ in islice(list_result.items, DELETES_MAX):  # no more tasks than objects
                    tasks.create_task(delete_remaining())
        except* ApiError as failures:
            failure = failures.exceptions[0]
        else:
            return list_result
        raise failure  # raising inside except* would wrap it in a group again

    async def connect(self, target: Target, build_options: Callable[[Type], Json]) -> None:
        """Run admission for a connect request; `build_options` builds its options object."""
        if not self._registry.has_admission("connect", target.served.resource, target.subresource):
            return
        options_type = self.resources.scheme.type_of(target.served, target.subresource)
        tree = {
            "kind": options_type.short_name,
            "apiVersion": options_type.api_version,
            **build_options(options_type),
        }
        await self._subresources.admit(target, tree, Options(), verb="connect")

    def delete_options(
        self, body: bytes, overrides: Json | None, media_type: str = JSON_TYPE
    ) -> Json:
        """Merge the DeleteOptions from the body and the query."""
        type_ = self.resources.scheme.kind("", "v1", "DeleteOptions")
        assert type_ is not None
        tree = parse_options(body, media_type, type_)
        return tree | (overrides or {})

    def _reader_of(self, resource_type: ResourceType) -> Reader | Computed:
        """Return a resource's reader; resources without `watch` are computed, not stored."""
        return self._reader if "watch" in resource_type.verbs else self._computed_reader

    def _selection(self, target: Target, selectors: Selectors) -> Selection:
        return parse_selection(
            target.served, target.namespace, selectors.labels, selectors.fields, target.name
        )


def _with_body_warnings(written: Written, decoded: Decoded) -> Written:
    """Add the warnings about a request's body."""
    if not decoded.warnings:
        return written
    return replace(written, warnings=[*decoded.warnings, *written.warnings])
