"""A member that has lost files refuses to start, and one that has only crashed never does."""

import random
import shutil
from collections.abc import Callable
from contextlib import closing, suppress
from itertools import count
from pathlib import Path

import pytest

from pybernetes.cluster import store_data
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.services.store.backup.offline import replay
from pybernetes.services.store.core.state import State
from pybernetes.services.store.storage.directory import FORMAT, Owner, WrongDirectory, write_owner
from pybernetes.services.store.storage.disk import Disk, SystemDisk
from pybernetes.services.store.storage.markers import DataLost
from pybernetes.services.store.storage.snapshots import SnapshotFiles
from pybernetes.services.store.storage.wal import Kind, Record, Wal
from tests.support.disk import Medium, PowerLost

VOTE = Record(Kind.VOTE, 0, 1, b"m1")
NEWEST_SEGMENT = "wal/0000000000000002.wal"


def start(disk: Disk, directory: Path) -> tuple[SnapshotFiles, Wal]:
    files = SnapshotFiles(disk, directory / "snapshots")
    disk.make_directory(directory / "wal")
    with closing(Wal(disk, directory / "wal")) as wal:
        wal.replay(lambda record: None)
    return files, wal


async def write_member(disk: Disk, directory: Path) -> None:
    files, wal = start(disk, directory)
    with closing(wal):
        for index in (1, 2):
            await files.write(State(), index, term=1, is_urgent=lambda: True)
            wal.begin(index, 1, VOTE)


@pytest.fixture
async def member(tmp_path: Path) -> Path:
    directory = tmp_path / "store-1"
    directory.mkdir()
    await write_member(SystemDisk(), directory)
    write_owner(SystemDisk(), directory, Owner(FORMAT, "1", "1", "store-1"))
    return directory


def delete_files(directory: Path) -> None:
    for file in directory.iterdir():
        file.unlink()


@pytest.mark.parametrize(
    ("name", "delete"),
    [
        ("wal", shutil.rmtree),
        ("wal", delete_files),
        (NEWEST_SEGMENT, Path.unlink),
        ("snapshots", shutil.rmtree),
    ],
)
def test_up_the_store_and_backups_agree_on_a_loss(
    member: Path, name: str, delete: Callable[[Path], None]
) -> None:
    spec = ClusterSpec(member.parent)
    assert store_data.lost(spec) == []
    delete(member / name)
    assert store_data.lost(spec) == ["store-1"]
    message = f"{member / Path(name).parts[0]}: .* are missing.*Lost store data"
    for _ in range(2):  # a refusal must not erase the evidence
        with pytest.raises(DataLost, match=message):
            start(SystemDisk(), member)
    with pytest.raises(WrongDirectory, match=message):
        replay(member, "store-1")


def test_an_emptied_segment_is_not_taken_for_an_unfinished_one(member: Path) -> None:
    (member / NEWEST_SEGMENT).write_bytes(b"")
    with pytest.raises(DataLost, match="after number 1, up to 2,"):
        start(SystemDisk(), member)


def test_data_of_an_older_release_opens_and_gets_markers(member: Path) -> None:
    for marker in member.glob("*.newest"):
        marker.unlink()
    assert store_data.lost(ClusterSpec(member.parent)) == []
    start(SystemDisk(), member)
    names = sorted(marker.name for marker in member.glob("*.newest"))
    assert names == ["snapshots-2.newest", "wal-2.newest"]


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("fault", [Medium.kill, Medium.crash])
async def test_a_member_starts_after_a_crash_at_any_instant(
    seed: int, fault: Callable[[Medium], None]
) -> None:
    directory = Path("/data")
    for operations in count():
        medium = Medium(random.Random(f"{seed} {operations}"), slowness=0)
        disk = medium.mount()
        disk.lose_power_after(operations)
        with suppress(PowerLost):
            await write_member(disk, directory)
        has_finished = disk.is_on
        fault(medium)
        start(medium.mount(), directory)
        medium.crash()
        start(medium.mount(), directory)
        if has_finished:
            return
