"""The API's verbs over REST: each parses its query, calls `Operations` and renders the result."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace

from pybernetes.component.clock import Clock
from pybernetes.machinery.errors import Gone, MethodNotAllowed, NotAcceptable, NotFound, Timeout
from pybernetes.machinery.resource import Json
from pybernetes.streaming import sockets

from ..auth.authn import User
from ..core.custom.kind import CustomResource
from ..core.served_resources import NOT_ALLOWED_TEXT, NOT_FOUND_TEXT
from ..core.table import check_include
from ..core.watching import list_rules
from ..operations import Operations
from ..reading.reader import ListOptions
from ..reading.watching import WatchOptions
from ..targets import Target
from ..wire.messages import Answer, Events, Request, Response, warning_headers
from ..wire.negotiate import PARTIAL, PARTIAL_LIST, PROTOBUF_TYPE, TABLE
from ..wire.negotiate import form as negotiate_form
from ..writing.patches import PatchRequest, patch_type
from ..writing.registry import Written
from . import request_options, watch_socket
from .render import Renderer

_NO_CACHE_HEADER = ("Cache-Control", "no-cache, private")
_CONVERSION_ERRORS = {
    PARTIAL: f"you requested {PARTIAL}, but the requested object is a list",
    PARTIAL_LIST: f"you requested {PARTIAL_LIST}, but the requested object is not a list",
}
_GO_TRUE_TEXTS = ("1", "t", "T", "TRUE", "true", "True")
_INTERACTIVE_AGENTS = ("curl", "Wget", "Mozilla/5.0")


class Verbs:
    """Serves the requests for resources that `Handler` has authorized."""

    def __init__(self, operations: Operations, clock: Clock, *, compares_bytes: bool) -> None:
        self._operations = operations
        self._clock = clock
        self._compares_bytes = compares_bytes
        self.by_name: Mapping[str, Callable[[Target, Request], Awaitable[Answer]]] = {
            "get": self._get,
            "list": self._list,
            "watch": self._watch,
            "update": self._update,
            "patch": self._patch,
            "delete": self._delete,
            "deletecollection": self._deletecollection,
        }
        """The method for each verb except `create`, which also takes the user."""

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

    async def create(self, target: Target, request: Request, user: User) -> Response:
        """Serve a POST to a collection or a subresource."""
        if target.name and not target.subresource:
            raise MethodNotAllowed(NOT_ALLOWED_TEXT)
        _require_namespace(target)
        renderer = self._renderer(target, request, TABLE, PARTIAL)
        written = await self._operations.create(
            target,
            await request.read(),
            request_options.write_options(request, compares_bytes=self._compares_bytes),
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
            request_options.write_options(request, compares_bytes=self._compares_bytes),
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
            target,
            patch,
            request_options.write_options(request, compares_bytes=self._compares_bytes),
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
        if body:  # Kubernetes then ignores the query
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
