"""Handles one REST request, from its path to its response.

`Handler.handle` resolves the path, authenticates the client, and waits for a seat in API Priority
and Fairness (APF). `_dispatch` then authorizes the request, and passes it to one of:

- `Documents`, for a non-resource path such as discovery;
- an extension API server, for an aggregated API group;
- `Streams`, for logs, exec, attach, port-forward and proxy;
- the method for its verb, which calls `Operations` and renders the result.
"""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from pybernetes.component.clock import Clock
from pybernetes.machinery import durations
from pybernetes.machinery.errors import (
    BadRequest,
    Gone,
    MethodNotAllowed,
    NotAcceptable,
    NotFound,
    Timeout,
    Unauthorized,
    Unavailable,
)
from pybernetes.machinery.resource import Json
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
from ..core.custom.kind import CustomResource
from ..core.served_resources import NOT_ALLOWED_TEXT, NOT_FOUND_TEXT, STREAMED, deprecation_warning
from ..core.table import check_include
from ..core.watching import list_rules
from ..filters.authorization import Filters
from ..filters.flow_control import FlowControl
from ..operations import Operations
from ..reading.reader import ListOptions
from ..reading.watching import WatchOptions
from ..targets import Target
from ..wire.messages import TEXT_TYPE, Answer, Events, Request, Response, Upgrade, warning_headers
from ..wire.negotiate import PARTIAL, PARTIAL_LIST, PROTOBUF_TYPE, TABLE
from ..wire.negotiate import form as negotiate_form
from ..writing.patches import PatchRequest, patch_type
from ..writing.registry import Written
from . import request_options, watch_socket
from .documents import RESOURCE_METRICS_GROUP, Documents
from .openid import OpenId
from .paths import ResourcePath, verb_of
from .paths import parse as parse_path
from .render import Renderer
from .streams import NEEDS_CREATE, Streams

if TYPE_CHECKING:
    from ..filters.audit.auditor import Auditor

_NO_CACHE_HEADER = ("Cache-Control", "no-cache, private")
_CONVERSION_ERRORS = {
    PARTIAL: f"you requested {PARTIAL}, but the requested object is a list",
    PARTIAL_LIST: f"you requested {PARTIAL_LIST}, but the requested object is not a list",
}
_GO_TRUE_TEXTS = ("1", "t", "T", "TRUE", "true", "True")
_INTERACTIVE_AGENTS = ("curl", "Wget", "Mozilla/5.0")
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
        is_strict: bool = False,
    ) -> None:
        self._is_strict = is_strict
        self._operations = operations
        self._documents = documents
        self._openid = openid
        self._streams = streams
        self._clock = clock
        self._callers = callers
        self._auditor = auditor
        self._flow_control = flow_control
        self._authorizers = authorizers
        self._filters = Filters(authorizers, auditor)
        self._routes: BoundedCache[tuple[str, str], _Route] = BoundedCache()
        # A change of CRDs outdates the cached routes.
        operations.resources.custom.listeners.append(lambda before, after: self._routes.clear())
        self._verb_handlers: Mapping[str, Callable[[Target, Request], Awaitable[Answer]]] = {
            "get": self._get,
            "list": self._list,
            "watch": self._watch,
            "update": self._update,
            "patch": self._patch,
            "delete": self._delete,
            "deletecollection": self._deletecollection,
        }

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
        self, request: Request, path: ResourcePath | None, verb: str, route: "_Route", user: User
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
            return await self._create(target, request, user)
        return await self._verb_handlers[verb](target, request)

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

    def _resolve_route(self, verb: str, raw_path: str, path: ResourcePath) -> "_Route":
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

    async def _get(self, target: Target, request: Request) -> Response:
        renderer = self._renderer(target, request, TABLE, PARTIAL)
        resource_version = request.query.text("resourceVersion")
        if renderer.can_render_entries and target.subresource != "scale":
            return _with_no_cache(
                renderer.render_entry(await self._operations.entry(target, resource_version))
            )
        return _with_no_cache(
            renderer.render_object(await self._operations.get(target, resource_version))
        )

    async def _list(self, target: Target, request: Request) -> Response:
        renderer = self._renderer(target, request, TABLE, PARTIAL_LIST)
        query = request.query
        options = ListOptions(
            resource_version=query.text("resourceVersion"),
            match=query.text("resourceVersionMatch"),
            limit=query.number("limit") or 0,
            continue_=query.text("continue"),
            send_initial_events=query.optional_flag("sendInitialEvents"),
        )
        query.number("timeoutSeconds")  # only used by watches, but still validated
        list_result = await self._operations.list(target, request_options.selectors(query), options)
        return _with_no_cache(await renderer.render_list(list_result))

    async def _watch(self, target: Target, request: Request) -> Answer:
        renderer = self._renderer(target, request, TABLE, PARTIAL, streams=True)
        query = request.query
        options = WatchOptions(
            resource_version=query.text("resourceVersion"),
            match=query.text("resourceVersionMatch"),
            continue_=query.text("continue"),
            bookmarks=query.flag("allowWatchBookmarks"),
            send_initial_events=query.optional_flag("sendInitialEvents"),
            timeout_s=query.number("timeoutSeconds") or 0,
        )
        list_rules.check_watch_list(options.send_initial_events, self._operations.resources.release)
        is_websocket = sockets.is_websocket_request(request)
        try:
            watch = await self._operations.watch(target, request_options.selectors(query), options)
        except (Gone, Timeout) as error:
            # These errors are sent as an ERROR event in a successful response.
            error_response = renderer.error(error)
            if is_websocket:
                return watch_socket.upgrade_with_error(request, error_response)
            return _with_no_cache(error_response)
        if is_websocket:
            return watch_socket.upgrade(request, watch, renderer, renderer.stream_type)
        return Events(watch, renderer, renderer.stream_type, (_NO_CACHE_HEADER,))

    async def _create(self, target: Target, request: Request, user: User) -> Response:
        if target.name and not target.subresource:
            raise MethodNotAllowed(NOT_ALLOWED_TEXT)
        _require_namespace(target)
        renderer = self._renderer(target, request, TABLE, PARTIAL)
        written = await self._operations.create(
            target,
            await request.read(),
            request_options.write_options(request, self._is_strict),
            user,
            request_options.media_type(request),
            needs_name=True,
        )
        return _write_response(renderer, written)

    async def _update(self, target: Target, request: Request) -> Response:
        _require_name(target)
        renderer = self._renderer(target, request, TABLE, PARTIAL)
        written = await self._operations.update(
            target,
            await request.read(),
            request_options.write_options(request, self._is_strict),
            request_options.media_type(request),
            needs_name=True,
        )
        return _write_response(renderer, written)

    async def _patch(self, target: Target, request: Request) -> Response:
        _require_name(target)
        is_custom = isinstance(target.served, CustomResource)
        type_of_patch = patch_type(
            request_options.media_type(request), supports_strategic=not is_custom
        )
        renderer = self._renderer(target, request, TABLE, PARTIAL)
        patch = PatchRequest(type_of_patch, await request.read())
        written = await self._operations.patch(
            target, patch, request_options.write_options(request, self._is_strict)
        )
        return _write_response(renderer, written)

    async def _delete(self, target: Target, request: Request) -> Response:
        renderer = self._renderer(target, request, TABLE, PARTIAL)
        body = await request.read()
        is_dry_run, options = self._delete_query(request, body)
        written = await self._operations.delete(
            target, body, is_dry_run, options, request_options.media_type(request)
        )
        return _write_response(renderer, written)

    async def _deletecollection(self, target: Target, request: Request) -> Response:
        _require_namespace(target)
        renderer = self._renderer(target, request, TABLE, PARTIAL_LIST)
        selectors = request_options.selectors(request.query)
        body = await request.read()
        is_dry_run, options = self._delete_query(request, body)
        list_result = await self._operations.delete_collection(
            target, selectors, body, is_dry_run, options, request_options.media_type(request)
        )
        return _with_no_cache(await renderer.render_list(list_result))

    def _delete_query(self, request: Request, body: bytes) -> tuple[bool, Json]:
        """Return whether a DELETE's query asks for a dry run, and its other DeleteOptions."""
        if body and self._is_strict:  # Kubernetes then ignores the query
            return False, {}
        return request_options.is_dry_run(request), request_options.delete_options_of(request.query)

    def _renderer(
        self, target: Target, request: Request, *allowed_conversions: str, streams: bool = False
    ) -> Renderer:
        """Negotiate the response's format. Raises NotAcceptable.

        `allowed_conversions` are the kinds, such as Table, that the verb can return instead. If
        the target lacks the client's first choice, the negotiation is repeated without it.
        """
        negotiated = negotiate_form(
            request.header("accept"), TABLE, PARTIAL, PARTIAL_LIST, streams=streams
        )
        if negotiated.convert == TABLE and not _has_columns(target):
            negotiated = negotiate_form(
                request.header("accept"), PARTIAL, PARTIAL_LIST, streams=streams
            )
        if negotiated.convert and negotiated.convert not in allowed_conversions:
            raise NotAcceptable(_CONVERSION_ERRORS[negotiated.convert])
        if negotiated.media_type == PROTOBUF_TYPE and not target.has_protobuf:
            negotiated = negotiate_form(
                request.header("accept"), *allowed_conversions, streams=streams, has_message=False
            )
        if _is_pretty(request):
            negotiated = replace(negotiated, is_pretty=True)
        include = request.query.text("includeObject")
        check_include(include)
        return Renderer(target.served, negotiated, include, self._clock.now, target.subresource)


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


def _is_pretty(request: Request) -> bool:
    """Return whether to pretty-print: by `?pretty`, or else by the user agent."""
    if "pretty" in request.query:
        return request.query.text("pretty") in _GO_TRUE_TEXTS
    return request.header("user-agent").startswith(_INTERACTIVE_AGENTS)


def _write_response(renderer: Renderer, written: Written) -> Response:
    if written.is_new:
        status = 201
    elif written.is_accepted:
        status = 202
    else:
        status = 200
    response = renderer.render_object(written.raw, status)
    response.headers = (_NO_CACHE_HEADER, *warning_headers(written.warnings))
    return response


def _with_no_cache(response: Response) -> Response:
    response.headers = (_NO_CACHE_HEADER,)
    return response


def _has_columns(target: Target) -> bool:
    """Whether responses can be Tables; create-only resources such as reviews cannot."""
    if target.subresource:
        return target.subresource not in ("binding", "eviction", "token")
    return "get" in target.served.verbs


def _require_namespace(target: Target) -> None:
    if target.served.resource.namespaced and not target.namespace:
        if isinstance(target.served, CustomResource):
            raise NotFound(NOT_FOUND_TEXT)
        raise MethodNotAllowed(NOT_ALLOWED_TEXT)


def _require_name(target: Target) -> None:
    if not target.name:
        raise MethodNotAllowed(NOT_ALLOWED_TEXT)
