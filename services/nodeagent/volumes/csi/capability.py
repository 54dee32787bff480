"""Builds the CSI VolumeCapability of a volume.

Source: Kubernetes pkg/volume/csi/csi_client.go.
"""

from collections.abc import Collection

from pybernetes.rpc.csi import v1_pb2 as pb

from ...core.volumes.kinds import Csi

Feature = pb.NodeServiceCapability.RPC
Mode = pb.VolumeCapability.AccessMode
_MODES = {
    "ReadOnlyMany": Mode.MULTI_NODE_READER_ONLY,
    "ReadWriteMany": Mode.MULTI_NODE_MULTI_WRITER,
}
_PRECISE = {
    "ReadWriteOnce": Mode.SINGLE_NODE_MULTI_WRITER,
    "ReadWriteOncePod": Mode.SINGLE_NODE_SINGLE_WRITER,
}
"""The access mode mapping for drivers with the SINGLE_NODE_MULTI_WRITER capability."""


def capability(volume: Csi, features: Collection[int], group: int | None) -> pb.VolumeCapability:
    """Build the capability; it includes the fsGroup if the driver can apply it."""
    modes = _MODES | (_PRECISE if Feature.SINGLE_NODE_MULTI_WRITER in features else {})
    mode = Mode(mode=modes.get(volume.access_mode or "ReadWriteOnce", Mode.SINGLE_NODE_WRITER))
    if volume.is_device:
        return pb.VolumeCapability(block=pb.VolumeCapability.BlockVolume(), access_mode=mode)
    applies_group = group is not None and Feature.VOLUME_MOUNT_GROUP in features
    mount = pb.VolumeCapability.MountVolume(
        fs_type=volume.type,
        mount_flags=volume.options,
        volume_mount_group=str(group) if applies_group else "",
    )
    return pb.VolumeCapability(mount=mount, access_mode=mode)
