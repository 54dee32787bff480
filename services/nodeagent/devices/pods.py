"""The DRA devices of this node's pods: prepared, exposed to containers, and unprepared.

Source: kubelet, pkg/kubelet/cm/dra/manager.go.
"""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final
from weakref import WeakValueDictionary

import msgspec

from pybernetes.api.core_v1 import Container, Pod
from pybernetes.api.resource_v1 import ResourceClaim
from pybernetes.client.objects import ObjectsClient
from pybernetes.component import yaml_text
from pybernetes.machinery import device_claims
from pybernetes.machinery.resource import Json
from pybernetes.rpc.dra import v1_pb2 as pb

from ..config import Config
from ..core.devices import cdi
from ..core.devices.requests import requests
from ..core.pods.environment import ConfigError
from ..uninterrupted import in_thread
from . import checkpoint
from .checkpoint import Prepared
from .drivers import Drivers
from .slices import PublishedSlices

CDI: Final = (Path("/etc/cdi"), Path("/var/run/cdi"))
"""Where vendors say what their devices are; the later folder counts more."""


class PodDevices:
    """Has claims prepared, once for all pods that use them."""

    def __init__(self, client: ObjectsClient, config: Config) -> None:
        self._client = client
        self._config = config
        self._folder = config.data_dir.absolute() / "devices"
        self._is_needed = config.runtime != "fake"  # its containers would find nothing
        self._reads_cdi = config.runtime == "cri"
        self.drivers = Drivers()
        self.drivers.on_driver = self._driver_came
        self.on_change: Callable[[str], None] = lambda _uid: None
        """Told the uid of a pod whose devices can be had now."""
        self._waiting: dict[str, set[str]] = {}
        """Pods that want a driver which is not there, by its name."""
        self._notes = checkpoint.read(self._folder)
        self._devices: dict[str, Sequence[pb.Device]] = {}
        """By uid of the claim, what drivers said of it since we began."""
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def run(self) -> None:
        """See to it that nobody is given devices whose drivers are gone, for ever."""
        await PublishedSlices(self._client, self._config, self.drivers).run()

    def pods(self) -> set[str]:
        """Return the uids of all pods that have devices here."""
        return {uid for note in self._notes.values() for uid in note.pods}

    async def prepare(self, pod: Pod) -> dict[str, Sequence[pb.Device]]:
        """Have all devices of a pod ready; return them by name of the claim.

        Raises ConfigError, ApiError.
        """
        names = [key.partition("/")[2] for key in device_claims.claim_keys(pod)]
        if not names or not self._is_needed:
            return {}
        claims = [await self._claim(pod, name) for name in names]
        for claim in claims:
            for driver in _drivers_of(claim):
                self._expect(driver, pod)
        found = {}
        for claim in claims:
            async with self._turn(claim.metadata.uid):
                found[claim.metadata.name] = await self._prepared(claim, pod)
        return found

    async def edits(self, pod: Pod, container: Container) -> tuple[list[str], cdi.Edits]:
        """Return the devices of a container: by their CDI names if the runtime knows what these
        mean, else what that is.

        Raises ConfigError, ApiError.
        """
        found = await self.prepare(pod)
        names = [
            name
            for claim, request in requests(pod, container)
            for device in found.get(claim, ())
            if not request or not device.request_names or request in device.request_names
            for name in device.cdi_device_ids
        ]
        if not names or self._reads_cdi:
            return names, cdi.Edits()
        return [], cdi.edits(names, await in_thread(lambda: [*_files()]))

    async def release(self, uid: str) -> None:
        """Give back the devices of a pod whose containers are all done for good.

        Raises ConfigError while a driver cannot do its part.
        """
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
        """Return what keeps a claim from being prepared for one pod while another gives it back."""
        turn = self._turns.get(claim_uid)
        if turn is None:
            turn = self._turns[claim_uid] = asyncio.Lock()
        return turn

    async def _claim(self, pod: Pod, name: str) -> ResourceClaim:
        """Return a claim that a pod may use."""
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
        if uid not in note.pods:  # noted first: whatever happens then is undone
            await self._note(msgspec.structs.replace(note, pods=(*note.pods, uid)))
        if meta.uid not in self._devices:
            asked = pb.Claim(namespace=meta.namespace, uid=meta.uid, name=meta.name)
            self._devices[meta.uid] = [
                device
                for driver in note.drivers
                for device in await self.drivers.get(driver).prepare(asked)
            ]
        return self._devices[meta.uid]

    async def _note(self, note: Prepared) -> None:
        await in_thread(checkpoint.write, self._folder, note)
        self._notes[note.uid] = note
        if not note.pods:
            del self._notes[note.uid]

    def _expect(self, driver: str, pod: Pod) -> None:
        try:
            self.drivers.get(driver)
        except ConfigError:
            self._waiting.setdefault(driver, set()).add(pod.metadata.uid)
            raise

    def _driver_came(self, name: str) -> None:
        for uid in sorted(self._waiting.pop(name, ())):
            self.on_change(uid)


def _drivers_of(claim: ResourceClaim) -> Iterator[str]:
    given = claim.status.allocation
    results = given.devices.results if given is not None else ()
    yield from dict.fromkeys(each.driver for each in results)


def _files() -> Iterator[Json]:
    """Yield what vendors say of their devices. Raises ConfigError for what nobody can read."""
    for folder in CDI:
        for path in sorted(folder.iterdir()) if folder.is_dir() else ():
            if path.suffix in (".json", ".yaml", ".yml"):
                try:
                    found = yaml_text.read(path, strict=False)
                except ValueError as error:
                    raise ConfigError(f"{cdi.FAILED}: {path}: {error}") from error
                if isinstance(found, dict):
                    yield found
