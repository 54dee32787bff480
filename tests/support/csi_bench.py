"""A node's volume manager with a CSI driver, against a fake API server."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import msgspec

from pybernetes.api.core_v1 import Node, PersistentVolume, PersistentVolumeClaim, Pod
from pybernetes.api.storage_v1 import CSINode, CSINodeDriver
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.component.ids import SystemIds
from pybernetes.component.rpc.channel import dial
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.pods.environment import References
from pybernetes.services.nodeagent.node.plugins import Plugins, registry_dir
from pybernetes.services.nodeagent.runtime.fake import FakeRuntime
from pybernetes.services.nodeagent.volumes.csi.registry import TYPE
from pybernetes.services.nodeagent.volumes.pods import PodVolumes
from pybernetes.testing.csi_driver import Feature, FolderDriver
from tests.support import builders
from tests.support.objects import FakeObjects
from tests.support.waiting import eventually

NAME = "folders.example.com"


class _End(Exception):
    pass


class Bench:
    """A node's volume manager and a CSI driver."""

    tasks: asyncio.TaskGroup
    """For tasks that run until the test ends."""
    unstager: asyncio.Task[None]

    def __init__(self, fake: FakeObjects, channel: Any, directory: Path) -> None:
        self.fake = fake
        self.config = Config(node_name="n", data_dir=directory / "n")
        self.disks = directory / "disks"
        self.disks.mkdir()
        client = ObjectsClient(channel, field_manager="test", timeout_s=5)
        self.client = client
        clock = SystemClock()
        self.recorder = EventRecorder(client, component="test", clock=clock, ids=SystemIds())
        self.volumes = self.new_manager()
        self.woken: asyncio.Queue[str] = asyncio.Queue()
        self.volumes.on_change = self.woken.put_nowait
        self.driver = FolderDriver(
            NAME, self.disks, [Feature.STAGE_UNSTAGE_VOLUME, Feature.EXPAND_VOLUME]
        )
        self.socket = registry_dir(self.config) / "d.sock"

    def new_manager(self) -> PodVolumes:
        """Return a volume manager that knows only what is on the disk, as after a restart."""
        runtime = FakeRuntime(self.config, SystemClock())
        return PodVolumes(self.config, self.client, runtime, self.recorder)

    def drivers(self) -> Sequence[CSINodeDriver]:
        """Return the drivers in the CSINode."""
        csi_nodes = self.fake.list(CSINode)
        return csi_nodes[0].spec.drivers if csi_nodes else ()

    async def bind(self, pod: Pod, references: References) -> Path:
        ready = await self.volumes.set_up(pod, references, "")
        bound = await self.volumes.bind(pod, pod.spec.containers[0], {}, ready)
        return Path(bound.mounts[0].source)


@asynccontextmanager
async def running_bench(tmp_path: Path) -> AsyncIterator[Bench]:
    """Run the volume manager; a test starts the driver itself."""
    async with FakeObjects() as fake:
        fake.put(Node, {"metadata": {"name": "n", "uid": "1"}})
        channel = dial(fake.target, None)
        bench = Bench(fake, channel, tmp_path)
        try:
            async with asyncio.TaskGroup() as tasks:
                bench.tasks = tasks
                plugins = Plugins(bench.config, {TYPE: bench.volumes.drivers})
                tasks.create_task(plugins.run())
                informers = Informers(bench.client, tasks)
                informers.start()
                tasks.create_task(bench.volumes.drivers.run(informers))
                tasks.create_task(bench.volumes.expander.run())
                bench.unstager = tasks.create_task(bench.volumes.staging.run())
                tasks.create_task(bench.recorder.run())
                await eventually(bench.socket.parent.is_dir)
                yield bench
                raise _End
        except* _End:
            await channel.close()


def pod(name: str, source: dict[str, Any], **spec: Any) -> Pod:
    container = {"name": "main", "volumeMounts": [{"name": "v", "mountPath": "/data"}]}
    return builders.pod(
        name, node="n", containers=[container], volumes=[{"name": "v", **source}], **spec
    )


def bound_pvc(**overrides: Any) -> References:
    """Return a PVC that is bound to a PV of the driver."""
    meta = {"name": "data", "namespace": "default", "uid": "c"}
    pvc = {"metadata": meta, "spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}}
    source = {"driver": NAME, "volumeHandle": "disk", **overrides}
    ref = {"namespace": "default", "name": "data", "uid": "c"}
    spec = {"csi": source, "claimRef": ref, "accessModes": ["ReadWriteOnce"]}
    volume = {"metadata": {"name": "pv"}, "spec": spec}
    return References(
        claims={"data": msgspec.convert(pvc, PersistentVolumeClaim)},
        persistent_volumes={"pv": msgspec.convert(volume, PersistentVolume)},
    )


CLAIM = {"persistentVolumeClaim": {"claimName": "data"}}
