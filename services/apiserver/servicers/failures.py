"""The status of a failed gRPC call, with google.rpc error details.

gRPC clients reject trailers above 8 KiB and then report RESOURCE_EXHAUSTED instead of the real
error, so the details are cut to fit.

Two trailers describe the error: Kubernetes' meta/v1 Status as JSON (`STATUS_METADATA_KEY`), and a
google.rpc.Status as protobuf (`DETAILS_METADATA_KEY`). The second gets the room that is left.
"""

from itertools import chain
from typing import Any, Final

import grpc
import orjson

from pybernetes.component.rpc import server as rpc_server
from pybernetes.component.rpc.server import STATUS_METADATA_KEY, Metadata
from pybernetes.machinery.errors import ApiError

DETAILS_METADATA_KEY: Final = "grpc-status-details-bin"
DOMAIN: Final = "kubernetes.io"

TRAILER_BYTES_MAX: Final = 5_000
"""Maximum size of the message and the trailers, before base64 encoding adds a third."""
MESSAGE_BYTES_MAX: Final = 800
"""Maximum size of the error message, which is sent twice, once percent-encoded."""
FIELD_BYTES_MAX: Final = 300
STATUS_CUTS: Final = ((2_000, 20), (800, 10), (800, 3), (300, 3), (100, 1))
"""Ever tighter limits to try on an oversized Status: (bytes per string, items per list)."""


def failure(error: Exception, method: str) -> tuple[grpc.StatusCode, str, Metadata]:
    """Return the code, message and trailers for a handler's exception."""
    if not isinstance(error, ApiError):
        return rpc_server.failure(error, method)
    code = grpc.StatusCode[error.grpc_code]
    message = _truncate(error.message, MESSAGE_BYTES_MAX)
    bytes_left = TRAILER_BYTES_MAX - _encoded_size(message)
    # The typed services (`kube.*`) send only google.rpc details. The others add a meta/v1 Status.
    is_typed_service = method.startswith("/kube.")
    kubernetes_status = b"" if is_typed_service else _kubernetes_status(error, bytes_left)
    google_status = _google_status(error, code, message, bytes_left - len(kubernetes_status))
    trailers = ((STATUS_METADATA_KEY, kubernetes_status), (DETAILS_METADATA_KEY, google_status))
    return code, message, tuple((key, value) for key, value in trailers if value)


def _kubernetes_status(error: ApiError, bytes_max: int) -> bytes:
    """Return the meta/v1 Status as JSON, shortened if necessary; empty if that does not suffice."""
    status = error.to_status()
    for tree in chain([status], (_with_long_values_cut(status, *cut) for cut in STATUS_CUTS)):
        raw = orjson.dumps(tree)
        if len(raw) <= bytes_max:
            return raw
    return b""


def _with_long_values_cut(tree: Any, bytes_max: int, items_max: int) -> Any:
    """Return a copy of a JSON value with long strings and lists cut off."""
    if isinstance(tree, dict):
        return {
            key: _with_long_values_cut(value, bytes_max, items_max) for key, value in tree.items()
        }
    if isinstance(tree, list):
        return [_with_long_values_cut(item, bytes_max, items_max) for item in tree[:items_max]]
    return _truncate(tree, bytes_max) if isinstance(tree, str) else tree


def _google_status(error: ApiError, code: grpc.StatusCode, message: str, bytes_max: int) -> bytes:
    """Return a google.rpc.Status with as many field violations as fit.

    Return b"" if it exceeds `bytes_max` even without any violations.
    """
    from google.rpc import error_details_pb2 as pb
    from google.rpc import status_pb2

    error_details = error.details
    code_number, _ = code.value
    status = status_pb2.Status(code=code_number, message=message)
    causes = error_details.get("causes") or ()
    metadata = {"httpCode": str(error.http_code)}
    metadata |= {
        key: _truncate(str(error_details[key]))
        for key in ("group", "kind", "name")
        if error_details.get(key)
    }
    if causes:
        metadata["causes"] = str(len(causes))
    if token := error.metadata.get("continue"):
        metadata["continue"] = token
    status.details.add().Pack(pb.ErrorInfo(reason=error.reason, domain=DOMAIN, metadata=metadata))
    if wait_s := error_details.get("retryAfterSeconds"):
        status.details.add().Pack(pb.RetryInfo(retry_delay={"seconds": wait_s}))
    type_url_bytes = len(pb.BadRequest.DESCRIPTOR.full_name) * 2  # an estimate of what `Pack` adds
    bytes_left = bytes_max - status.ByteSize() - type_url_bytes
    violations = pb.BadRequest()
    for cause in causes:
        # The Status of an extension API server may have nulls.
        violations.field_violations.add(
            field=_truncate(cause.get("field") or ""),
            description=_truncate(cause.get("message") or ""),
            reason=_truncate(cause.get("reason") or ""),
        )
        if violations.ByteSize() > bytes_left:
            del violations.field_violations[-1]
            break
    if violations.field_violations:
        status.details.add().Pack(violations)
    return bytes(status.SerializeToString()) if bytes_left >= 0 else b""


def _truncate(text: str, bytes_max: int = FIELD_BYTES_MAX) -> str:
    raw = text.encode(errors="replace")
    if len(raw) <= bytes_max:
        return raw.decode()
    return raw[:bytes_max].decode(errors="ignore") + "..."


def _encoded_size(message: str) -> int:
    """Return an upper bound on a message's size after percent-encoding."""
    is_plain = message.isascii() and message.isprintable() and "%" not in message
    return len(message) if is_plain else 3 * len(message.encode())
