"""The typed gRPC services, such as kube.apps.v1.Deployments, and the service CustomResources.

An instance of `CustomCalls` or `BuiltInCalls` serves one gRPC method. It translates each call to
one of the generic Objects service, which authorizes and performs it. Objects pass through as bytes:
Kubernetes' protobuf messages, or JSON. Before authorization only the name and namespace of an
object are parsed.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import aclosing
from typing import Any, Final

import grpc
from google.protobuf.message import DecodeError

from pybernetes.component.rpc.server import Context
from pybernetes.machinery.errors import BadRequest
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.schema import wire
from pybernetes.schema.scheme import ResourceType
from pybernetes.schema.typed_services import TypedMethod
from pybernetes.schema.wire_parts import delimited

from ..writing.ownership import NAME_CHARS_MAX, force_needs_apply
from . import descriptors
from .objects import ObjectsServicer

_FIELD_1_TAG: Final = b"\x0a"
_FIELD_2_TAG: Final = b"\x12"
"""The protobuf tags of length-delimited fields 1 and 2. Responses are joined from bytes."""
DRY_RUN_ALL: Final = "All"
OPTIONS_BYTES_MAX: Final = 256 * 1024
"""Size limit for requests with lists, such as a command, that are parsed before authorization."""
_OPTION_KEYS = ("dry-run", "field-manager", "field-validation", "force")
"""The write options, which typed calls pass as gRPC metadata."""
_OPTION_KEYS_BY_UNHYPHENATED = {name.replace("-", ""): name for name in _OPTION_KEYS}
_ALLOWED_OPTION_VALUES = {"dry-run": ("All",), "force": ("true", "false")}


def parser(message_class: Any, partial_class: Any = None) -> Callable[[bytes], Any]:
    """Return a function that parses a request as `message_class`, or raises BadRequest.

    With `partial_class`, a message class with fewer fields, only those fields are parsed.
    """
    from_string = (partial_class or message_class).FromString

    def parse(raw: bytes) -> Any:
        try:
            return from_string(raw)
        except DecodeError:
            name = message_class.DESCRIPTOR.full_name
            raise BadRequest(f"the request is not a valid {name}") from None

    return parse


def check_options_size(raw: bytes) -> bytes:
    """Return `raw`, a request that carries no object. Raises BadRequest if it is too long."""
    if len(raw) > OPTIONS_BYTES_MAX:
        raise BadRequest(f"a request without an object may have {OPTIONS_BYTES_MAX} bytes")
    return raw


class CustomCalls:
    """One method of CustomResources. Its requests name the resource; objects are JSON.

    `BuiltInCalls` inherits the RPC methods, and overrides how requests and responses are encoded.
    """

    payload = pb.PAYLOAD_JSON

    def __init__(self, objects: ObjectsServicer, request_class: Any) -> None:
        self._objects = objects
        self._parse = parser(request_class)

    def handler(self, action: str) -> grpc.RpcMethodHandler[bytes, bytes]:
        """Return the gRPC handler that calls the method named `action`, such as `Get`."""
        if action == "Watch":
            return grpc.unary_stream_rpc_method_handler(self.Watch)
        return grpc.unary_unary_rpc_method_handler(getattr(self, action))

    def _ref(self, request: Any, namespace: str, name: str = "") -> pb.ResourceRef:
        resource_ref = request.resource
        if not (resource_ref.version and resource_ref.resource):
            raise BadRequest("resource.version and resource.resource are required")
        ref = pb.ResourceRef(
            group=resource_ref.group, version=resource_ref.version, resource=resource_ref.resource
        )
        ref.subresource = resource_ref.subresource
        ref.namespace = namespace
        ref.name = name
        return ref

    def _parse_write(self, raw: bytes, *, is_create: bool = False) -> tuple[pb.ResourceRef, bytes]:
        """Return the target and the body of a request that carries an object."""
        request = self._parse(raw)
        return self._ref(request, request.namespace, request.name), request.json.encode()

    def _encode_item(self, body: bytes) -> bytes:
        """Return an object's encoding as a list item or in a watch event."""
        return body

    def _encode_response(self, reply: pb.ObjectReply) -> bytes:
        """Encode a response whose field 1 is the object. `delimited` prefixes the length."""
        return _FIELD_1_TAG + delimited(reply.object)

    def _encode_delete_response(self, reply: pb.ObjectReply) -> bytes:
        return self._encode_response(reply)

    async def Get(self, raw: bytes, context: Context) -> bytes:
        """Return one object."""
        request = self._parse(raw)
        ref = self._ref(request, request.namespace, _require_name(request))
        forwarded = pb.GetRequest(
            ref=ref, resource_version=request.resourceVersion, payload=self.payload
        )
        return self._encode_response(await self._objects.Get(forwarded, context))

    async def List(self, raw: bytes, context: Context) -> bytes:
        """Return a page of objects."""
        request = self._parse(raw)
        forwarded = pb.ListRequest(
            ref=self._ref(request, request.namespace),
            selection=_selection(request),
            resource_version=request.resourceVersion,
            resource_version_match=request.resourceVersionMatch,
            limit=request.limit,
            payload=self.payload,
        )
        setattr(forwarded, "continue", getattr(request, "continue"))
        reply = await self._objects.List(forwarded, context)
        metadata = descriptors.message_class("kube.meta.v1.ListMeta")(
            resourceVersion=reply.resource_version,
            remainingItemCount=reply.remaining_item_count or None,
            **{"continue": getattr(reply, "continue")},
        )
        items = (wire.list_item(self._encode_item(item)) for item in reply.items)
        return b"".join((wire.list_head(metadata.SerializeToString()), *items))

    async def Watch(self, raw: bytes, context: Context) -> AsyncIterator[bytes]:
        """Stream changes."""
        request = self._parse(raw)
        forwarded = pb.WatchRequest(
            ref=self._ref(request, request.namespace, request.name),
            selection=_selection(request),
            resource_version=request.resourceVersion,
            allow_bookmarks=request.allowWatchBookmarks,
            send_initial_events=request.sendInitialEvents,
            timeout_seconds=request.timeoutSeconds,
            payload=self.payload,
        )
        async with aclosing(self._objects.Watch(forwarded, context)) as events:
            async for event in events:
                event_type = delimited(event.type.encode())
                item = delimited(self._encode_item(event.object))
                yield b"".join((_FIELD_1_TAG, event_type, _FIELD_2_TAG, item))

    async def Create(self, raw: bytes, context: Context) -> bytes:
        """Create an object or a subresource."""
        ref, body = self._parse_write(raw, is_create=True)
        options, _ = write_options(context)
        forwarded = pb.CreateRequest(ref=ref, object=body, options=options, payload=self.payload)
        return self._encode_response(await self._objects.Create(forwarded, context))

    async def Update(self, raw: bytes, context: Context) -> bytes:
        """Replace an object or a subresource."""
        ref, body = self._parse_write(raw)
        _require_name(ref)
        options, _ = write_options(context)
        forwarded = pb.UpdateRequest(ref=ref, object=body, options=options, payload=self.payload)
        return self._encode_response(await self._objects.Update(forwarded, context))

    async def Apply(self, raw: bytes, context: Context) -> bytes:
        """Server-side apply an object."""
        ref, body = self._parse_write(raw)
        return await self._patch(ref, pb.PATCH_TYPE_APPLY, body, context)

    async def Patch(self, raw: bytes, context: Context) -> bytes:
        """Patch an object or a subresource."""
        request = self._parse(raw)
        ref = self._ref(request, request.namespace, request.name)
        return await self._patch(ref, request.type, request.patch.encode(), context)

    async def _patch(
        self, ref: pb.ResourceRef, patch_type: Any, body: bytes, context: Context
    ) -> bytes:
        _require_name(ref)
        options, force = write_options(context, is_apply=patch_type == pb.PATCH_TYPE_APPLY)
        forwarded = pb.PatchRequest(
            ref=ref, type=patch_type, patch=body, options=options, force=force, payload=self.payload
        )
        return self._encode_response(await self._objects.Patch(forwarded, context))

    async def Delete(self, raw: bytes, context: Context) -> bytes:
        """Delete an object."""
        request = self._parse(check_options_size(raw))
        ref = self._ref(request, request.namespace, _require_name(request))
        options = _delete_options(request, context)
        forwarded = pb.DeleteRequest(ref=ref, options=options, payload=self.payload)
        return self._encode_delete_response(await self._objects.Delete(forwarded, context))

    async def DeleteCollection(self, raw: bytes, context: Context) -> bytes:
        """Delete the selected objects."""
        request = self._parse(check_options_size(raw))
        forwarded = pb.DeleteCollectionRequest(
            ref=self._ref(request, request.namespace),
            selection=_selection(request),
            options=_delete_options(request, context),
            payload=self.payload,
        )
        return self._encode_response(await self._objects.DeleteCollection(forwarded, context))


class BuiltInCalls(CustomCalls):
    """One method of a built-in resource's service; objects are protobuf messages.

    Clients exchange bare messages, whereas the Objects service uses Kubernetes' envelope, which
    adds the apiVersion and kind.
    """

    payload = pb.PAYLOAD_PROTOBUF

    def __init__(
        self,
        objects: ObjectsServicer,
        request_class: Any,
        served: ResourceType,
        method: TypedMethod,
    ) -> None:
        super().__init__(objects, request_class)
        self._resource = served.resource
        self._method = method
        self._parse_name_and_namespace = parser(request_class, descriptors.head_class())

    def _ref(self, request: Any, namespace: str, name: str = "") -> pb.ResourceRef:
        """Return a ref to this service's resource; the request itself names none."""
        resource = self._resource
        if namespace and not resource.namespaced:
            raise BadRequest(f"{resource.plural} are cluster-scoped: namespace must be empty")
        if not namespace and resource.namespaced and self._method.action not in ("List", "Watch"):
            raise BadRequest(f"{resource.plural} are namespaced: namespace is required")
        return pb.ResourceRef(
            group=resource.group,
            version=resource.version,
            resource=resource.plural,
            subresource=self._method.subresource,
            namespace=namespace,
            name=name,
        )

    def _parse_write(self, raw: bytes, *, is_create: bool = False) -> tuple[pb.ResourceRef, bytes]:
        metadata = self._parse_name_and_namespace(raw).metadata
        creates_object = is_create and not self._method.subresource
        # As in REST, a new object is named only in the body.
        name = "" if creates_object else _require_name(metadata)
        type_ = self._method.type
        body = wire.wrap(type_.api_version, type_.short_name, raw)
        return self._ref(request=None, namespace=metadata.namespace, name=name), body

    def _encode_item(self, body: bytes) -> bytes:
        return wire.message_of(body)

    def _encode_response(self, reply: pb.ObjectReply) -> bytes:
        return wire.message_of(reply.object)

    def _encode_delete_response(self, reply: pb.ObjectReply) -> bytes:
        """Encode a Delete's response, which has either the object (field 1) or a Status (2)."""
        envelope = wire.unwrap(reply.object)
        tag = _FIELD_2_TAG if envelope.kind == "Status" else _FIELD_1_TAG
        return tag + delimited(envelope.raw)


def _require_name(message: Any) -> str:
    if not message.name:
        raise BadRequest("name is required")
    return str(message.name)


def _selection(request: Any) -> pb.Selection:
    return pb.Selection(label_selector=request.labelSelector, field_selector=request.fieldSelector)


def _delete_options(request: Any, context: Context) -> bytes:
    """Return a request's DeleteOptions as a protobuf body; empty if it has none."""
    options, _ = write_options(context)
    if options.dry_run:
        request.options.dryRun.append(DRY_RUN_ALL)
    raw = request.options.SerializeToString()
    return wire.wrap("v1", "DeleteOptions", raw) if raw else b""


def write_options(context: Context, *, is_apply: bool = False) -> tuple[pb.WriteOptions, bool]:
    """Return the options, and whether to force an apply. Raises BadRequest, Invalid."""
    values: dict[str, str] = {}
    for key, value in context.invocation_metadata() or ():
        canonical = _OPTION_KEYS_BY_UNHYPHENATED.get(key.replace("-", "").replace("_", ""), key)
        if canonical != key:  # ignoring REST's `dryRun` would turn a dry run into a real write
            raise BadRequest(f'unknown metadata "{key}": use "{canonical}"')
        if key in _ALLOWED_OPTION_VALUES and value not in _ALLOWED_OPTION_VALUES[key]:
            supported = ", ".join(f'"{choice}"' for choice in _ALLOWED_OPTION_VALUES[key])
            raise BadRequest(
                f'{key}: Unsupported value: "{value!s}": supported values: {supported}'
            )
        values[key] = str(value)
    force = values.get("force") == "true"
    if force and not is_apply:
        raise force_needs_apply()
    manager = values.get("field-manager", "")
    if is_apply and not manager:
        raise BadRequest('server-side apply requires the metadata "field-manager"')
    client_name, _, _version = values.get("user-agent", "").partition("/")
    options = pb.WriteOptions(
        dry_run="dry-run" in values,
        field_manager=manager or client_name[:NAME_CHARS_MAX],
        field_validation=values.get("field-validation", ""),
    )
    return options, force
