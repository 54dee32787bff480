"""Stages CSI volumes once per node, publishes them for each pod, and undoes both.

It keeps these in the node's data directory:

- `volumes/UID/..csi/NAME.json`: the *record* of a pod volume's driver and handle. It is written
  before staging and publishing, so that even an interrupted mount can be undone.
- `csi/DRIVER/HASH/globalmount`: the staging path that all pods of a volume share.

`pod_dir` is a pod's `volumes/UID`. `driver` is the connection to a driver, which may also have a
CSIDriver API object.

Source: Kubernetes pkg/volume/csi (csi_mounter.go, csi_attacher.go, csi_client.go).
"""

import asyncio
import base64
import errno
import hashlib
import json
from collections.abc import Collection, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any
from weakref import WeakValueDictionary

import msgspec

from pybernetes.api.core_v1 import Pod, Secret
from pybernetes.api.storage_v1 import CSIDriver, VolumeAttachment
from pybernetes.client.objects import ObjectsClient
from pybernetes.engine.host.owner_keeping import OwnerKeeping
from pybernetes.linux import mounting
from pybernetes.linux.files import replace_file
from pybernetes.machinery import quantity
from pybernetes.machinery.errors import ApiError, NotFound
from pybernetes.rpc.csi import v1_pb2 as pb
from pybernetes.uninterrupted import in_thread

from ...config import Config
from ...core.pods.environment import ConfigError, TokenKey
from ...core.pods.identity import fs_group, fs_group_policy
from ...core.volumes import csi, kubelet_dir
from ...core.volumes.expansion import Cause, ExpansionError
from ...core.volumes.kinds import Csi
from ...core.volumes.written import TOKEN_LIFETIME_S
from ...runtime.protocol import Rejected
from .. import files, ownership
from ..tokens import request as request_token
from .driver import Driver
from .registry import Registry

RECORDS_DIR = "..csi"
"""The directory of CSI volume records; its name is not a valid volume name."""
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


class _VolumeRecord(msgspec.Struct, array_like=True, frozen=True):
    """The on-disk record of a pod's CSI volume."""

    driver: str
    handle: str
    is_attached: bool
    is_complete: bool = True
    """Whether the mount is known to be finished, its fsGroup included."""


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
        self._locks: WeakValueDictionary[tuple[str, str], asyncio.Lock] = WeakValueDictionary()
        self._expanding: set[tuple[str, str]] = set()
        """The driver and handle of each volume whose NodeExpandVolume call is under way."""

    async def mount(self, pod: Pod, volume: Csi, pod_dir: Path, *, again: bool = False) -> Path:
        """Mount a volume if necessary and return its path. Raises ConfigError, ApiError, OSError.

        With `again`, a mounted volume is republished if its driver has `requiresRepublish`.
        """
        target = pod_dir / volume.name
        was_mounted = await in_thread(_is_fully_mounted, target)
        # A republish would wait for an expansion, and hold up the restarts of the pod's containers.
        if was_mounted and (not again or (volume.driver, volume.handle) in self._expanding):
            return target
        driver_object = await self._get_or_none(CSIDriver, volume.driver)
        if again and not (driver_object is not None and driver_object.spec.requires_republish):
            return target
        driver = self._require_driver(volume.driver)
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
        is_attached = csi.requires_attach(volume, driver_object)
        make_record = partial(_VolumeRecord, volume.driver, volume.handle, is_attached)
        async with self._volume_lock(volume.driver, volume.handle):
            # A first mount is recorded as incomplete until the end; a republish stays complete.
            _write_record(target, make_record(is_complete=was_mounted))
            if not volume.is_inline and Feature.STAGE_UNSTAGE_VOLUME in features:
                publish_request.staging_target_path = await self._stage(
                    driver, volume, publish_request
                )
            await driver.publish(publish_request)
        if was_mounted:
            return target
        driver_has_applied_fs_group = Feature.VOLUME_MOUNT_GROUP in features
        if not driver_has_applied_fs_group and csi.applies_fs_group(volume, driver_object):
            policy = fs_group_policy(pod)
            await in_thread(ownership.ensure, target, group, self._owners, policy=policy)
        _write_record(target, make_record(is_complete=True))
        return target

    async def expand(self, volume: Csi, pod_dir: Path, size: str) -> None:
        """Have the driver grow a volume that a pod has mounted. Raises ExpansionError."""
        driver = self._registry.find(volume.driver)
        if driver is None:
            raise ExpansionError(_not_registered(volume.driver), Cause.TRANSIENT)
        try:
            features = await driver.features()
            if Feature.EXPAND_VOLUME not in features:
                text = f"NodeExpand is not supported by the CSI driver {volume.driver}"
                raise ExpansionError(text, Cause.UNSUPPORTED)
            secrets = await self._read_secret(volume.expand_secret)
        except ConfigError as error:
            raise ExpansionError(f"Expander.NodeExpand failed: {error}") from error
        staging = self._path_seen_by(driver, self._staging_path(driver, volume.handle))
        expand_request = pb.NodeExpandVolumeRequest(
            volume_id=volume.handle,
            volume_path=self._path_seen_by(driver, pod_dir / volume.name),
            capacity_range=pb.CapacityRange(required_bytes=int(quantity.parse(size))),
            staging_target_path=staging if Feature.STAGE_UNSTAGE_VOLUME in features else "",
            volume_capability=capability(volume, features, group=None),
            secrets=secrets,
        )
        async with self._volume_lock(volume.driver, volume.handle):
            self._expanding.add((volume.driver, volume.handle))
            try:
                await driver.expand(expand_request)
            finally:
                self._expanding.remove((volume.driver, volume.handle))

    async def _stage(
        self, driver: Driver, volume: Csi, publish_request: pb.NodePublishVolumeRequest
    ) -> str:
        """Stage a volume and return its staging path."""
        staging = self._staging_path(driver, volume.handle)
        await in_thread(partial(staging.mkdir, parents=True, exist_ok=True, mode=0o750))
        stage_request = pb.NodeStageVolumeRequest(
            volume_id=volume.handle,
            publish_context=publish_request.publish_context,
            staging_target_path=self._path_seen_by(driver, staging),
            volume_capability=publish_request.volume_capability,
            secrets=await self._read_secret(volume.stage_secret),
            volume_context=volume.attributes,
        )
        await driver.stage(stage_request)
        return stage_request.staging_target_path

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
        """Unpublish a pod's CSI volumes, and unstage the unused ones. Raises OSError."""
        records = [*_read_records(pod_dir)]
        if records:
            # The bind mounts go first, or the drivers would find their volumes busy.
            await in_thread(files.unbind, pod_dir)
        for path, record in records:
            try:
                driver = self._require_driver(record.driver)
                async with self._volume_lock(record.driver, record.handle):
                    await driver.unpublish(
                        record.handle, self._path_seen_by(driver, pod_dir / path.stem)
                    )
                    staging = self._staging_path(driver, record.handle)
                    if staging.exists() and not self._is_used_elsewhere(path, record):
                        await driver.unstage(record.handle, self._path_seen_by(driver, staging))
                        mounting.unmount_below(staging)
                        staging.rmdir()
                        staging.parent.rmdir()
                    path.unlink()
            except ConfigError as error:
                text = f'UnmountVolume.TearDown failed for volume "{path.stem}" : {error}'
                raise OSError(errno.EBUSY, text) from error

    def _require_driver(self, name: str) -> Driver:
        driver = self._registry.find(name)
        if driver is None:
            message = _not_registered(name)
            raise ConfigError(f"kubernetes.io/csi: failed to get CSI client: {message}")
        return driver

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

    def _volume_lock(self, driver: str, handle: str) -> asyncio.Lock:
        """Return the lock of one CSI volume.

        It is dropped from `_locks` when nobody refers to it.
        """
        return self._locks.setdefault((driver, handle), asyncio.Lock())

    def _staging_path(self, driver: Driver, handle: str) -> Path:
        digest = hashlib.sha256(handle.encode()).hexdigest()
        top = files.KUBELET_STAGED if driver.uses_kubelet_dir else files.STAGED
        return self._config.data_dir.absolute() / top / driver.name / digest / "globalmount"

    def _path_seen_by(self, driver: Driver, path: Path) -> str:
        """Return a path of the data directory as a driver sees it.

        A driver with `uses_kubelet_dir` sees the node's directories under /var/lib/kubelet.
        """
        data_dir = self._config.data_dir.absolute()
        return str(kubelet_dir.on_node(path, data_dir) if driver.uses_kubelet_dir else path)

    def _is_used_elsewhere(self, path: Path, record: _VolumeRecord) -> bool:
        """Return whether another pod volume on this node refers to the same CSI volume."""
        volumes = self._config.data_dir / "volumes"
        others = (entry for pod in volumes.iterdir() for entry in _read_records(pod))
        return any(
            other_path != path and (other.driver, other.handle) == (record.driver, record.handle)
            for other_path, other in others
        )


def in_use(data_dir: Path) -> list[str]:
    """Return the attached volumes that this node's pods use.

    They are reported in `status.volumesInUse`, which prevents their detachment.
    """
    volume_names = {
        f"kubernetes.io/csi/{record.driver}^{record.handle}"
        for path in (data_dir / "volumes").glob(f"*/{RECORDS_DIR}")
        for _, record in _read_records(path.parent)
        if record.is_attached
    }
    return sorted(volume_names)


def _not_registered(driver_name: str) -> str:
    return f"driver name {driver_name} not found in the list of registered CSI drivers"


def _is_fully_mounted(target: Path) -> bool:
    """Return whether something is mounted at `target`, and its record is not incomplete.

    A mount alone is not enough: a call that timed out may have done only half of the work.
    """
    records = (record for path, record in _read_records(target.parent) if path.stem == target.name)
    return bool(mounting.below(target)) and all(record.is_complete for record in records)


def _write_record(target: Path, record: _VolumeRecord) -> None:
    path = target.parent / RECORDS_DIR / f"{target.name}.json"
    path.parent.mkdir(parents=True, exist_ok=True)
    replace_file(path, msgspec.json.encode(record), 0o666, fsync=False)


def _read_records(pod_dir: Path) -> Iterator[tuple[Path, _VolumeRecord]]:
    for path in sorted((pod_dir / RECORDS_DIR).glob("*.json")):
        if content := path.read_bytes().strip(b"\0"):  # a power loss may have emptied it
            yield path, msgspec.json.decode(content, type=_VolumeRecord)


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
