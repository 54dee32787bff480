"""The devices of this node's pods: prepared, exposed to containers, and unprepared.

Source: kubelet, pkg/kubelet/cm/dra/manager.go.
"""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final
from weakref import WeakValueDictionary

import msgspec

from pybernetes.api.core_v1 import Container, Pod, ResourceStatus
from pybernetes.api.resource_v1 import ResourceClaim
from pybernetes.client.objects import ObjectsClient
from pybernetes.component import yaml_text
from pybernetes.machinery import device_claims
from pybernetes.machinery.resource import Json
from pybernetes.rpc.dra import v1_pb2 as pb

from ..config import Config
from ..core.devices import cdi
from ..core.devices.health import UNKNOWN, DeviceKey, Health, PreparedDevice, statuses
from ..core.devices.requests import requests
from ..core.pods.environment import ConfigError
from ..uninterrupted import in_thread
from . import checkpoint
from .checkpoint import Prepared
from .drivers import Drivers
from .plugin_socket import PluginSocket
from .slices import PublishedSlices

CDI: Final = (Path("/etc/cdi"), Path("/var/run/cdi"))
"""Directories of CDI spec files; the later one takes precedence."""


class PodDevices:
    """Prepares DRA claims, once for all their pods, and allocates device plugin devices."""

    def __init__(self, client: ObjectsClient, config: Config) -> None:
        self._client = client
        self._config = config
        self._folder = config.data_dir.absolute() / "devices"
        self._is_needed = config.runtime != "fake"  # fake containers use no devices
        self._reads_cdi = config.runtime == "cri"
        self.drivers = Drivers()
        self.drivers.on_driver = self._driver_changed
        self.on_change: Callable[[str], None] = lambda _uid: None
        """Called with a pod's UID when its devices become available or change health."""
        self._waiting: dict[str, set[str]] = {}
        """Waiting pod UIDs, by the name of a missing driver or the UID of an old claim."""
        self.plugins = PluginSocket(config.data_dir, self._pod_changed)
        self._health: dict[DeviceKey, Health] = {}
        self._watches: dict[str, asyncio.Task[None]] = {}
        """The device health watch of each driver."""
        self._tasks: asyncio.TaskGroup | None = None
        self._notes = checkpoint.read(self._folder)
        self._devices: dict[str, Sequence[pb.Device]] = {}
        """By claim UID, the devices that drivers have returned since the agent started."""
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def run(self) -> None:
        """Follow device plugins and device health, and delete the slices of departed drivers."""
        async with asyncio.TaskGroup() as self._tasks:
            if self._is_needed:
                self._tasks.create_task(self.plugins.run(), name="device-plugins")
            await PublishedSlices(self._client, self._config, self.drivers).run()

    def pods(self) -> set[str]:
        """Return the UIDs of all pods that have devices on this node."""
        allocated = self.plugins.devices.pods() if self.plugins.devices else set()
        return allocated | {uid for note in self._notes.values() for uid in note.pods}

    def health(self, pod: Pod) -> list[tuple[str, ResourceStatus]]:
        """Return the health of a pod's devices, with the names of their containers."""
        uid = pod.metadata.uid
        found = [*self.plugins.devices.health(uid)] if self.plugins.devices else []
        if pod.spec.resource_claims:
            claims = {each.name: each.devices for each in self._notes.values() if uid in each.pods}
            found += statuses(pod, claims, self._health)
        return found

    async def allocate(self, pod: Pod) -> None:
        """Allocate device plugin devices to a pod. Raises Rejected or StartError."""
        if self.plugins.devices:
            await self.plugins.devices.allocate(pod)

    async def prepare(self, pod: Pod) -> dict[str, Sequence[pb.Device]]:
        """Prepare a pod's ResourceClaims; return the devices by claim name.

        Raises ConfigError, ApiError.
        """
        names = [key.partition("/")[2] for key in device_claims.claim_keys(pod)]
        if not names or not self._is_needed:
            return {}
        claims = [await self._claim(pod, name) for name in names]
        for claim in claims:
            for driver in _drivers_of(claim):
                self._expect(driver, pod)
            self._refuse_successor(claim, pod)
        found = {}
        for claim in claims:
            async with self._turn(claim.metadata.uid):
                found[claim.metadata.name] = await self._prepared(claim, pod)
        return found

    async def edits(self, pod: Pod, container: Container) -> tuple[list[str], cdi.Edits]:
        """Return a container's CDI device names and edits.

        The names are resolved to edits here unless the runtime supports CDI. Raises ConfigError,
        ApiError.
        """
        found = await self.prepare(pod)
        names = [
            name
            for claim, request in requests(pod, container)
            for device in found.get(claim, ())
            if not request or not device.request_names or request in device.request_names
            for name in device.cdi_device_ids
        ]
        edits = cdi.Edits(names=names)
        if self.plugins.devices:
            await self.plugins.devices.edits(pod.metadata.uid, container.name, edits)
        if not edits.names or self._reads_cdi:
            return [*dict.fromkeys(edits.names)], edits
        return [], cdi.edits(edits.names, await in_thread(lambda: [*_files()]), edits)

    async def release(self, uid: str) -> None:
        """Release the devices of a terminated pod.

        Raises ConfigError if a driver fails to unprepare them.
        """
        if self.plugins.devices:
            await self.plugins.devices.release(uid)
        for claim_uid in [each.uid for each in self._notes.values() if uid in each.pods]:
            async with self._turn(claim_uid):
                note = self._notes[claim_uid]
                left = tuple(each for each in note.pods if each != uid)
                if not left:
                    claim = pb.Claim(namespace=note.namespace, uid=note.uid, name=note.name)
                    for driver in note.drivers:
                        await self.drivers.get(driver).unprepare(claim)
                    self._devices.pop(note.uid, None)
                await self._note(msgspec.structs.replace(note, pods=left))

    def _turn(self, claim_uid: str) -> asyncio.Lock:
        """Return the lock that serializes preparing and unpreparing a claim."""
        turn = self._turns.get(claim_uid)
        if turn is None:
            turn = self._turns[claim_uid] = asyncio.Lock()
        return turn

    async def _claim(self, pod: Pod, name: str) -> ResourceClaim:
        """Fetch a ResourceClaim and check that it is allocated and reserved for the pod."""
        claim = await self._client.get(ResourceClaim, name, pod.metadata.namespace)
        if claim.status.allocation is None:
            raise ConfigError(f"ResourceClaim {name}: not allocated")
        if not device_claims.is_reserved(claim, pod):
            whom = f"pod {pod.metadata.name} ({pod.metadata.uid})"
            text = f"{whom} is not allowed to use ResourceClaim {name} ({claim.metadata.uid})"
            raise ConfigError(text)
        return claim

    async def _prepared(self, claim: ResourceClaim, pod: Pod) -> Sequence[pb.Device]:
        meta, uid = claim.metadata, pod.metadata.uid
        note = self._notes.get(meta.uid) or Prepared(
            namespace=meta.namespace,
            name=meta.name,
            uid=meta.uid,
            drivers=(*_drivers_of(claim),),
            pods=(),
        )
        if uid not in note.pods:  # checkpoint first, so that a partial prepare is undone
            await self._note(msgspec.structs.replace(note, pods=(*note.pods, uid)))
        if meta.uid not in self._devices:
            asked = pb.Claim(namespace=meta.namespace, uid=meta.uid, name=meta.name)
            found = [
                (driver, device)
                for driver in note.drivers
                for device in await self.drivers.get(driver).prepare(asked)
            ]
            devices = tuple(_noted(driver, device) for driver, device in found)
            await self._note(msgspec.structs.replace(self._notes[meta.uid], devices=devices))
            self._devices[meta.uid] = [device for _, device in found]
        return self._devices[meta.uid]

    async def _note(self, note: Prepared) -> None:
        await in_thread(checkpoint.write, self._folder, note)
        self._notes[note.uid] = note
        if not note.pods:
            del self._notes[note.uid]
            self._wake(note.uid)

    def _refuse_successor(self, claim: ResourceClaim, pod: Pod) -> None:
        """Reject a claim while a force-deleted one of the same name is still prepared.

        The old claim may hold the same devices.
        """
        meta = claim.metadata
        for old in self._notes.values():
            if (old.namespace, old.name) == (meta.namespace, meta.name) and old.uid != meta.uid:
                self._waiting.setdefault(old.uid, set()).add(pod.metadata.uid)
                which = f"same name {old.name} and different UID {old.uid}"
                why = "previous pod force-deleted?"
                raise ConfigError(f"old ResourceClaim with {which} still exists ({why})")

    def _expect(self, driver: str, pod: Pod) -> None:
        try:
            self.drivers.get(driver)
        except ConfigError:
            self._waiting.setdefault(driver, set()).add(pod.metadata.uid)
            raise

    def _driver_changed(self, name: str) -> None:
        if name in self._watches:
            self._watches.pop(name).cancel()
        if name not in self.drivers.names():
            return
        self._wake(name)
        if self._tasks is not None:
            from .health import follow

            following = follow(self.drivers.get(name), self._health_changed)
            self._watches[name] = self._tasks.create_task(following, name=f"health-{name}")

    def _health_changed(self, key: DeviceKey, now: Health) -> None:
        if self._health.get(key, UNKNOWN) == now:
            return
        self._health[key] = now
        for note in self._notes.values():
            if any(each.key == key for each in note.devices):
                for uid in note.pods:
                    self.on_change(uid)

    def _wake(self, awaited: str) -> None:
        for uid in sorted(self._waiting.pop(awaited, ())):
            self.on_change(uid)

    def _pod_changed(self, uid: str) -> None:
        self.on_change(uid)


def _noted(driver: str, device: pb.Device) -> PreparedDevice:
    key = (driver, device.pool_name, device.device_name)
    return PreparedDevice(key, (*device.request_names,), "".join(device.cdi_device_ids[:1]))


def _drivers_of(claim: ResourceClaim) -> Iterator[str]:
    given = claim.status.allocation
    results = given.devices.results if given is not None else ()
    yield from dict.fromkeys(each.driver for each in results)


def _files() -> Iterator[Json]:
    """Yield the parsed CDI spec files. Raises ConfigError for an unreadable one."""
    for folder in CDI:
        for path in sorted(folder.iterdir()) if folder.is_dir() else ():
            if path.suffix in (".json", ".yaml", ".yml"):
                try:
                    found = yaml_text.read(path, strict=False)
                except ValueError as error:
                    raise ConfigError(f"{cdi.FAILED}: {path}: {error}") from error
                if isinstance(found, dict):
                    yield found
