"""A CSI driver whose volumes are host directories, for tests and as an example.

python -m pybernetes.testing.csi_driver NAME SOCKET FOLDER
"""

import asyncio
import os
import subprocess
import sys
from collections.abc import Iterable
from contextlib import AbstractAsyncContextManager, suppress
from pathlib import Path
from typing import Any

from pybernetes.linux import mounting
from pybernetes.machinery.errors import NotFound
from pybernetes.rpc.csi import v1_pb2, v1_pb2_grpc

from .node_plugin import Context, NodePlugin, listening

Feature = v1_pb2.NodeServiceCapability.RPC


class FolderDriver(v1_pb2_grpc.NodeServicer, NodePlugin):
    """Stages and publishes directories with bind mounts."""

    type = "CSIPlugin"
    versions = ("1.0.0",)

    def __init__(self, name: str, directory: Path, features: Iterable[Any]) -> None:
        super().__init__(name)
        self.published: list[v1_pb2.NodePublishVolumeRequest] = []
        self.staged: set[str] = set()
        self.sizes: dict[str, int] = {}
        self.volumes_max = 9
        self._folder = directory
        self._features = tuple(features)

    async def NodeGetInfo(
        self, request: v1_pb2.NodeGetInfoRequest, context: Context
    ) -> v1_pb2.NodeGetInfoResponse:
        """Return a fixed node ID and topology, and the volume limit."""
        topology = v1_pb2.Topology(segments={f"{self.name}/node": "here"})
        return v1_pb2.NodeGetInfoResponse(
            node_id="here", max_volumes_per_node=self.volumes_max, accessible_topology=topology
        )

    async def NodeGetCapabilities(
        self, request: v1_pb2.NodeGetCapabilitiesRequest, context: Context
    ) -> v1_pb2.NodeGetCapabilitiesResponse:
        """Return the configured capabilities."""
        return v1_pb2.NodeGetCapabilitiesResponse(
            capabilities=[
                v1_pb2.NodeServiceCapability(rpc=Feature(type=feature))
                for feature in self._features
            ]
        )

    async def NodeStageVolume(
        self, request: v1_pb2.NodeStageVolumeRequest, context: Context
    ) -> v1_pb2.NodeStageVolumeResponse:
        """Bind-mount the volume's directory at the staging path."""
        _bind(self._volume_dir(request.volume_id), request.staging_target_path)
        self.staged.add(request.volume_id)
        return v1_pb2.NodeStageVolumeResponse()

    async def NodeUnstageVolume(
        self, request: v1_pb2.NodeUnstageVolumeRequest, context: Context
    ) -> v1_pb2.NodeUnstageVolumeResponse:
        """Unmount the staging path."""
        _unbind(request.staging_target_path)
        self.staged.discard(request.volume_id)
        return v1_pb2.NodeUnstageVolumeResponse()

    async def NodePublishVolume(
        self, request: v1_pb2.NodePublishVolumeRequest, context: Context
    ) -> v1_pb2.NodePublishVolumeResponse:
        """Bind-mount the volume for a pod; an inline ephemeral volume is created on demand."""
        source = request.staging_target_path or str(self._volume_dir(request.volume_id))
        os.makedirs(request.target_path, exist_ok=True)
        _bind(source, request.target_path)
        self.published.append(request)
        return v1_pb2.NodePublishVolumeResponse()

    async def NodeUnpublishVolume(
        self, request: v1_pb2.NodeUnpublishVolumeRequest, context: Context
    ) -> v1_pb2.NodeUnpublishVolumeResponse:
        """Unmount and remove the target path."""
        _unbind(request.target_path)
        with suppress(FileNotFoundError):
            os.rmdir(request.target_path)
        return v1_pb2.NodeUnpublishVolumeResponse()

    async def NodeExpandVolume(
        self, request: v1_pb2.NodeExpandVolumeRequest, context: Context
    ) -> v1_pb2.NodeExpandVolumeResponse:
        """Record the new size; a directory has no size limit of its own."""
        size = request.capacity_range.required_bytes
        self.sizes[request.volume_id] = size
        return v1_pb2.NodeExpandVolumeResponse(capacity_bytes=size)

    def _volume_dir(self, handle: str) -> Path:
        path = self._folder / handle
        if handle.startswith("csi-"):  # the node generates such handles for inline volumes
            path.mkdir(exist_ok=True)
        if not path.is_dir():
            raise NotFound(f"there is no volume {handle}")
        return path


def _bind(source: object, target: str) -> None:
    if target not in _mounts():
        subprocess.run(["mount", "--bind", str(source), target], check=True)


def _unbind(target: str) -> None:
    if target in _mounts():
        subprocess.run(["umount", target], check=True)


def _mounts() -> set[str]:
    return {mounted.path for mounted in mounting.below("/")}


def running(driver: FolderDriver, socket: Path) -> AbstractAsyncContextManager[None]:
    """Serve a driver on a socket for the duration of the context."""
    return listening(driver, socket, v1_pb2_grpc.add_NodeServicer_to_server)


async def main(name: str, socket: str, directory: str) -> None:
    """Serve the subdirectories of `directory` as volumes until cancelled."""
    features = [Feature.STAGE_UNSTAGE_VOLUME, Feature.EXPAND_VOLUME]
    driver = FolderDriver(name, Path(directory), features)
    async with running(driver, Path(socket)):
        await asyncio.get_running_loop().create_future()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
