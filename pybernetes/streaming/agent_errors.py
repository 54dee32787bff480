"""Translates a node agent's errors for the client."""

import grpc
import orjson

from pybernetes.component.rpc.server import STATUS_METADATA_KEY
from pybernetes.machinery import errors
from pybernetes.machinery.errors import ApiError

_BY_CODE: dict[grpc.StatusCode, type[ApiError]] = {
    grpc.StatusCode.NOT_FOUND: errors.NotFound,
    grpc.StatusCode.INVALID_ARGUMENT: errors.BadRequest,
    grpc.StatusCode.FAILED_PRECONDITION: errors.BadRequest,
    grpc.StatusCode.PERMISSION_DENIED: errors.Forbidden,
    grpc.StatusCode.DEADLINE_EXCEEDED: errors.Timeout,
    grpc.StatusCode.UNAVAILABLE: errors.Unavailable,
    grpc.StatusCode.RESOURCE_EXHAUSTED: errors.TooManyRequests,
}


def to_api_error(error: grpc.aio.AioRpcError, node_name: str = "", address: str = "") -> ApiError:
    """Convert a node agent's gRPC error into an ApiError."""
    # Prefer the full Kubernetes Status, if the agent has attached one as JSON.
    for key, value in error.trailing_metadata() or ():
        if key == STATUS_METADATA_KEY:
            return errors.from_status(orjson.loads(value))
    text = error.details() or error.code().name
    if error.code() == grpc.StatusCode.UNAVAILABLE and address:
        text = f'error dialing backend: node "{node_name}" at {address}: {text}'
    return _BY_CODE.get(error.code(), errors.Internal)(text)
