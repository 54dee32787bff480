"""Passes a REST request through the filters, and routes it to the code that serves it.

`Handler.handle` resolves the path, authenticates the client, and waits for a seat in API Priority
and Fairness (APF). `_dispatch` then authorizes the request, and passes it to one of:

- `Documents`, for a non-resource path such as discovery;
- an extension API server, for an aggregated API group;
- `Streams`, for logs, exec, attach, port-forward and proxy;
- `Verbs`, for any other request for a resource.
"""

from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from pybernetes.component.clock import Clock
from pybernetes.machinery import durations
from pybernetes.machinery.errors import (
    BadRequest,
    MethodNotAllowed,
    NotFound,
    Unauthorized,
    Unavailable,
)
from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import BoundedCache, memoized, size_of
from pybernetes.schema.scheme import ResourceType
from pybernetes.streaming import sockets
from pybernetes.transport.http.query import Query

from ..auth import impersonation
from ..auth.authn import User
from ..auth.authz import Authorizers
from ..auth.callers import Callers
from ..core.auth.accesses import SELECTOR_VERBS, access_to, with_selectors
from ..core.auth.grants import Access
from ..core.served_resources import NOT_ALLOWED_TEXT, NOT_FOUND_TEXT, STREAMED, deprecation_warning
from ..filters.authorization import Filters
from ..filters.flow_control import FlowControl
from ..operations import Operations
from ..targets import Target
from ..wire.messages import TEXT_TYPE, Answer, Request, Response, Upgrade, warning_headers
from . import request_options
from .documents import RESOURCE_METRICS_GROUP, Documents
from .openid import OpenId
from .paths import ResourcePath, verb_of
from .paths import parse as parse_path
from .streams import NEEDS_CREATE, Streams
from .verbs import Verbs

if TYPE_CHECKING:
    from ..filters.audit.auditor import Auditor

REPLACEABLE_GROUPS = frozenset({RESOURCE_METRICS_GROUP})
"""Groups that this server serves itself, unless an available APIService replaces them."""


@dataclass(frozen=True, slots=True)
class _Route:
    """The resolved target of a verb and path."""

    access: Access
    served: ResourceType | None
    """None if no such resource is served."""
    warning: str = ""
    """A deprecation warning, added to every response."""


class Handler:
    """Handles REST requests, independently of the transport."""

    def __init__(
        self,
        operations: Operations,
        documents: Documents,
        openid: OpenId,
        streams: Streams,
        clock: Clock,
        callers: Callers,
        authorizers: Authorizers,
        auditor: "Auditor | None" = None,
        flow_control: FlowControl | None = None,
        *,
        compares_bytes: bool = True,
    ) -> None:
        self._operations = operations
        self._documents = documents
        self._openid = openid
        self._streams = streams
        self._verbs = Verbs(operations, clock, compares_bytes=compares_bytes)
        self._callers = callers
        self._auditor = auditor
        self._flow_control = flow_control
        self._authorizers = authorizers
        self._filters = Filters(authorizers, auditor)
        self._routes: BoundedCache[tuple[str, str], _Route] = BoundedCache()
        # A change of CRDs outdates the cached routes.
        operations.resources.custom.listeners.append(lambda before, after: self._routes.clear())

    async def handle(self, request: Request) -> Answer:
        """Return the response to a request. Raises ApiError for an error response."""
        path = parse_path(request.path)
        if path is None:
            access = _non_resource_access(request.method.lower(), request.path)
            version = ""
            verb = ""
            route = _Route(access, served=None)
        else:
            verb = verb_of(request.method, path, request.query)
            version = path.version
            cached_route = self._routes.get((verb, request.path))
            route = cached_route or self._resolve_route(verb, request.path, path)
            access = route.access
        user = await self._authenticate(request, access, version)
        flow_control = self._flow_control
        if flow_control is None or access.subresource in STREAMED:  # streams are exempt from APF
            return await self._dispatch(request, path, verb, route, user)
        flow = flow_control.flow_of(user, access)
        request.response_headers += flow.headers
        starts_with_list = verb == "watch" and request_options.has_initial_events(request.query)
        access_with_selectors = _with_selectors(access, request)
        seats = flow_control.width(flow, access_with_selectors, has_initial_events=starts_with_list)
        await flow_control.begin(flow, user, access, seats)
        try:
            return await self._dispatch(request, path, verb, route, user)
        finally:
            flow_control.end(flow, seats)

    async def _dispatch(
        self, request: Request, path: ResourcePath | None, verb: str, route: _Route, user: User
    ) -> Answer:
        """Authorize a request and serve it. `path` is None for a non-resource path."""
        if path is None:
            return await self._serve_document(request, user, route.access)
        # OPTIONS has no API verb, but the proxy subresource passes it on.
        is_proxied = path.subresource == "proxy" and request.method == "OPTIONS"
        if not verb and not is_proxied:
            raise MethodNotAllowed(NOT_ALLOWED_TEXT)
        if verb != "watch" and path.subresource not in STREAMED:
            _check_timeout(request.query)
        await self._filters.authorize(user, _with_selectors(route.access, request))
        if path.group in REPLACEABLE_GROUPS:
            with suppress(Unavailable):  # fall back to the built-in API
                replacement = await self._streams.extension(path.group, path.version, user)
                if replacement is not None:
                    return Upgrade(replacement.run)
        if route.served is None:
            extension = await self._proxy_to_extension(path.group, path.version, user)
            if extension is not None:
                return extension
            # Another API server may have just created the CRD. `find` is called only because it
            # waits for this server's caches to catch up.
            await self._operations.find(path.group, path.version, path.resource)
            route = self._resolve_route(verb, request.path, path)
            if route.served is None:
                raise NotFound(NOT_FOUND_TEXT)
        target = Target(route.served, path.namespace, path.name, path.subresource, user)
        if path.subresource in STREAMED and target.subresource in target.served.subresources:
            # A websocket has to be a GET, but exec, for example, needs the permission to create.
            if request.upgrade and path.subresource in NEEDS_CREATE:
                await self._authorizers.check(user, replace(route.access, verb="create"))
            return await self._streams.respond(target, request)
        if not verb:  # OPTIONS for a resource that has no proxy subresource
            raise NotFound(NOT_FOUND_TEXT)
        if route.warning:
            request.response_headers += warning_headers([route.warning])
        if verb == "create":
            return await self._verbs.create(target, request, user)
        return await self._verbs.by_name[verb](target, request)

    async def _proxy_to_extension(self, group: str, version: str, user: User) -> Answer | None:
        """Return a response proxied to the group's extension API server, or None without one."""
        try:
            extension = await self._streams.extension(group, version, user) if group else None
        except Unavailable:
            return Response(503, b"service unavailable\n", TEXT_TYPE)
        return None if extension is None else Upgrade(extension.run)

    async def _authenticate(self, request: Request, access: Access, version: str) -> User:
        """Return the authenticated or impersonated user. Raises Unauthorized or Forbidden."""
        headers = request.headers
        peer = request.peer
        token = ""
        if sockets.is_websocket_request(request) and peer.certificate is None:
            token = sockets.bearer(request)
        try:
            user = await self._callers.identify(peer, headers, request.path, token)
        except Unauthorized:
            if self._auditor is not None:
                self._auditor.record_unauthenticated_http(request, access, version)
            raise
        if self._auditor is not None:
            self._auditor.begin(request, user, access, version)
            await self._auditor.wait_written()
        if impersonation.is_requested(headers.fields):
            return await self._filters.impersonate(user, headers, access)
        return user

    def _resolve_route(self, verb: str, raw_path: str, path: ResourcePath) -> _Route:
        """Resolve and cache a request's route; clients repeat the same paths."""
        access = access_to(
            verb,
            path.group,
            path.version,
            path.resource,
            path.namespace,
            path.name,
            path.subresource,
        )
        resources = self._operations.resources
        resource_type = resources.at(path.group, path.version, path.resource)
        if resource_type is not None:
            resource = resource_type.resource
            lacks_namespace = resource.namespaced and path.name and not path.namespace
            has_needless_namespace = path.namespace and not resource.namespaced
            has_extra_segments = path.rest and path.subresource != "proxy"
            if has_extra_segments or lacks_namespace or has_needless_namespace:
                resource_type = None
        if resource_type is None:
            return _Route(access, served=None)
        warning = deprecation_warning(resource_type, resources.release)
        route = _Route(access, resource_type, warning)
        self._routes.put((verb, raw_path), route, size_of(raw_path, access))
        return route

    async def _serve_document(self, request: Request, user: User, access: Access) -> Answer:
        """Authorize and serve a request for a non-resource path."""
        await self._filters.authorize(user, access)
        _check_timeout(request.query)
        if request.method not in ("GET", "HEAD"):
            raise MethodNotAllowed(NOT_ALLOWED_TEXT)
        response = self._openid.respond(request) or await self._documents.respond(request)
        if response is not None:
            return response
        match request.path.strip("/").split("/"):
            case ["apis", group, version] | ["openapi", "v3", "apis", group, version]:
                extension = await self._proxy_to_extension(group, version, user)
                if extension is None:
                    raise NotFound(NOT_FOUND_TEXT)
                return extension
            case ["api" | "apis", *_]:
                raise NotFound(NOT_FOUND_TEXT)
        return Response(404, b"404 page not found\n", TEXT_TYPE)


@memoized
def _non_resource_access(verb: str, path: str) -> Access:
    return Access(verb=verb, path=path)


def _with_selectors(access: Access, request: Request) -> Access:
    """Add the selectors of a request for a collection, which authorizers and APF consider."""
    if access.verb in SELECTOR_VERBS:
        selectors = request_options.selectors(request.query)
        if selectors.labels or selectors.fields:
            return with_selectors(access, selectors.labels, selectors.fields)
    return access


def _check_timeout(query: Query) -> None:
    """Validate `timeout`, which clients enforce themselves. Raises BadRequest."""
    if timeout := query.text("timeout"):
        try:
            durations.parse(timeout)
        except ValueError as error:
            raise BadRequest(f"invalid timeout specified in the request URL - {error}") from None
