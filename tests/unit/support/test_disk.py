import errno
import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.disk import SECTOR_BYTES, Medium, PowerLost

DIRECTORY = Path("/data")
FILE = DIRECTORY / "a.wal"


def mediums() -> Iterator[Medium]:
    for seed in range(200):
        yield Medium(random.Random(seed))


def test_synced_data_survives_every_crash() -> None:
    for medium in mediums():
        disk = medium.mount()
        file = disk.create(FILE)
        file.write(b"kept" * 300)
        file.sync()
        disk.sync_directory(DIRECTORY)
        file.write(b"perhaps" * 300)
        medium.crash()
        assert medium.mount().read(FILE, 0, 1_200) == b"kept" * 300


def test_each_unsynced_sector_is_kept_or_lost_as_a_whole() -> None:
    outcomes = set()
    for medium in mediums():
        disk = medium.mount()
        file = disk.create(FILE)
        file.write(b"-" * 100)
        file.sync()
        disk.sync_directory(DIRECTORY)
        file.write(b"+" * 1_500)
        medium.crash()
        data = medium.mount().read(FILE).ljust(1_600, b"\0")
        assert data[:100] == b"-" * 100
        is_persisted = []
        for offset in range(0, 1_600, SECTOR_BYTES):
            sector = set(data[max(offset, 100) : offset + SECTOR_BYTES])
            assert len(sector) == 1, "a sector is kept or lost as one"
            is_persisted.append(sector == {ord("+")})
        outcomes.add(tuple(is_persisted))
    assert len(outcomes) > 6
    assert {(True,) * 4, (False,) * 4, (True, True, False, False)} <= outcomes


def test_unsynced_writes_survive_a_process_kill() -> None:
    for medium in mediums():
        file = medium.mount().create(FILE)
        file.write(b"written")
        medium.kill()
        assert medium.mount().read(FILE) == b"written"
        with pytest.raises(PowerLost):
            file.write(b"by the dead")


def test_directory_operations_persist_in_order_and_are_durable_after_sync() -> None:
    outcomes = set()
    for medium in mediums():
        disk = medium.mount()
        for name in ("one", "two"):
            file = disk.create(DIRECTORY / name)
            file.write(name.encode())
            file.sync()
        disk.sync_directory(DIRECTORY)
        disk.replace(DIRECTORY / "two", DIRECTORY / "one")
        disk.unlink(DIRECTORY / "one")
        disk.create(DIRECTORY / "three")
        medium.crash()
        disk = medium.mount()
        outcomes.add(tuple((path.name, disk.read(path)) for path in disk.files(DIRECTORY, "")))
    assert outcomes == {
        (("one", b"one"), ("two", b"two")),
        (("one", b"two"),),
        (),
        (("three", b""),),
    }


def test_a_full_disk_writes_partially_and_raises_enospc() -> None:
    medium = Medium(random.Random(1), capacity_bytes=10)
    disk = medium.mount()
    file = disk.create(FILE)
    file.write(b"12345678")
    with pytest.raises(OSError, match="No space left") as raised:
        file.write(b"90abc")
    assert raised.value.errno == errno.ENOSPC
    assert disk.read(FILE) == b"1234567890"
    medium.capacity_bytes = None
    disk.extend(FILE, 8).write(b"9")
    assert disk.read(FILE) == b"123456789"


def test_power_is_lost_during_the_chosen_operation() -> None:
    power_losses = []
    medium = Medium(random.Random(1))
    disk = medium.mount()
    file = disk.create(FILE)
    disk.sync_directory(DIRECTORY)
    disk.on_power_lost = lambda: power_losses.append(True)
    disk.lose_power_after(2)
    file.write(b"first")
    file.sync()
    with pytest.raises(PowerLost):
        file.write(b"second")
    with pytest.raises(PowerLost):
        file.sync()
    assert power_losses == [True]
    medium.crash()
    assert medium.mount().read(FILE).startswith(b"first")


def test_corruption_survives_a_crash() -> None:
    medium = Medium(random.Random(1))
    disk = medium.mount()
    file = disk.create(FILE)
    file.write(b"abc")
    file.sync()
    disk.sync_directory(DIRECTORY)
    medium.corrupt(FILE, 1)
    medium.crash()
    assert medium.mount().read(FILE) == b"arc"
