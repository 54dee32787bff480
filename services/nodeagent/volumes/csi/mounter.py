"""Publishes CSI volumes for each pod, and unpublishes them.

`driver` is the connection to a driver, which may also have a CSIDriver API object.

Source: Kubernetes pkg/volume/csi (csi_mounter.go, csi_attacher.go, csi_client.go).
"""

import base64
import errno
import json
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from pybernetes.api.core_v1 import Pod, Secret
from pybernetes.api.storage_v1 import CSIDriver, VolumeAttachment
from pybernetes.client.objects import ObjectsClient
from pybernetes.engine.host.owner_keeping import OwnerKeeping
from pybernetes.linux import mounting
from pybernetes.machinery import quantity
from pybernetes.machinery.errors import ApiError, NotFound
from pybernetes.rpc.csi import v1_pb2 as pb
from pybernetes.uninterrupted import in_thread

from ...config import Config
from ...core.pods.environment import ConfigError, TokenKey
from ...core.pods.identity import fs_group, fs_group_policy
from ...core.volumes import csi
from ...core.volumes.expansion import Cause, ExpansionError
from ...core.volumes.kinds import Csi
from ...core.volumes.written import TOKEN_LIFETIME_S
from ...runtime.protocol import Rejected
from .. import files, ownership
from ..tokens import request as request_token
from . import records
from .driver import Driver, FinalError
from .records import Record, VolumeKey
from .registry import Registry, not_registered
from .staging import Staging

Feature = pb.NodeServiceCapability.RPC
Mode = pb.VolumeCapability.AccessMode
_MODES = {
    "ReadOnlyMany": Mode.MULTI_NODE_READER_ONLY,
    "ReadWriteMany": Mode.MULTI_NODE_MULTI_WRITER,
}
_SINGLE_NODE_MODES = {
    "ReadWriteOnce": Mode.SINGLE_NODE_MULTI_WRITER,
    "ReadWriteOncePod": Mode.SINGLE_NODE_SINGLE_WRITER,
}
"""The access mode mapping for drivers with the SINGLE_NODE_MULTI_WRITER capability."""


class CsiMounter:
    """Mounts pods' CSI volumes through this node's drivers."""

    def __init__(
        self, client: ObjectsClient, config: Config, registry: Registry, owners: OwnerKeeping
    ) -> None:
        self._owners = owners
        """Whether file owners are really set, or only recorded. Needed to apply an fsGroup."""
        self._client = client
        self._config = config
        self._registry = registry
        self.staging = Staging(client, config.data_dir, registry)
        self._expanding: set[VolumeKey] = set()
        """The volumes whose NodeExpandVolume call is under way, or waits for the lock."""

    async def mount(self, pod: Pod, volume: Csi, pod_dir: Path, *, again: bool = False) -> Path:
        """Mount a volume if necessary and return its path. Raises ConfigError, ApiError, OSError.

        With `again`, a mounted volume is republished if its driver has `requiresRepublish`.
        """
        target = pod_dir / volume.name
        key = VolumeKey(volume.driver, volume.handle)
        was_mounted = await in_thread(_is_fully_mounted, target)
        if was_mounted and not again:
            return target
        driver_object = await self._get_or_none(CSIDriver, volume.driver)
        if again and not (driver_object is not None and driver_object.spec.requires_republish):
            return target
        driver = self._registry.require(volume.driver)
        if message := csi.lifecycle_mode_error(volume, driver_object):
            raise ConfigError(f"kubernetes.io/csi: {message}")
        features = await driver.features()
        group = fs_group(pod)
        secrets = await self._read_secret(volume.publish_secret)
        context = csi.context(pod, volume, driver_object)
        tokens = await self._request_tokens(pod, driver_object)
        if csi.has_secret_tokens(driver_object):
            secrets.update(tokens)
        else:
            context.update(tokens)
        publish_request = pb.NodePublishVolumeRequest(
            volume_id=volume.handle,
            publish_context=await self._publish_context(volume, driver_object),
            target_path=self._path_seen_by(driver, target),
            volume_capability=capability(volume, features, group),
            readonly=volume.read_only,
            secrets=secrets,
            volume_context=context,
        )
        # A republish would wait for an expansion, and hold up the restarts of the pod's containers.
        # Nothing may be awaited between this check and the lock.
        if was_mounted and key in self._expanding:
            return target
        record_path = records.path_of_target(target)
        async with self.staging.lock(key):
            earlier = records.read(record_path)
            record = Record(
                driver=volume.driver,
                handle=volume.handle,
                is_attached=csi.requires_attach(volume, driver_object),
                is_complete=was_mounted,  # a first mount is incomplete until the end
                may_be_published=was_mounted or (earlier is not None and earlier.may_be_published),
            )
            records.write(record_path, record)
            if earlier is None:
                self.staging.on_use_changed()  # until the Node lists it, it could be detached
            if not volume.is_inline and Feature.STAGE_UNSTAGE_VOLUME in features:
                publish_request.staging_target_path = await self._stage(
                    driver, volume, publish_request
                )
            published = replace(record, may_be_published=True)
            records.write(record_path, published)
            try:
                await driver.publish(publish_request)
            except FinalError:
                # Differs: a kubelet also forgets an earlier call whose result is unknown.
                records.write(record_path, record)
                raise
        if was_mounted:
            return target
        driver_has_applied_fs_group = Feature.VOLUME_MOUNT_GROUP in features
        if not driver_has_applied_fs_group and csi.applies_fs_group(volume, driver_object):
            await self._apply_fs_group(pod, target)
        records.write(record_path, replace(published, is_complete=True))
        return target

    async def _apply_fs_group(self, pod: Pod, target: Path) -> None:
        policy = fs_group_policy(pod)
        await in_thread(ownership.ensure, target, fs_group(pod), self._owners, policy=policy)

    async def expand(self, volume: Csi, pod_dir: Path, size: str) -> None:
        """Have the driver grow a volume that a pod has mounted. Raises ExpansionError."""
        driver = self._registry.find(volume.driver)
        if driver is None:
            raise ExpansionError(not_registered(volume.driver), Cause.TRANSIENT)
        try:
            features = await driver.features()
            if Feature.EXPAND_VOLUME not in features:
                text = f"NodeExpand is not supported by the CSI driver {volume.driver}"
                raise ExpansionError(text, Cause.UNSUPPORTED)
            secrets = await self._read_secret(volume.expand_secret)
        except ConfigError as error:
            raise ExpansionError(f"Expander.NodeExpand failed: {error}") from error
        staging = self._path_seen_by(driver, self.staging.path(driver, volume.handle))
        expand_request = pb.NodeExpandVolumeRequest(
            volume_id=volume.handle,
            volume_path=self._path_seen_by(driver, pod_dir / volume.name),
            capacity_range=pb.CapacityRange(required_bytes=int(quantity.parse(size))),
            staging_target_path=staging if Feature.STAGE_UNSTAGE_VOLUME in features else "",
            volume_capability=capability(volume, features, group=None),
            secrets=secrets,
        )
        key = VolumeKey(volume.driver, volume.handle)
        self._expanding.add(key)
        try:
            async with self.staging.lock(key):
                await driver.expand(expand_request)
        finally:
            self._expanding.discard(key)

    async def _stage(
        self, driver: Driver, volume: Csi, publish_request: pb.NodePublishVolumeRequest
    ) -> str:
        """Stage a volume if necessary, and return its staging path."""
        staging = self._path_seen_by(driver, self.staging.path(driver, volume.handle))
        if self.staging.is_certainly_staged(VolumeKey(volume.driver, volume.handle)):
            return staging
        stage_request = pb.NodeStageVolumeRequest(
            volume_id=volume.handle,
            publish_context=publish_request.publish_context,
            staging_target_path=staging,
            volume_capability=publish_request.volume_capability,
            secrets=await self._read_secret(volume.stage_secret),
            volume_context=volume.attributes,
        )
        await self.staging.stage(driver, stage_request)
        return staging

    async def _request_tokens(self, pod: Pod, driver_object: CSIDriver | None) -> dict[str, str]:
        """Return the service account tokens in the CSIDriver's `tokenRequests`."""
        token_requests = driver_object.spec.token_requests if driver_object is not None else ()
        tokens = {}
        for wanted in token_requests:
            key = TokenKey(wanted.audience, wanted.expiration_seconds or TOKEN_LIFETIME_S)
            try:
                tokens[wanted.audience] = await request_token(self._client, pod, key)
            except ApiError as error:
                text = "mounter.SetUpAt failed to get service accoount token attributes"  # sic
                raise ConfigError(f"kubernetes.io/csi: {text}: {error.message}") from error
        return {csi.TOKENS: json.dumps(tokens)} if tokens else {}

    async def unmount_all(self, pod_dir: Path) -> None:
        """Unpublish a pod's CSI volumes, and release them for unstaging. Raises OSError."""
        record_by_target = records.of_pod(pod_dir)
        if record_by_target:
            # The bind mounts go first, or the drivers would find their volumes busy.
            await in_thread(files.unbind, pod_dir)
        for target, record in record_by_target.items():
            async with self.staging.lock(record.key):
                if record.may_be_published:
                    await self._unpublish(record, target)
                self.staging.release(record)
                records.path_of_target(target).unlink()

    async def _unpublish(self, record: Record, target: Path) -> None:
        try:
            driver = self._registry.require(record.driver)
            await driver.unpublish(record.handle, self._path_seen_by(driver, target))
        except ConfigError as error:
            text = f'UnmountVolume.TearDown failed for volume "{target.name}" : {error}'
            raise OSError(errno.EBUSY, text) from error

    async def _publish_context(
        self, volume: Csi, driver_object: CSIDriver | None
    ) -> Mapping[str, str]:
        """Return the publish context from the volume's VolumeAttachment."""
        if not csi.requires_attach(volume, driver_object):
            return {}
        name = csi.attachment_of(volume, self._config.node_name)
        attachment = await self._get_or_none(VolumeAttachment, name)
        if attachment is None:
            detail = f'volumeattachments.storage.k8s.io "{name}" not found'
            text = f"volume {volume.handle} has GET error for volume attachment {name}: {detail}"
            raise ConfigError(text)
        if not attachment.status.attached:
            error = attachment.status.attach_error
            if error and csi.is_limit_exceeded(error, driver_object):
                # Update the node's attachment limit, so that no other pod is scheduled here.
                await self._registry.refresh(volume.driver)
                text = f"Node has reached its volume attachment limit: {error.message}"
                raise Rejected(text, "VolumeAttachmentLimitExceeded")
            text = f"volume {volume.handle} is not attached yet"
            raise ConfigError(error.message if error and error.message else text)
        metadata: Mapping[str, str] = attachment.status.attachment_metadata
        return metadata

    async def _read_secret(self, ref: tuple[str, str] | None) -> dict[str, str]:
        if ref is None:
            return {}
        namespace, name = ref
        try:
            secret = await self._client.get(Secret, name, namespace)
        except ApiError as error:
            text = f"failed to get secret {namespace}/{name}: {error.message}"
            raise ConfigError(text) from error
        return {key: base64.b64decode(value).decode() for key, value in secret.data.items()}

    async def _get_or_none(self, kind: Any, name: str, namespace: str = "") -> Any:
        try:
            return await self._client.get(kind, name, namespace)
        except NotFound:
            return None

    def _path_seen_by(self, driver: Driver, path: Path) -> str:
        return driver.sees(path, self._config.data_dir.absolute())


def _is_fully_mounted(target: Path) -> bool:
    """Return whether something is mounted at `target`, and its record is not incomplete.

    A mount alone is not enough: a call that timed out may have done only half of the work.
    """
    record = records.read(records.path_of_target(target))
    return bool(mounting.below(target)) and (record is None or record.is_complete)


def capability(volume: Csi, features: Collection[int], group: int | None) -> pb.VolumeCapability:
    """Build the capability; it includes the fsGroup if the driver can apply it."""
    has_single_node_modes = Feature.SINGLE_NODE_MULTI_WRITER in features
    modes = (_MODES | _SINGLE_NODE_MODES) if has_single_node_modes else _MODES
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
