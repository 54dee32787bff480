import random
from contextlib import suppress
from pathlib import Path

import pytest

from pybernetes.services.store.storage.disk import DiskFailed, SystemDisk
from pybernetes.services.store.storage.wal import CorruptLog, Kind, Record, Wal, segment_start
from tests.support.disk import Medium, PowerLost

ENTRIES = [Record(Kind.ENTRY, index, 1, bytes([index]) * 700) for index in range(2, 12)]
VOTE = Record(Kind.VOTE, 0, 1, b"m1")


RESERVES = pytest.mark.parametrize("reserve_bytes", [0, 3_000, 100_000])


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    path = tmp_path / "wal"
    path.mkdir()
    return path


def write_log(directory: Path, reserve_bytes: int = 0) -> Path:
    wal = Wal(SystemDisk(), directory, reserve_bytes)
    assert not wal.replay(lambda record: None)
    wal.begin(1, 0, VOTE)
    for entry in ENTRIES:
        wal.append(entry.encode())
    wal.close()
    return next(directory.glob("*.wal"))


def replay_entries(directory: Path) -> list[Record]:
    replayed: list[Record] = []
    wal = Wal(SystemDisk(), directory)
    assert wal.replay(replayed.append)
    wal.close()
    return [record for record in replayed if record.kind is Kind.ENTRY]


@RESERVES
def test_appended_records_are_replayed(directory: Path, reserve_bytes: int) -> None:
    write_log(directory, reserve_bytes)
    assert replay_entries(directory) == ENTRIES


def test_only_the_newest_segment_is_preallocated(directory: Path) -> None:
    unpadded_size = write_log(directory).stat().st_size
    wal = Wal(SystemDisk(), directory, reserve_bytes=100_000)
    wal.replay(lambda record: None)
    wal.append(ENTRIES[0].encode())
    sizes = {path.stem: path.stat().st_size for path in directory.glob("*.wal")}
    assert sizes == {f"{1:016d}": unpadded_size + 729 + 100_000}
    wal.append(ENTRIES[0].encode())
    wal.begin(11, 1, VOTE)
    wal.append(b"x" * 25_001)
    wal.close()
    sizes = {path.stem: path.stat().st_size for path in directory.glob("*.wal")}
    assert sizes == {f"{1:016d}": unpadded_size + 2 * 729, f"{2:016d}": 63 + 100_000}


@pytest.mark.parametrize("lost", [1, 20, 699, 703, 728])
def test_truncated_last_record_is_dropped_and_appends_continue(directory: Path, lost: int) -> None:
    path = write_log(directory)
    path.write_bytes(path.read_bytes()[:-lost])
    assert replay_entries(directory) == ENTRIES[:-1]
    wal = Wal(SystemDisk(), directory)
    wal.replay(lambda record: None)
    wal.append(ENTRIES[-1].encode())
    wal.close()
    assert replay_entries(directory) == ENTRIES


@RESERVES
def test_unwritten_sectors_are_treated_as_a_torn_tail(directory: Path, reserve_bytes: int) -> None:
    path = write_log(directory, reserve_bytes)
    data = path.read_bytes().rstrip(b"\0")
    for tail in (0, 1, 28, 29, 600, 4_096):
        path.write_bytes(data[:-600] + bytes(600 + tail))
        assert replay_entries(directory) == ENTRIES[:-1]
        path.write_bytes(data + bytes(tail))
        assert replay_entries(directory) == ENTRIES


@pytest.mark.sampled
@RESERVES
@pytest.mark.parametrize("at", [3, 40, 1_000, -1, -705, -720, -1_400])
def test_corrupt_byte_is_rejected_with_its_offset(
    directory: Path, at: int, reserve_bytes: int
) -> None:
    path = write_log(directory, reserve_bytes)
    data = bytearray(path.read_bytes())
    data[at if at >= 0 else len(data.rstrip(b"\0")) + at] ^= 0x10
    path.write_bytes(data)
    with pytest.raises(CorruptLog, match=r"byte \d+: .*checksum"):
        replay_entries(directory)


def test_torn_record_before_another_segment_is_rejected(directory: Path) -> None:
    path = write_log(directory)
    wal = Wal(SystemDisk(), directory)
    wal.replay(lambda record: None)
    wal.begin(11, 1, VOTE)
    wal.close()
    path.write_bytes(path.read_bytes()[:-5])
    with pytest.raises(CorruptLog, match="later segments exist"):
        replay_entries(directory)


def test_missing_segment_is_rejected(directory: Path) -> None:
    path = write_log(directory)
    wal = Wal(SystemDisk(), directory)
    wal.replay(lambda record: None)
    wal.begin(11, 1, VOTE)
    wal.begin(11, 1, VOTE)
    wal.close()
    (directory / f"{int(path.stem) + 1:016d}.wal").unlink()
    with pytest.raises(CorruptLog, match="segments are missing"):
        replay_entries(directory)


def test_only_whole_segments_before_the_index_are_deleted(directory: Path) -> None:
    write_log(directory)
    wal = Wal(SystemDisk(), directory)
    wal.replay(lambda record: None)
    wal.begin(11, 1, VOTE)
    wal.append(Record(Kind.ENTRY, 12, 1, b"x").encode())
    wal.begin(12, 1, VOTE)
    wal.delete_before(11)
    wal.close()
    assert len(list(directory.glob("*.wal"))) == 2
    assert [record.index for record in replay_entries(directory)] == [12]


@RESERVES
def test_deletion_keeps_a_segment_until_the_next_one_has_begun(
    directory: Path, reserve_bytes: int
) -> None:
    """`delete_before` runs on the WAL's thread, and can see any part of an inline `begin`."""
    first = write_log(directory, reserve_bytes)
    wal = Wal(SystemDisk(), directory, reserve_bytes)
    wal.replay(lambda record: None)
    wal.begin(11, 1, VOTE)
    second = directory / f"{2:016d}.wal"
    written = second.read_bytes()
    for size in range(len(segment_start(2, 11, 1).encode())):
        second.write_bytes(written[:size])
        wal.delete_before(11)
        assert first.exists()
    second.write_bytes(written)
    wal.delete_before(11)
    wal.close()
    assert list(directory.glob("*.wal")) == [second]


def test_replay_syncs_records_left_by_a_killed_process() -> None:
    for seed in range(50):
        medium = Medium(random.Random(seed))
        disk = medium.mount()
        directory = Path("/wal")
        wal = Wal(disk, directory)
        assert not wal.replay(lambda record: None)
        wal.begin(1, 0, VOTE)
        disk.lose_power_after(seed % 5)
        with suppress(PowerLost):
            for entry in ENTRIES:
                wal.append(entry.encode())
                wal.begin(entry.index, 1, VOTE)
        medium.kill()
        before_crash: list[Record] = []
        assert Wal(medium.mount(), directory).replay(before_crash.append)
        medium.crash()
        after_crash: list[Record] = []
        assert Wal(medium.mount(), directory).replay(after_crash.append)
        assert after_crash == before_crash


def test_failed_write_closes_the_wal() -> None:
    medium = Medium(random.Random(1))
    directory = Path("/wal")
    wal = Wal(medium.mount(), directory, reserve_bytes=0)
    assert not wal.replay(lambda record: None)
    wal.begin(1, 0, VOTE)
    wal.append(ENTRIES[0].encode())
    medium.capacity_bytes = medium.used_bytes() + 100
    with pytest.raises(DiskFailed, match="No space left"):
        wal.append(ENTRIES[1].encode())
    medium.capacity_bytes = None
    with pytest.raises(DiskFailed, match="closed"):
        wal.append(ENTRIES[1].encode())
    medium.kill()
    replayed: list[Record] = []
    assert Wal(medium.mount(), directory).replay(replayed.append)
    assert replayed[2:] == ENTRIES[:1]


@pytest.mark.parametrize("kept", [0, 2, 35, 60])
def test_segment_with_incomplete_initial_records_is_deleted(directory: Path, kept: int) -> None:
    write_log(directory)
    wal = Wal(SystemDisk(), directory)
    wal.replay(lambda record: None)
    wal.begin(11, 1, VOTE)
    wal.close()
    path = directory / f"{2:016d}.wal"
    path.write_bytes(path.read_bytes()[:kept])
    directory.with_name("wal-2.newest").rename(directory.with_name("wal-1.newest"))
    assert replay_entries(directory) == ENTRIES
    assert not path.exists()
