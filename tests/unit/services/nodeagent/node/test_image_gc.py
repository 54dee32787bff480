"""Garbage collection of unused images."""

from datetime import timedelta
from pathlib import Path

import pytest

from pybernetes.component.clock import FakeClock
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.node.settings import Seconds, Settings
from pybernetes.services.nodeagent.core.pods.observed import Image
from pybernetes.services.nodeagent.node.image_gc import ImageGarbageCollector
from pybernetes.services.nodeagent.runtime.fake import FakeRuntime


class RuntimeWithImages(FakeRuntime):
    """A runtime with images, one of which a container uses."""

    def __init__(self, config: Config, clock: FakeClock) -> None:
        super().__init__(config, clock)
        self.stored = {
            name: Image(name, (name,), 1, used_at=clock.now()) for name in ("used", "idle", "old")
        }

    async def images(self) -> list[Image]:
        return list(self.stored.values())

    async def remove_image(self, id: str) -> None:
        if id == "broken":
            raise OSError("the runtime cannot remove this image")
        if id != "used":
            self.stored.pop(id, None)


@pytest.mark.parametrize(
    ("age_max_s", "remaining"), [(0, {"used", "idle", "old"}), (3600, {"used"})]
)
async def test_images_are_removed_by_maximum_age_or_under_disk_pressure(
    tmp_path: Path, age_max_s: int, remaining: set[str]
) -> None:
    config = Config(data_dir=tmp_path)
    clock = FakeClock()
    runtime = RuntimeWithImages(config, clock)
    settings = Settings(image_gc_high=100, image_gc_age_max=Seconds(age_max_s))
    collector = ImageGarbageCollector(config, settings, runtime, clock)
    await collector.remove_unused()
    assert len(runtime.stored) == 3  # younger than the minimum age
    clock.advance(timedelta(hours=2).total_seconds())
    await collector.collect()
    assert set(runtime.stored) == remaining
    await collector.remove_unused()
    assert set(runtime.stored) == {"used"}


async def test_an_image_that_cannot_be_removed_does_not_keep_the_others(tmp_path: Path) -> None:
    config = Config(data_dir=tmp_path)
    clock = FakeClock()
    runtime = RuntimeWithImages(config, clock)
    runtime.stored["broken"] = Image("broken", ("broken",), 1, used_at=clock.now())
    collector = ImageGarbageCollector(config, Settings(), runtime, clock)
    await collector.remove_unused()  # it sees the images for the first time
    clock.advance(timedelta(hours=2).total_seconds())
    await collector.remove_unused()
    assert set(runtime.stored) == {"used", "broken"}
