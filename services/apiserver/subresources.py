"""The subresources whose request body is acted on and not stored: binding, eviction and token.

`Operations.create` dispatches to them. Each decodes its body, runs admission on it, and then acts
on the pod or ServiceAccount that the request names.
"""

from dataclasses import replace

import orjson

from pybernetes.component.clock import Clock
from pybernetes.machinery.errors import BadRequest
from pybernetes.machinery.resource import Json

from .auth.tokens import TOKEN_REQUEST, TokenRequests
from .core import meta, trees
from .core.request_notes import warn_on_error
from .core.resources import pods
from .core.served_resources import ServedResources
from .targets import Target, check_body_namespace
from .wire.decode import Decoded, decode
from .writing.admission_chain import Attributes
from .writing.eviction import CREATED_STATUS, Evictions
from .writing.ownership import set_unstored_managers
from .writing.registry import Options, Registry, Written


class Subresources:
    """Binds and evicts pods, and issues tokens."""

    def __init__(
        self,
        resources: ServedResources,
        registry: Registry,
        evictions: Evictions,
        tokens: TokenRequests,
        clock: Clock,
    ) -> None:
        self._resources = resources
        self._registry = registry
        self._evictions = evictions
        self._token_requests = tokens
        self._clock = clock

    async def bind(
        self, target: Target, body: bytes, media_type: str, options: Options, needs_name: bool
    ) -> Written:
        """Assign a pod to the node that a Binding names.

        `needs_name` requires the Binding to name its pod in the body, as REST does.
        """
        type_ = self._resources.scheme.kind("", "v1", "Binding")
        assert type_ is not None
        decoded = decode(body, media_type, type_, options.validation)
        with warn_on_error(decoded.warnings):
            check_body_namespace(target, decoded.tree)
            await self.admit(target, decoded.tree, options)
            name = trees.name_of(decoded.tree)
            if not name and not needs_name:  # a gRPC request names the pod outside the body
                name = target.name
            if target.name not in ("", name):
                raise BadRequest("name in URL does not match name in Binding object")
            pods.check_binding(decoded.tree, self._resources.release)
            if not name:
                raise BadRequest("Name parameter required.")
            await self._registry.modify(
                self._resources.find("", "v1", "pods"),
                target.namespace,
                name,
                lambda pod: pods.bind(
                    pod, decoded.tree, self._clock.now(), self._resources.release
                ),
                dry_run=options.dry_run,
            )
        return Written(orjson.dumps(CREATED_STATUS), is_new=True, warnings=decoded.warnings)

    async def evict(
        self, target: Target, body: bytes, media_type: str, options: Options
    ) -> Written:
        """Evict a pod, if its PDB allows that."""
        decoded = self._decode(target, body, media_type, options)
        with warn_on_error(decoded.warnings):
            check_body_namespace(target, decoded.tree)
            await self.admit(target, decoded.tree, options)
            written = await self._evictions.evict(
                target.served, target.namespace, target.name, decoded.tree, dry_run=options.dry_run
            )
        return replace(written, warnings=decoded.warnings)

    async def issue_token(
        self, target: Target, body: bytes, media_type: str, options: Options
    ) -> Written:
        """Issue a token for a ServiceAccount."""
        decoded = self._decode(target, body, media_type, options)
        # A TokenRequest is never stored, but its response has managedFields.
        set_unstored_managers(
            TOKEN_REQUEST, decoded.tree, options.manager, self._clock.now(), "token"
        )
        with warn_on_error(decoded.warnings):
            await self.admit(target, decoded.tree, options)
            issued = await self._token_requests.issue(target.namespace, target.name, decoded.tree)
        return Written(orjson.dumps(issued), is_new=True, warnings=decoded.warnings)

    def _decode(self, target: Target, body: bytes, media_type: str, options: Options) -> Decoded:
        type_ = self._resources.scheme.type_of(target.served, target.subresource)
        return decode(body, media_type, type_, options.validation)

    async def admit(
        self, target: Target, tree: Json, options: Options, verb: str = "create"
    ) -> None:
        """Run admission on an object sent to a subresource."""
        if verb == "create":
            metadata = tree.setdefault("metadata", {})
            meta.match_request_namespace(metadata, target.served.resource, target.namespace)
        attributes = Attributes(
            user=target.user,
            verb=verb,
            resource=target.served.resource,
            subresource=target.subresource,
            namespace=target.namespace,
            name=target.name,
            new=tree,
            options=options.for_admission,
            dry_run=options.dry_run,
        )
        await self._registry.admit(attributes)
