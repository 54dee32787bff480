"""Interrupting an image pull at every possible point does not affect the next pull."""

import asyncio
import os
from collections.abc import Iterator
from glob import glob
from itertools import count
from pathlib import Path

import pytest

from pybernetes.engine.core.references import parse
from pybernetes.engine.host import directory_locks
from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.engine.images import (
    add,
    implied_directories,
    layer_store,
    layers,
    store,
    unpack_client,
)
from pybernetes.engine.images.pull import Puller
from pybernetes.engine.images.store import StoredImage, UnpackingStore
from tests.support.image_layers import Entry, image, layer
from tests.support.image_registry import ImageRegistry
from tests.support.interruptions import cancelled_at, changes_of, killed_at

pytestmark = [pytest.mark.invariant, pytest.mark.needs("root")]

LAYERS = (layer(Entry("one/file", b"1")), layer(Entry("one/two/file", b"2")))
MODULES = (store, layer_store, layers, unpack_client, implied_directories, directory_locks, add)
FILES = [Path(module.__file__) for module in MODULES]
CONCURRENCY = 8


@pytest.fixture
def name() -> Iterator[str]:
    with ImageRegistry() as registry:
        yield registry.add("app:1", image(*LAYERS))


async def pull(store: UnpackingStore, name: str) -> StoredImage:
    return await Puller(store, "x86_64").pull(parse(name), ())


def open_store(path: Path) -> UnpackingStore:
    store = UnpackingStore(path, REAL_OWNERS)
    path.mkdir(exist_ok=True)
    (path / "shared").write_text(str(path / "store"))
    store.open()
    return store


def stored_paths(path: Path) -> list[str]:
    """Return the paths of a store's records and layers.

    Unlike `Path.glob`, `glob` tolerates that another thread of the pull renames a directory.
    """
    patterns = ("images/*.json", "names/*.json", "store/layers/**/*", "store/making/**/*")
    found = (glob(each, root_dir=path, recursive=True, include_hidden=True) for each in patterns)
    return sorted(name for names in found for name in names)


def is_intact(store: UnpackingStore, pulled: StoredImage) -> bool:
    """Return whether the layers of an image have the expected content."""
    files = ("one/two/file", "one/file")
    paths = [store.layer(each) / file for each, file in zip(pulled.layers, files, strict=True)]
    return [each.read_bytes() for each in paths] == [b"2", b"1"]


async def test_cancelling_a_pull_at_any_await_leaks_nothing(tmp_path: Path, name: str) -> None:
    async def cancel_at(number: int) -> bool:
        store = open_store(tmp_path / str(number))
        was_cancelled: bool = await cancelled_at(number, pull(store, name))
        for each in list(store.images()):
            assert is_intact(store, each.image)
            assert store.remove(each.image.id)
        store.layers.sweep(keep_bytes=0)
        assert stored_paths(store.path) == []
        return was_cancelled

    for first in count(0, CONCURRENCY):
        async with asyncio.TaskGroup() as tasks:
            cancellations = [
                tasks.create_task(cancel_at(first + offset)) for offset in range(CONCURRENCY)
            ]
        if not all(task.result() for task in cancellations):
            break


def test_next_pull_recovers_from_a_kill_at_any_line(tmp_path: Path, name: str) -> None:
    paths = (tmp_path / str(number) for number in count())

    def work(path: Path) -> None:
        asyncio.run(pull(open_store(path), name))

    first = next(paths)
    kill_points = changes_of(lambda: work(first), FILES, lambda: stored_paths(first))
    assert len(kill_points) > len(LAYERS)
    for kill_point in kill_points:
        path = next(paths)
        _, status = os.waitpid(killed_at(kill_point, lambda path=path: work(path)), 0)
        assert os.WIFSIGNALED(status), kill_point
        store = open_store(path)
        pulled = asyncio.run(pull(store, name))
        assert is_intact(store, pulled)
        assert store.remove(pulled.id)
        assert stored_paths(path) == [], kill_point
