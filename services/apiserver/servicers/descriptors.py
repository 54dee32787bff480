"""Protobuf descriptors of the typed gRPC services, loaded by the first call that needs them.

They have their own pool, so that a test's generated stubs cannot conflict with them.
They are read from `.fds` files, each a serialized FileDescriptorSet.
`pybernetes.schema.scheme` also reads `kube.fds`, but derives only its own tables from it, so that
startup does not pay for the message classes.
"""

from functools import cache
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.descriptor import FileDescriptor

from pybernetes.schema.scheme import PROTOS


@cache
def _load_pool() -> tuple[descriptor_pool.DescriptorPool, list[str]]:
    """Return the pool, and the names of its files."""
    pool = descriptor_pool.DescriptorPool()
    names = []
    for name in ("kube.fds", "services.fds"):
        for file in descriptor_pb2.FileDescriptorSet.FromString((PROTOS / name).read_bytes()).file:
            pool.AddSerializedFile(file.SerializeToString())
            names.append(file.name)
    return pool, names


def request_class(service: str, method: str) -> Any:
    """Return the class of a method's requests; None if there is no such method."""
    pool, _ = _load_pool()
    method_descriptor = pool.FindServiceByName(service).methods_by_name.get(method)
    if method_descriptor is None:
        return None
    return message_factory.GetMessageClass(method_descriptor.input_type)


def message_class(name: str) -> Any:
    """Return the class of a message by its full name."""
    pool, _ = _load_pool()
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(name))


@cache
def head_class() -> Any:
    """Return a class that parses only `metadata.name` and `metadata.namespace` of any object."""
    file = descriptor_pb2.FileDescriptorProto(name="head.proto", syntax="proto3")
    text = descriptor_pb2.FieldDescriptorProto.TYPE_STRING
    metadata = file.message_type.add(name="Metadata")
    head = file.message_type.add(name="Head")
    metadata.field.add(name="name", number=1, type=text)
    metadata.field.add(name="namespace", number=3, type=text)
    head.field.add(name="metadata", number=1, type_name=".Metadata")
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("Head"))


def files() -> list[FileDescriptor]:
    """Return the file descriptors that reflection needs for the typed services and their errors."""
    from google.rpc import error_details_pb2, status_pb2

    pool, names = _load_pool()
    return [*map(pool.FindFileByName, names), status_pb2.DESCRIPTOR, error_details_pb2.DESCRIPTOR]
