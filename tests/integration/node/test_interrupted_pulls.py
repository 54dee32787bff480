"""Interrupting an image pull at every possible point does not affect the next pull."""

import asyncio
import os
from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest

from pybernetes.services.nodeagent import images
from pybernetes.services.nodeagent.core.images.references import parse
from pybernetes.services.nodeagent.images.pull import Puller
from pybernetes.services.nodeagent.images.store import Store, StoredImage
from tests.support.image_layers import Entry, image, layer
from tests.support.image_registry import ImageRegistry
from tests.support.interruptions import cancelled_at, changes_of, killed_at

pytestmark = pytest.mark.needs("root")

LAYERS = (layer(Entry("one/file", b"1")), layer(Entry("one/two/file", b"2")))
FOLDER = Path(images.__file__).parent
FILES = [FOLDER / name for name in ("store.py", "layers.py", "folders.py", "keep.py")]
AT_ONCE = 8


@pytest.fixture
def name() -> Iterator[str]:
    with ImageRegistry() as registry:
        yield registry.add("app:1", image(*LAYERS))


async def pull(store: Store, name: str) -> StoredImage:
    return await Puller(store, "x86_64").pull(parse(name), ())


def opened(path: Path) -> Store:
    store = Store(path)
    store.open()
    return store


def kept(path: Path) -> list[str]:
    """Return all paths in a store except its boot ID file."""
    found = [str(each.relative_to(path)) for each in path.glob("*/**/*")]
    return sorted(found)


def whole(store: Store, pulled: StoredImage) -> bool:
    """Return whether the layers of an image have the expected content."""
    files = ("one/two/file", "one/file")
    places = [store.layer(each) / file for each, file in zip(pulled.layers, files, strict=True)]
    return [each.read_bytes() for each in places] == [b"2", b"1"]


async def test_a_pull_that_is_cancelled_at_any_await_leaves_nothing(
    tmp_path: Path, name: str
) -> None:
    async def end_at(number: int) -> bool:
        store = opened(tmp_path / str(number))
        was_there: bool = await cancelled_at(number, pull(store, name))
        for each in list(store.images()):
            assert whole(store, each.image)
            assert store.remove(each.image.id)
        store.sweep()
        assert kept(store.path) == []
        return was_there

    for first in count(0, AT_ONCE):
        async with asyncio.TaskGroup() as tasks:
            ended = [tasks.create_task(end_at(first + more)) for more in range(AT_ONCE)]
        if not all(task.result() for task in ended):
            break


def test_a_pull_that_is_killed_at_any_line_is_made_good_by_the_next(
    tmp_path: Path, name: str
) -> None:
    paths = (tmp_path / str(number) for number in count())

    def work(path: Path) -> None:
        asyncio.run(pull(opened(path), name))

    first = next(paths)
    moments = changes_of(lambda: work(first), FILES, lambda: kept(first))
    assert len(moments) > len(LAYERS)
    for moment in moments:
        path = next(paths)
        _, status = os.waitpid(killed_at(moment, lambda path=path: work(path)), 0)
        assert os.WIFSIGNALED(status), moment
        store = opened(path)
        pulled = asyncio.run(pull(store, name))
        assert whole(store, pulled)
        assert store.remove(pulled.id)
        assert kept(path) == [], moment
