"""Clusters that share an image store, under `kill -9`, purges and power failures.

Each cluster is a process that pulls, loads, removes and prunes. Every layer stays whole, each
cluster has exactly the names that it was told it has, and a last prune leaves nothing.
"""

import asyncio
import fcntl
import json
import os
import platform
import shutil
import signal
import struct
import subprocess
import sys
import traceback
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from random import Random
from typing import NoReturn

import pytest

from pybernetes.cluster.spec import ClusterSpec
from pybernetes.engine.core.manifests import layer_names
from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.engine.images import archives, location
from pybernetes.engine.images.store import UnpackingStore
from pybernetes.linux.files import sync_file_system
from pybernetes.operations.images.loading import load_image
from pybernetes.operations.images.stored_images import open_stores, prune_images, remove_images
from tests.support.image_layers import Entry, archive, digest_of, layer
from tests.support.waiting import until

pytestmark = [pytest.mark.core, pytest.mark.invariant, pytest.mark.needs("root", "mkfs.ext4")]

SEEDS = range(int(os.environ.get("PYBERNETES_IMAGE_SEEDS", "2")))
CLUSTERS = 3
BUILDS = 12
ROUNDS = 6
FILES = 20
CALLS_MAX = 500
SHUTDOWN, KEEP_JOURNAL, LOSE_JOURNAL = 0x8004587D, 1, 2
"""EXT4_IOC_SHUTDOWN stops a file system without writing its cached data."""


def files_of(label: str) -> dict[str, bytes]:
    return {f"{label}-{number}": label.encode() * 500 for number in range(FILES)}


def tar_of(label: str) -> bytes:
    return layer(*(Entry(*each) for each in files_of(label).items()))


layer_name = UnpackingStore(Path("unopened"), REAL_OWNERS).layer_name
LABELS = [("base", f"runtime{build % 2}", f"build{build}") for build in range(BUILDS)]
CHAINS = [
    tuple(map(layer_name, layer_names([digest_of(tar_of(each)) for each in labels])))
    for labels in LABELS
]
CONTENTS = {
    name: files_of(label)
    for chain, labels in zip(CHAINS, LABELS, strict=True)
    for name, label in zip(chain, labels, strict=True)
}


class Disk:
    """A file system of its own, whose power can fail."""

    def __init__(self, directory: Path) -> None:
        self.path = directory / "disk"
        self._file = directory / "disk.img"
        self.path.mkdir()
        subprocess.run(
            ["mkfs.ext4", "-qJsize=4", self._file, "400M"], check=True, capture_output=True
        )

    def mount(self) -> None:
        subprocess.run(["mount", "-o", "loop", self._file, self.path], check=True)

    def unmount(self) -> None:
        """Wait for the killed unpackers, which keep it busy."""
        until(lambda: subprocess.run(["umount", self.path], capture_output=True).returncode, 0)

    def lose_power(self, how: int) -> None:
        assert self.path.is_mount()
        descriptor = os.open(self.path, os.O_RDONLY)
        fcntl.ioctl(descriptor, SHUTDOWN, struct.pack("I", how))
        os.close(descriptor)
        self.unmount()
        # Another test's mount namespace may keep the stopped file system of this file alive.
        copy = self._file.with_suffix(".copy")
        subprocess.run(["cp", "--sparse=always", self._file, copy], check=True)
        copy.replace(self._file)
        self.mount()
        for each in self.path.glob("store/*/boot"):
            each.write_text("an earlier one")


@pytest.fixture
def disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Disk]:
    (made := Disk(tmp_path)).mount()
    monkeypatch.setenv(location.VARIABLE, str(made.path / "store"))
    for build, labels in enumerate(LABELS):
        (tmp_path / f"{build}.tar").write_bytes(archive("any:1", *map(tar_of, labels)))
    yield made
    made.unmount()


def work(spec: ClusterSpec, random: Random, log: Path) -> NoReturn:
    """Act as a cluster's user, noting each change before and after it, until killed."""
    calls = count()
    last_call = random.randrange(CALLS_MAX)

    def die(event: str, _arguments: object) -> None:
        if event.startswith(("os.", "fcntl.", "open")) and next(calls) == last_call:
            os.killpg(0, signal.SIGKILL)

    try:
        os.setpgid(0, 0)
        notes = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
        sys.addaudithook(die)
        while True:
            name = f"localhost/{spec.data_dir.name}:{random.randrange(2)}"
            build = random.choice([*range(BUILDS), None])
            os.write(notes, f"{json.dumps([name, build, False])}\n".encode())
            path = log.with_name(f"{build}.tar")
            if build is not None and random.random() < 0.6:  # as a pull, which flushes later
                store = UnpackingStore(spec.image_store, REAL_OWNERS)
                store.open()
                asyncio.run(archives.load(store, path, platform.machine(), name))
            elif build is not None:
                load_image(spec, str(path), name)
                os.write(notes, f"{json.dumps([name, build, True])}\n".encode())
            elif UnpackingStore(spec.image_store, REAL_OWNERS).find(name):
                list(remove_images(open_stores(spec), [name]))
            if random.random() < 0.4:
                prune_images(spec, with_names=False)
    except BaseException:
        traceback.print_exc()
        raise
    finally:
        os._exit(1)


def check(spec: ClusterSpec, possible: dict[str, set[int | None]]) -> None:
    """Compare a cluster's names with the builds that each may have."""
    store = UnpackingStore(spec.image_store, REAL_OWNERS)
    store.open()
    for each in store.layers.path.glob("layers/*"):
        assert {file.name: file.read_bytes() for file in each.iterdir()} == CONTENTS[each.name]
    found = {
        name: CHAINS.index(each.image.layers[::-1])
        for each in store.images()
        for name in each.names
    }
    for name in {*found, *possible}:
        assert found.get(name) in possible[name], name


@pytest.mark.parametrize("seed", SEEDS)
def test_no_fault_corrupts_the_store_or_loses_a_loaded_image(disk: Disk, seed: int) -> None:
    random = Random(seed)
    pids = {}
    specs = [ClusterSpec(disk.path / f"c{each}", runtime="process") for each in range(CLUSTERS)]
    logs = {each.data_dir: disk.path.with_name(f"{each.data_dir.name}.log") for each in specs}
    possible: dict[Path, dict[str, set[int | None]]] = {each: {} for each in logs}
    for _ in range(ROUNDS):
        for spec in specs:
            spec.data_dir.mkdir(exist_ok=True)
            own = Random(random.random())
            pids[spec.data_dir] = os.fork() or work(spec, own, logs[spec.data_dir])
        codes = [os.waitstatus_to_exitcode(os.waitpid(each, 0)[1]) for each in pids.values()]
        assert codes == [-signal.SIGKILL] * CLUSTERS
        for directory, log in logs.items():
            for name, build, is_done in map(json.loads, log.read_text().splitlines()):
                before = possible[directory].get(name, set())
                possible[directory][name] = {build} if is_done else {*before, build, None}
        if how := random.choice([0, KEEP_JOURNAL, LOSE_JOURNAL]):
            disk.lose_power(how)
        for spec in specs:
            check(spec, possible[spec.data_dir])
        if random.random() < 0.3:
            shutil.rmtree(purged := random.choice(specs).data_dir)
            sync_file_system(disk.path)
            possible[purged] = {}
    for spec in specs:
        shutil.rmtree(spec.data_dir, ignore_errors=True)

    def left_after_prune() -> list[Path]:
        prune_images(None, with_names=False)
        return list(disk.path.glob("store/*/*/*"))

    until(left_after_prune, [])  # a killed unpacker may still hold its lock
