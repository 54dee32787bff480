"""Reads a member's data directory without a quorum, for quorum recovery and offline backups."""

import shutil
from contextlib import closing
from pathlib import Path

import msgspec

from pybernetes.linux.temporary import temporary_directory
from pybernetes.primitives.dataclass import dataclass

from ..core.command import UnknownFormat, decode
from ..core.state import State
from ..raft import membership
from ..raft.journal import FIRST_INDEX, Journal
from ..raft.membership import REGULAR, Batch
from ..storage import markers
from ..storage.directory import WrongDirectory, read_owner
from ..storage.disk import NoFsyncDisk
from ..storage.snapshots import BrokenSnapshot, SnapshotFiles
from ..storage.wal import CorruptLog

SNAPSHOTS = "snapshots"
WAL = "wal"


@dataclass(frozen=True, slots=True)
class Replayed:
    """A member's state after its whole log, including entries that may not have been committed."""

    state: State
    term: int
    index: int
    """The index of the last log entry.

    The member with the highest (term, index) has the most recent log.
    """
    written_s: float
    """Unix time of the last write to the log or the snapshot."""


def replay(directory: Path, name: str) -> Replayed:
    """Read the directory of the member `name`, which may be running. Raises WrongDirectory.

    Opening a log repairs it, which must not happen under a running member, so this works on a copy.
    The log is copied before the snapshots. If the member takes a snapshot in between, that overlaps
    the copied log; in the other order, entries could be missing between the two.
    """
    disk = NoFsyncDisk()
    if read_owner(disk, directory, name) is None:
        raise WrongDirectory(f"{directory} has no store data")
    with temporary_directory(
        prefix=f"{directory.name}.", suffix=".partial", parent=directory.parent
    ) as copy_directory:
        for marker in directory.glob(f"*{markers.SUFFIX}"):  # first, as the files only get newer
            (copy_directory / marker.name).touch()
        for subdirectory in (WAL, SNAPSHOTS):
            (copy_directory / subdirectory).mkdir()
            for file in (directory / subdirectory).glob("*"):  # copytree would hide the errno
                shutil.copy2(file, copy_directory / subdirectory)
        written_s = max((file.stat().st_mtime for file in copy_directory.glob("*/*")), default=0.0)
        try:
            loaded = SnapshotFiles(disk, copy_directory / SNAPSHOTS).load()
            if loaded is None:
                raise WrongDirectory(f"{directory}: this member has not received any data yet")
            head, state = loaded  # `head` has the index and term at which the snapshot ends
            # If there is no log yet, the new one must not begin after the snapshot's end.
            first_index = min(head.index, FIRST_INDEX)
            with closing(Journal(disk, copy_directory / WAL, first_index=first_index)) as journal:
                journal.align_with_snapshot(head.index, head.term)
                entries = journal.entries(
                    start=head.index + 1, count=journal.last_index - head.index
                )
            for payload, _index, _term in entries:
                _apply_entry(state, payload)
        except (BrokenSnapshot, CorruptLog, markers.DataLost, UnknownFormat) as error:
            raise WrongDirectory(str(error).replace(str(copy_directory), str(directory))) from None
    if not entries:
        return Replayed(state, head.term, head.index, written_s)
    _, index, term = entries[-1]
    return Replayed(state, term, index, written_s)


def _apply_entry(state: State, payload: bytes) -> None:
    """Apply the commands in one entry of the Raft log.

    The first byte tells the entry's type: a regular batch of commands, or a membership change,
    which carries a batch too.
    """
    if payload.startswith(REGULAR):
        batch = msgspec.msgpack.decode(memoryview(payload)[1:], type=Batch)
    elif payload.startswith(membership.CHANGE):
        batch = membership.decode(payload).batch
    else:
        return  # a new leader's no-op
    for _, _, command in batch.items:  # the first two fields identify the proposal
        state.apply(decode(command), batch.now_ms)
