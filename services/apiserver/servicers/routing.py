"""Finds the handlers of the typed gRPC services, such as kube.apps.v1.Deployments.

A handler is built, and its code is imported, when its method is first called.
"""

from typing import Any

import grpc

from pybernetes.schema.scheme import Scheme
from pybernetes.schema.typed_services import CUSTOM_RESOURCES, STREAMS, methods_of, service_name

from ..backends.agents import Nodes
from ..http.streams import Streams
from .descriptors import request_class
from .objects import ObjectsServicer


class TypedServices(grpc.GenericRpcHandler):
    """All typed services, as one generic handler."""

    def __init__(
        self, scheme: Scheme, objects: ObjectsServicer, streams: Streams, nodes: Nodes
    ) -> None:
        self._scheme = scheme
        self._objects = objects
        self._streams = streams
        self._nodes = nodes
        self._resources = {
            service_name(resource_type): resource_type for resource_type in scheme.resources()
        }
        self.names = (*self._resources, CUSTOM_RESOURCES)
        """The full service names: one per built-in resource, and one for all custom resources."""
        self._handlers: dict[str, grpc.RpcMethodHandler[Any, Any]] = {}

    def service(
        self, handler_call_details: grpc.HandlerCallDetails
    ) -> grpc.RpcMethodHandler[Any, Any] | None:
        """Return the handler for a method path, or None if it is not a typed method."""
        path = str(handler_call_details.method)  # such as "/kube.apps.v1.Deployments/Get"
        if path not in self._handlers:
            service, _, name = path[1:].partition("/")
            handler = self._build_handler(service, name) if service in self.names else None
            if handler is None:
                return None
            self._handlers[path] = handler
        return self._handlers[path]

    def _build_handler(self, service: str, name: str) -> grpc.RpcMethodHandler[Any, Any] | None:
        from .typed import BuiltInCalls, CustomCalls

        request_type = request_class(service, name)
        if request_type is None:
            return None
        if service == CUSTOM_RESOURCES:
            return CustomCalls(self._objects, request_type).handler(name)
        resource_type = self._resources[service]
        methods = methods_of(resource_type, self._scheme)
        method = next(method for method in methods if method.name == name)
        if method.subresource not in STREAMS:  # a pod's log, exec, attach and portforward
            calls = BuiltInCalls(self._objects, request_type, resource_type, method)
            return calls.handler(method.action)
        from .pod_streams import PodStreams

        streams = PodStreams(
            self._objects, self._streams, self._nodes, request_type, method.subresource
        )
        return streams.handler()
