"""gRPC server reflection, v1 and v1alpha. Descriptors are loaded by the first request."""

from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from typing import Any, Final

import grpc

SERVICES: Final = (
    "grpc.reflection.v1.ServerReflection",
    "grpc.reflection.v1alpha.ServerReflection",
)

Files = Callable[[], Iterable[Any]]
"""Returns file descriptors that are not in protobuf's default pool."""


class Reflection:
    """Describes a server's services."""

    def __init__(self, services: Sequence[str], files: Files) -> None:
        self._services = (*services, *SERVICES)
        self._files = files
        self._servicer: Any = None

    def add_to(self, server: grpc.aio.Server) -> None:
        """Serve both versions; their messages are the same on the wire."""
        handler: Any = grpc.stream_stream_rpc_method_handler(self._info)
        methods = {"ServerReflectionInfo": handler}
        server.add_generic_rpc_handlers(
            [grpc.method_handlers_generic_handler(name, methods) for name in SERVICES]
        )

    async def _info(self, requests: AsyncIterator[bytes], context: Any) -> AsyncIterator[bytes]:
        from grpc_reflection.v1alpha import reflection, reflection_pb2

        if self._servicer is None:
            pool = _pool(self._services, self._files(), reflection_pb2.DESCRIPTOR)
            self._servicer = reflection.aio.ReflectionServicer(self._services, pool)
        parsed = (reflection_pb2.ServerReflectionRequest.FromString(raw) async for raw in requests)
        async for response in self._servicer.ServerReflectionInfo(parsed, context):
            yield response.SerializeToString()


def _pool(services: Sequence[str], files: Iterable[Any], v1alpha: Any) -> Any:
    """Return a pool with `files`, both reflection services and the default pool's `services`."""
    from google.protobuf import descriptor_pb2, descriptor_pool, text_format

    pool = descriptor_pool.DescriptorPool()
    added = set()

    def add(file: Any) -> None:
        if file.name not in added:
            added.add(file.name)
            for dependency in file.dependencies:
                add(dependency)
            pool.AddSerializedFile(file.serialized_pb)

    for file in files:
        add(file)
    # grpcio-reflection has only v1alpha, of which v1 is a renamed copy.
    v1alpha_file = descriptor_pb2.FileDescriptorProto.FromString(v1alpha.serialized_pb)
    v1_text = text_format.MessageToString(v1alpha_file).replace("v1alpha", "v1")
    pool.Add(text_format.Parse(v1_text, descriptor_pb2.FileDescriptorProto()))
    for service in services:
        try:
            pool.FindServiceByName(service)
        except KeyError:
            add(descriptor_pool.Default().FindServiceByName(service).file)
    return pool
