"""The devices of this node's pods: prepared, exposed to containers, and unprepared.

A DRA driver prepares a ResourceClaim for its first pod on this node, and unprepares it after the
last. A checkpoint on disk lists each ResourceClaim's pods, so that a restarted agent can still
unprepare it. The devices of device plugins are delegated to `plugin_devices.py`, and CDI names are
resolved by `core/devices/cdi.py`.

Source: kubelet, pkg/kubelet/cm/dra/manager.go.
"""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from weakref import WeakValueDictionary

import msgspec

from pybernetes.api.core_v1 import Container, Pod, ResourceStatus
from pybernetes.api.resource_v1 import ResourceClaim
from pybernetes.client.objects import ObjectsClient
from pybernetes.linux.files import replace_file
from pybernetes.machinery.errors import ApiError
from pybernetes.rpc.dra import v1_pb2 as pb
from pybernetes.rules import device_claims
from pybernetes.uninterrupted import in_thread

from ..boundaries import run_with_retries
from ..config import Config
from ..core.devices import cdi
from ..core.devices.health import UNKNOWN, DeviceKey, Health, PreparedDevice, statuses
from ..core.devices.requests import requests
from ..core.pods.environment import ConfigError
from ..volumes.node_paths import own_root_of
from . import cdi_files
from .drivers import Driver, Drivers
from .plugin_socket import PluginSocket
from .slices import PublishedSlices


class Prepared(msgspec.Struct, frozen=True, kw_only=True):
    """A ResourceClaim for which NodePrepareResources has been requested."""

    namespace: str
    name: str
    uid: str
    drivers: tuple[str, ...]
    pods: tuple[str, ...]
    """UIDs of the pods on this node that use the claim."""
    devices: tuple[PreparedDevice, ...] = ()


def read_checkpoint(directory: Path) -> dict[str, Prepared]:
    """Return all checkpoint entries, by claim UID."""
    paths = sorted(directory.glob("*.json")) if directory.is_dir() else ()
    entries = (msgspec.json.decode(path.read_bytes(), type=Prepared) for path in paths)
    return {entry.uid: entry for entry in entries}


def write_checkpoint(directory: Path, entry: Prepared) -> None:
    """Write an entry atomically, or remove it if no pod is left."""
    path = directory / f"{entry.uid}.json"
    if not entry.pods:
        path.unlink(missing_ok=True)
        return
    directory.mkdir(exist_ok=True)
    replace_file(path, msgspec.json.encode(entry), 0o666)


class PodDevices:
    """Prepares DRA claims, once for all their pods, and allocates device plugin devices."""

    def __init__(self, client: ObjectsClient, config: Config) -> None:
        self._client = client
        self._config = config
        self._checkpoint_dir = config.data_dir.absolute() / "devices"
        self._uses_devices = config.runtime != "fake"  # fake containers use no devices
        self._own_root = own_root_of(config)
        self._runtime_resolves_cdi = config.runtime == "cri"
        self.drivers = Drivers()
        self.drivers.on_driver = self._driver_changed
        self.on_change: Callable[[str], None] = lambda _uid: None
        """Called with a pod's UID when its devices become available or change health."""
        self._waiting: dict[str, set[str]] = {}
        """Waiting pod UIDs, by the name of a missing driver or the UID of an old claim."""
        self.plugins = PluginSocket(config.data_dir, self._forward_change)
        """Where device plugins register. `plugins.devices` is None until a plugin is known."""
        self._health: dict[DeviceKey, Health] = {}
        self._health_watches: dict[str, asyncio.Task[None]] = {}
        """The device health watch of each driver."""
        self._tasks: asyncio.TaskGroup | None = None
        self._checkpoint = read_checkpoint(self._checkpoint_dir)
        self._devices_by_claim: dict[str, Sequence[pb.Device]] = {}
        """By claim UID, the devices that drivers have returned since the agent started."""
        self._claim_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def run(self) -> None:
        """Watch device plugins and device health, and delete stale ResourceSlices."""
        async with asyncio.TaskGroup() as self._tasks:
            if self._uses_devices:
                serving = run_with_retries("device-plugins", self.plugins.run)
                self._tasks.create_task(serving, name="device-plugins")
            self._tasks.create_task(self.drivers.follow_connections(), name="dra-connections")
            if self._config.release.serves("resource.k8s.io", "resourceslices"):
                await PublishedSlices(self._client, self._config, self.drivers).run()
            await asyncio.Event().wait()  # keep the group open for `_driver_changed` to add tasks

    def pods(self) -> set[str]:
        """Return the UIDs of all pods that have devices on this node."""
        allocated = self.plugins.devices.pods() if self.plugins.devices else set()
        return allocated | {uid for entry in self._checkpoint.values() for uid in entry.pods}

    def holds_claims(self, pod_uid: str) -> bool:
        """Return whether a pod uses a ResourceClaim that is prepared, even if only in part."""
        return any(pod_uid in entry.pods for entry in self._checkpoint.values())

    def health(self, pod: Pod) -> list[tuple[str, ResourceStatus]]:
        """Return the health of a pod's devices, with the names of their containers."""
        uid = pod.metadata.uid
        all_statuses = [*self.plugins.devices.health(uid)] if self.plugins.devices else []
        if pod.spec.resource_claims:
            claims = {
                entry.name: entry.devices
                for entry in self._checkpoint.values()
                if uid in entry.pods
            }
            all_statuses += statuses(pod, claims, self._health)
        return all_statuses

    async def allocate(self, pod: Pod) -> None:
        """Allocate device plugin devices to a pod. Raises Rejected or StartError."""
        if self.plugins.devices:
            await self.plugins.devices.allocate(pod)

    async def prepare(self, pod: Pod) -> dict[str, Sequence[pb.Device]]:
        """Prepare a pod's ResourceClaims; return the devices by claim name. Raises ConfigError."""
        claim_names = _claim_names(pod)
        if not claim_names or not self._uses_devices:
            return {}
        claims = [await self._fetch_claim(pod, name) for name in claim_names]
        for claim in claims:
            for driver in _drivers_of(claim):
                self._require_driver(driver, pod.metadata.uid)
            self._check_no_old_claim(claim, pod)
        by_claim = {}
        for claim in claims:
            async with self._lock_for(claim.metadata.uid):
                by_claim[claim.metadata.name] = await self._prepare_claim(claim, pod)
        return by_claim

    async def edits(self, pod: Pod, container: Container) -> tuple[list[str], cdi.Edits]:
        """Return a container's CDI device names and edits.

        The names are resolved to edits here unless the runtime supports CDI. Raises ConfigError.

        A restart of a container needs neither its driver nor the API server. Differs: the first
        one after a restart of the agent needs both.
        """
        by_claim = self._prepared_devices(pod)
        if by_claim.keys() != set(_claim_names(pod)):
            by_claim = await self.prepare(pod)
        cdi_names: list[str] = []
        for claim, request in requests(pod, container):
            for device in by_claim.get(claim, ()):
                # A container that names no request gets all of the claim's devices. A device that
                # names no request serves all of them.
                if not request or not device.request_names or request in device.request_names:
                    cdi_names.extend(device.cdi_device_ids)
        edits = cdi.Edits(names=cdi_names)
        if self.plugins.devices:
            await self.plugins.devices.add_edits(pod.metadata.uid, container.name, edits)
        if not edits.names:
            return [], edits
        specs_of_node = await in_thread(cdi_files.of_node, self._own_root)
        if self._runtime_resolves_cdi and not specs_of_node:  # it reads only the host's files
            return [*dict.fromkeys(edits.names)], edits
        specs_of_host = await in_thread(cdi_files.of_host)
        return [], cdi.edits(edits.names, [*specs_of_host, *specs_of_node], merged=edits)

    async def release(self, pod_uid: str) -> None:
        """Release the devices of a terminated pod.

        Raises ConfigError if a driver fails to unprepare them.
        """
        if self.plugins.devices:
            await self.plugins.devices.release(pod_uid)
        await self.unprepare(pod_uid)

    async def unprepare(self, pod_uid: str) -> None:
        """Remove a pod from its ResourceClaims, and unprepare those that it was the last to use.

        Raises ConfigError.
        """
        for claim_uid in [
            entry.uid for entry in self._checkpoint.values() if pod_uid in entry.pods
        ]:
            async with self._lock_for(claim_uid):
                entry = self._checkpoint[claim_uid]
                remaining = tuple(user for user in entry.pods if user != pod_uid)
                if not remaining:
                    claim = pb.Claim(namespace=entry.namespace, uid=entry.uid, name=entry.name)
                    for driver in entry.drivers:
                        await self._require_driver(driver, pod_uid).unprepare(claim)
                    self._devices_by_claim.pop(entry.uid, None)
                await self._save_entry(msgspec.structs.replace(entry, pods=remaining))

    def _prepared_devices(self, pod: Pod) -> dict[str, Sequence[pb.Device]]:
        """Return, by claim name, the devices that this process has had prepared for a pod."""
        return {
            entry.name: self._devices_by_claim[entry.uid]
            for entry in self._checkpoint.values()
            if pod.metadata.uid in entry.pods and entry.uid in self._devices_by_claim
        }

    def _lock_for(self, claim_uid: str) -> asyncio.Lock:
        """Return the lock that serializes preparing and unpreparing a claim."""
        lock = self._claim_locks.get(claim_uid)
        if lock is None:
            lock = asyncio.Lock()
            self._claim_locks[claim_uid] = lock
        return lock

    async def _fetch_claim(self, pod: Pod, name: str) -> ResourceClaim:
        """Fetch a ResourceClaim and check that it is allocated and reserved for the pod."""
        try:
            claim = await self._client.get(ResourceClaim, name, pod.metadata.namespace)
        except ApiError as error:
            raise ConfigError(f"fetch ResourceClaim {name}: {error.message}") from error
        if claim.status.allocation is None:
            raise ConfigError(f"ResourceClaim {name}: not allocated")
        if not device_claims.is_reserved(claim, pod):
            subject = f"pod {pod.metadata.name} ({pod.metadata.uid})"
            text = f"{subject} is not allowed to use ResourceClaim {name} ({claim.metadata.uid})"
            raise ConfigError(text)
        return claim

    async def _prepare_claim(self, claim: ResourceClaim, pod: Pod) -> Sequence[pb.Device]:
        """Add a pod to a ResourceClaim's users, prepare it if necessary, and return its devices."""
        meta = claim.metadata
        pod_uid = pod.metadata.uid
        entry = self._checkpoint.get(meta.uid) or Prepared(
            namespace=meta.namespace,
            name=meta.name,
            uid=meta.uid,
            drivers=(*_drivers_of(claim),),
            pods=(),
        )
        if pod_uid not in entry.pods:  # checkpoint first, so that a partial prepare is undone
            await self._save_entry(msgspec.structs.replace(entry, pods=(*entry.pods, pod_uid)))
        if meta.uid not in self._devices_by_claim:
            request = pb.Claim(namespace=meta.namespace, uid=meta.uid, name=meta.name)
            driver_devices = [
                (driver, device)
                for driver in entry.drivers
                for device in await self.drivers.get(driver).prepare(request)
            ]
            devices = tuple(
                _to_prepared_device(driver, device) for driver, device in driver_devices
            )
            await self._save_entry(
                msgspec.structs.replace(self._checkpoint[meta.uid], devices=devices)
            )
            self._devices_by_claim[meta.uid] = [device for _, device in driver_devices]
        return self._devices_by_claim[meta.uid]

    async def _save_entry(self, entry: Prepared) -> None:
        await in_thread(write_checkpoint, self._checkpoint_dir, entry)
        self._checkpoint[entry.uid] = entry
        if not entry.pods:
            del self._checkpoint[entry.uid]
            self._wake_pods_awaiting(entry.uid)

    def _check_no_old_claim(self, claim: ResourceClaim, pod: Pod) -> None:
        """Reject a claim while a force-deleted one of the same name is still prepared.

        The old claim may hold the same devices.
        """
        meta = claim.metadata
        for old in self._checkpoint.values():
            if (old.namespace, old.name) == (meta.namespace, meta.name) and old.uid != meta.uid:
                self._waiting.setdefault(old.uid, set()).add(pod.metadata.uid)
                detail = f"same name {old.name} and different UID {old.uid}"
                hint = "previous pod force-deleted?"
                raise ConfigError(f"old ResourceClaim with {detail} still exists ({hint})")

    def _require_driver(self, driver: str, pod_uid: str) -> Driver:
        """Return a driver. If it is missing, raise ConfigError, and wake the pod on its return."""
        try:
            return self.drivers.get(driver)
        except ConfigError:
            self._waiting.setdefault(driver, set()).add(pod_uid)
            raise

    def _driver_changed(self, name: str) -> None:
        """Handle a driver that came or went: renew its health watch, and wake its waiting pods."""
        if name in self._health_watches:
            self._health_watches.pop(name).cancel()
        if name not in self.drivers.names():
            return
        self._wake_pods_awaiting(name)
        if self._tasks is not None:
            from .health import follow

            watch = follow(self.drivers.get(name), self._health_changed)
            self._health_watches[name] = self._tasks.create_task(watch, name=f"health-{name}")

    def _health_changed(self, key: DeviceKey, health: Health) -> None:
        if self._health.get(key, UNKNOWN) == health:
            return
        self._health[key] = health
        for entry in self._checkpoint.values():
            if any(device.key == key for device in entry.devices):
                for uid in entry.pods:
                    self.on_change(uid)

    def _wake_pods_awaiting(self, awaited: str) -> None:
        """Notify the pods that wait for `awaited`, a driver's name or an old claim's UID."""
        for uid in sorted(self._waiting.pop(awaited, ())):
            self.on_change(uid)

    def _forward_change(self, uid: str) -> None:
        """Call `on_change`, which is replaced after this object's construction."""
        self.on_change(uid)


def _claim_names(pod: Pod) -> list[str]:
    return [key.partition("/")[2] for key in device_claims.claim_keys(pod)]  # "namespace/name"


def _to_prepared_device(driver: str, device: pb.Device) -> PreparedDevice:
    key = (driver, device.pool_name, device.device_name)
    cdi_name = device.cdi_device_ids[0] if device.cdi_device_ids else ""
    return PreparedDevice(key, tuple(device.request_names), cdi_name)


def _drivers_of(claim: ResourceClaim) -> Iterator[str]:
    allocation = claim.status.allocation
    results = allocation.devices.results if allocation is not None else ()
    yield from dict.fromkeys(result.driver for result in results)
