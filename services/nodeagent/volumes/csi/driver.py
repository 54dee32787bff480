"""The gRPC client for one CSI driver of this node, which listens on a Unix socket."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import grpc

from pybernetes.component.rpc.channel import dial
from pybernetes.rpc.csi import v1_pb2 as pb
from pybernetes.rpc.csi import v1_pb2_grpc as pb_grpc

from ...boundaries import closed_as_unavailable, format_rpc_error
from ...core.pods.environment import ConfigError
from ...core.volumes import kubelet_dir
from ...core.volumes.expansion import Cause, ExpansionError

CALL_TIMEOUT_S = 120.0
"""The timeout of a CSI call, as in Kubernetes."""
_EXPANSION_CAUSES = {
    grpc.StatusCode.FAILED_PRECONDITION: Cause.IN_USE,
    grpc.StatusCode.INVALID_ARGUMENT: Cause.INFEASIBLE,
    grpc.StatusCode.OUT_OF_RANGE: Cause.INFEASIBLE,
    grpc.StatusCode.NOT_FOUND: Cause.INFEASIBLE,
}
_UNCERTAIN_CODES = frozenset(
    {
        grpc.StatusCode.CANCELLED,
        grpc.StatusCode.DEADLINE_EXCEEDED,
        grpc.StatusCode.UNAVAILABLE,
        grpc.StatusCode.RESOURCE_EXHAUSTED,
        grpc.StatusCode.ABORTED,
    }
)
"""After these errors, the driver may still be doing the work."""


class FinalError(ConfigError):
    """A call has failed and left nothing to undo. Kubernetes: `isFinalError`."""


class Driver:
    """The client of a driver's Node service. Calls are idempotent and raise ConfigError."""

    def __init__(self, name: str, endpoint: str, *, uses_kubelet_dir: bool) -> None:
        self.name = name
        self.uses_kubelet_dir = uses_kubelet_dir
        """Whether the driver expects the node's directories at their paths in /var/lib/kubelet."""
        self._channel = dial(f"unix:{endpoint}", tls=None)
        self._stub = pb_grpc.NodeStub(self._channel)
        self._features: frozenset[int] | None = None

    async def close(self) -> None:
        await self._channel.close()

    def sees(self, path: Path, data_dir: Path) -> str:
        """Return a path of the node's data directory as the driver sees it."""
        return str(kubelet_dir.on_node(path, data_dir) if self.uses_kubelet_dir else path)

    async def info(self) -> pb.NodeGetInfoResponse:
        """Call NodeGetInfo, which returns the node's ID and volume limit."""
        request = pb.NodeGetInfoRequest()
        with _as_config_error():
            return await self._stub.NodeGetInfo(request, timeout=CALL_TIMEOUT_S)

    async def features(self) -> frozenset[int]:
        """Return the driver's node capabilities; the result is cached."""
        if self._features is None:
            request = pb.NodeGetCapabilitiesRequest()
            with _as_config_error():
                response = await self._stub.NodeGetCapabilities(request, timeout=CALL_TIMEOUT_S)
            self._features = frozenset(capability.rpc.type for capability in response.capabilities)
        return self._features

    async def stage(self, request: pb.NodeStageVolumeRequest) -> None:
        """Call NodeStageVolume."""
        with _as_config_error():
            await self._stub.NodeStageVolume(request, timeout=CALL_TIMEOUT_S)

    async def unstage(self, volume_id: str, path: str) -> None:
        """Call NodeUnstageVolume."""
        request = pb.NodeUnstageVolumeRequest(volume_id=volume_id, staging_target_path=path)
        with _as_config_error():
            await self._stub.NodeUnstageVolume(request, timeout=CALL_TIMEOUT_S)

    async def publish(self, request: pb.NodePublishVolumeRequest) -> None:
        """Call NodePublishVolume."""
        with _as_config_error():
            await self._stub.NodePublishVolume(request, timeout=CALL_TIMEOUT_S)

    async def unpublish(self, volume_id: str, path: str) -> None:
        """Call NodeUnpublishVolume."""
        request = pb.NodeUnpublishVolumeRequest(volume_id=volume_id, target_path=path)
        with _as_config_error():
            await self._stub.NodeUnpublishVolume(request, timeout=CALL_TIMEOUT_S)

    async def expand(self, request: pb.NodeExpandVolumeRequest) -> None:
        """Call NodeExpandVolume. Raises ExpansionError. Kubernetes: `nodeExpandWithClient`."""
        try:
            with closed_as_unavailable():
                await self._stub.NodeExpandVolume(request, timeout=CALL_TIMEOUT_S)
        except grpc.aio.AioRpcError as error:
            cause = _EXPANSION_CAUSES.get(error.code(), Cause.OTHER)
            separator = " " if cause is Cause.INFEASIBLE else " : "
            text = f"Expander.NodeExpand failed to expand the volume{separator}"
            raise ExpansionError(f"{text}{format_rpc_error(error)}", cause) from error


@contextmanager
def _as_config_error() -> Iterator[None]:
    try:
        with closed_as_unavailable():
            yield
    except grpc.aio.AioRpcError as error:
        kind = ConfigError if error.code() in _UNCERTAIN_CODES else FinalError
        raise kind(format_rpc_error(error)) from error
