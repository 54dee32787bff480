"""The gRPC health probe. Source: Kubernetes, pkg/probe/grpc/grpc.go."""

import socket
from typing import Any

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc

from pybernetes.api.core_v1 import GRPCAction
from pybernetes.component.rpc.channel import dial

from ..boundaries import raise_if_exhausted
from ..runtime.connections import SocketFor, reachable_address

SERVING = health_pb2.HealthCheckResponse.SERVING
_STATUS_NAMES = {
    number: name for name, number in health_pb2.HealthCheckResponse.ServingStatus.items()
}


async def check(socket_for: SocketFor, action: GRPCAction, ip: str) -> str:
    """Return an error message if the service is unhealthy, otherwise "".

    If only a special socket from `socket_for` can reach the pod, the call goes through a local
    relay. Raises OSError if the agent is out of descriptors or memory, which is not the pod's
    fault.
    """
    target = f"{ip}:{action.port}"
    try:
        async with reachable_address(socket_for, ip, action.port) as address:
            return await _check(action, address, target)
    except OSError as error:
        raise_if_exhausted(error)
        return f'failed to connect service "{target}": {error}'


async def _check(action: GRPCAction, address: str, target: str) -> str:
    """Call the health service at `address`, which leads to the `target` that messages name."""
    async with dial(address, tls=None, keepalive=False) as channel:
        stub: Any = health_pb2_grpc.HealthStub(channel)
        request = health_pb2.HealthCheckRequest(service=action.service or "")
        try:
            response = await stub.Check(request)
        except grpc.aio.AioRpcError as error:
            if error.code() is grpc.StatusCode.UNIMPLEMENTED:
                return (
                    "error: this server does not implement the grpc health protocol"
                    f" (grpc.health.v1.Health): {error.details()}"
                )
            if error.code() is grpc.StatusCode.UNAVAILABLE:
                # The agent itself may be out of descriptors, which a channel reports only as
                # text. Opening a socket raises EMFILE in that case.
                socket.socket().close()
                return f'failed to connect service "{target}": {error.details()}'
            return f"error: health rpc probe failed: {error.details()}"
    if response.status == SERVING:
        return ""
    name = _STATUS_NAMES.get(response.status, response.status)
    return f'service unhealthy (responded with "{name}")'
