"""The removal of a provisioned PV's directory."""

from pathlib import Path

import pytest

from pybernetes.api.core_v1 import Event, PersistentVolume
from pybernetes.client.informer import Informers
from pybernetes.component.clock import SystemClock
from pybernetes.contracts import local_volumes
from pybernetes.linux import mounting
from pybernetes.services.nodeagent.runtime.fake import FakeRuntime
from pybernetes.services.nodeagent.volumes import provisioned
from pybernetes.services.nodeagent.volumes.freezer import Freezer
from pybernetes.services.nodeagent.volumes.local import LocalVolumes
from tests.support.csi_bench import running_bench
from tests.support.waiting import eventually


@pytest.mark.needs("root")
async def test_pv_stays_with_an_event_until_its_directory_can_be_deleted(tmp_path: Path) -> None:
    async with running_bench(tmp_path) as bench:
        config = bench.config
        directory = provisioned.root_of(config.data_dir) / "pv"
        (directory / "busy").mkdir(parents=True)
        mounting.mount("tmpfs", directory / "busy", "tmpfs")
        meta = {
            "name": "pv",
            "labels": {local_volumes.NODE: config.node_name},
            "finalizers": [local_volumes.FINALIZER],
        }
        spec = {"local": {"path": str(directory)}, "persistentVolumeReclaimPolicy": "Delete"}
        bench.fake.put(PersistentVolume, {"metadata": meta, "spec": spec})
        bench.fake.remove(PersistentVolume, "pv")
        freezer = Freezer(FakeRuntime(config, SystemClock()), config.data_dir)
        informers = Informers(bench.client, bench.tasks)
        volumes = LocalVolumes(bench.client, informers, config, freezer, bench.recorder)
        informers.start()
        bench.tasks.create_task(volumes.run())
        try:
            await eventually(lambda: bench.fake.list(Event))
            [event] = bench.fake.list(Event)
            assert (event.involved_object.name, event.reason) == ("pv", "VolumeFailedDelete")
            assert event.message.startswith(f"something is mounted on {directory}/busy.")
            assert len(bench.fake.list(PersistentVolume)) == 1
        finally:
            mounting.unmount(directory / "busy")
        await eventually(lambda: not bench.fake.list(PersistentVolume))
        assert not directory.exists()
