"""A client of the typed gRPC services that discovers their schemas through server reflection."""

from collections.abc import Iterator
from typing import Any

import grpc
from google.protobuf import descriptor_pool, message_factory
from google.rpc import error_details_pb2, status_pb2
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import (
    ProtoReflectionDescriptorDatabase,
)

from pybernetes.component.tls import TlsFiles

TIMEOUT_S = 60


def secure_channel(address: str, files: TlsFiles, *, with_certificate: bool = True) -> grpc.Channel:
    paths = (files.ca, files.key, files.cert) if with_certificate else (files.ca,)
    credentials = grpc.ssl_channel_credentials(*(path.read_bytes() for path in paths))
    options = [("grpc.enable_http_proxy", 0), ("grpc.max_receive_message_length", 16 << 20)]
    return grpc.secure_channel(address, credentials, options)


class TypedClient:
    """`client("apps.v1.Deployments/Get", {"name": ...}, dry_run="All")`: keywords are metadata."""

    def __init__(self, channel: grpc.Channel, pool: Any = None, **metadata: str) -> None:
        self.channel = channel
        self.pool = pool or descriptor_pool.DescriptorPool(
            ProtoReflectionDescriptorDatabase(channel)
        )
        self.metadata = metadata
        self.headers: list[tuple[str, str]] = []
        """The headers of the last unary response."""

    def __call__(self, name: str, request: Any, **metadata: str) -> Any:
        service, _, method_name = name.partition("/")
        method = self.pool.FindServiceByName(f"kube.{service}").methods_by_name[method_name]
        request_class, response_class = map(
            message_factory.GetMessageClass, (method.input_type, method.output_type)
        )

        def serialize(each: Any) -> bytes:
            each = request_class(**each) if isinstance(each, dict) else each
            return each if isinstance(each, bytes) else each.SerializeToString()

        streaming = (method.client_streaming, method.server_streaming)
        kind = "_".join("stream" if each else "unary" for each in streaming)
        call = getattr(self.channel, kind)(f"/kube.{name}", serialize, response_class.FromString)
        pairs = [(k.replace("_", "-"), v) for k, v in (self.metadata | metadata).items()]
        if method.server_streaming:
            request = iter(request) if method.client_streaming else request
            return call(request, TIMEOUT_S, pairs)
        response, completed = call.with_call(request, TIMEOUT_S, pairs)
        self.headers = list(completed.initial_metadata())
        return response


def details(error: Any) -> dict[str, Any]:
    """Return the google.rpc details of an error by their type's name."""
    raw = dict(error.trailing_metadata()).get("grpc-status-details-bin", b"")
    found = {}
    for packed in status_pb2.Status.FromString(raw).details:
        name = packed.type_url.rpartition(".")[2]
        found[name] = getattr(error_details_pb2, name).FromString(packed.value)
    return found


def rpc_error(call: Any, *arguments: Any, **keywords: Any) -> tuple[str, str | None]:
    """Return the code and the message of a call that must fail."""
    try:
        result = call(*arguments, **keywords)
        result = list(result) if isinstance(result, Iterator) else result
    except grpc.RpcError as error:
        return error.code().name, error.details()
    raise AssertionError(f"the call succeeded: {result}")
