"""Backup and restore: the snapshot that clients save, and a data directory restored from it.

A backup is a snapshot, zero-padded to a multiple of 512 bytes, followed by the SHA-256 of both.
This is etcd's layout, so etcd's tools can save these backups and verify that they are complete.
"""

import asyncio
import os
from collections.abc import AsyncIterator, Iterable, Mapping
from hashlib import sha256
from io import BufferedReader, BytesIO
from pathlib import Path

from pybernetes.linux.removal import remove_tree
from pybernetes.primitives.dataclass import dataclass

from ..core import snapshot
from ..core.hashing import hash_kv
from ..core.members import Members
from ..core.mvcc import ALL_FROM, LOWEST_KEY
from ..core.snapshot import CorruptSnapshot, Head
from ..core.state import State
from ..member.bootstrap import cluster_id, initial_members
from ..raft.journal import FIRST_INDEX
from ..raft.membership import member_name
from ..storage.directory import FORMAT, Owner, WrongDirectory, locked_directory, write_owner
from ..storage.disk import SystemDisk
from ..storage.snapshots import SnapshotFiles

CHUNK_BYTES = 64 << 10
"""Size of one stream message; small enough for every client."""

BLOCK_BYTES = 512
"""etcdctl expects a checksum if a file's size is a multiple of this, plus DIGEST_BYTES."""

RESTORED_INDEX = FIRST_INDEX + 1
RESTORED_TERM = 1
"""The first log position of a restored cluster: ahead of members with an empty log."""

DIGEST_BYTES = sha256().digest_size


class CorruptBackup(Exception):
    """The file is not a backup, or is incomplete. The message gives the reason."""


@dataclass(frozen=True, slots=True)
class BackupStatus:
    """A summary of a backup's contents."""

    hash: int
    revision: int
    keys: int
    bytes: int


async def chunks(path: Path) -> AsyncIterator[tuple[bytes, int]]:
    """Stream a snapshot file as a backup: yield each chunk and the bytes remaining.

    As in etcd, the trailing checksum is not counted in the remaining bytes.
    """
    run_in_executor = asyncio.get_running_loop().run_in_executor
    digest = sha256()
    file = path.open("rb")  # the open file stays intact if a newer snapshot replaces it
    try:
        size = os.fstat(file.fileno()).st_size
        padding = -size % BLOCK_BYTES  # up to the next multiple
        remaining = size + padding
        while remaining:
            chunk = await run_in_executor(None, _read_chunk, file, min(CHUNK_BYTES, remaining))
            digest.update(chunk)
            remaining -= len(chunk)
            yield chunk, remaining
    finally:
        file.close()
    yield digest.digest(), 0


def _read_chunk(file: BufferedReader, size: int) -> bytes:
    """Read `size` bytes. Beyond the end of the file they are zeros, which are the padding."""
    return file.read(size).ljust(size, b"\0")


def read(path: Path) -> tuple[Head, State]:
    """Decode a backup; raise CorruptBackup if it is incomplete or corrupt."""
    data = path.read_bytes()
    if len(data) % BLOCK_BYTES != DIGEST_BYTES:
        raise CorruptBackup(f"{path}: not a complete backup: unexpected file size")
    if sha256(memoryview(data)[:-DIGEST_BYTES]).digest() != data[-DIGEST_BYTES:]:
        raise CorruptBackup(f"{path}: wrong checksum: it is damaged")
    try:
        return snapshot.decode(BytesIO(data))
    except CorruptSnapshot as error:
        raise CorruptBackup(f"{path}: {error}") from None


def status(path: Path) -> BackupStatus:
    """Verify a backup and summarize its contents."""
    _, state = read(path)
    checksum = _hash_keys(state)
    keys = state.mvcc.count(LOWEST_KEY, ALL_FROM)
    return BackupStatus(
        hash=checksum, revision=state.mvcc.revision, keys=keys, bytes=path.stat().st_size
    )


def _hash_keys(state: State) -> int:
    """Return the hash of all keys, by running the generator `hash_kv` to its end at once."""
    steps = hash_kv(state.mvcc)
    try:
        while True:
            next(steps)
    except StopIteration as done:
        checksum: int = done.value.checksum
        return checksum


@dataclass(frozen=True, slots=True, kw_only=True)
class Restore:
    """Options for restoring a backup as a member of a new cluster."""

    name: str
    members: dict[str, str]
    """The peer address of each member of the new cluster, by name."""
    data_dir: Path
    is_tls: bool = False
    """Whether the members use peer TLS; sets the scheme of their peer URLs."""
    token: str = ""
    """The new cluster's token; if empty, all members derive the same one from the backup."""
    bump_revision: int = 0
    """Added to the revision, so that clients ahead of the backup do not see it go backwards."""
    mark_compacted: bool = False
    """Compact at the new revision, so that watchers of older revisions must relist."""


async def restore(path: Path, options: Restore) -> int:
    """Create the data directory from a backup and return the new cluster's ID.

    All members must restore the same backup. Raises CorruptBackup, or WrongDirectory if the
    directory exists.
    """
    target = options.data_dir
    if target.exists():
        raise WrongDirectory(f"{target} exists: a backup can only be restored into a new directory")
    _, state = read(path)
    with path.open("rb") as file:
        file.seek(-DIGEST_BYTES, os.SEEK_END)
        token = options.token or f"restored-{file.read().hex()[:16]}"
    mvcc = state.mvcc
    mvcc.revision += options.bump_revision
    if options.mark_compacted and mvcc.revision > mvcc.compact_revision:
        mvcc.compact(mvcc.revision)
    return await write_member(state, options, token)


async def write_member(state: State, options: Restore, token: str) -> int:
    """Create the data directory of a new cluster's member from a state; return the cluster's ID."""
    target = options.data_dir
    cluster = cluster_id(options.members, token)
    members = initial_members(cluster, options.members, is_tls=options.is_tls)
    local_member = next(member for member in members if member.name == options.name)
    partial_directory = target.with_name(target.name + ".restoring")
    remove_tree(partial_directory)  # left by an interrupted restore
    disk = SystemDisk()
    with locked_directory(partial_directory) as directory:
        owner = Owner(  # the content of member.json
            format=FORMAT,
            cluster=f"{cluster:x}",
            id=member_name(local_member.id),
            name=options.name,
        )
        files = SnapshotFiles(disk, directory / "snapshots")
        # Alarms are dropped: they refer to members of the old cluster.
        initial_state = State(state.mvcc, state.leases, auth=state.auth, members=Members(members))
        # An urgent snapshot is written without throttling.
        await files.write(initial_state, RESTORED_INDEX, RESTORED_TERM, is_urgent=lambda: True)
        write_owner(disk, directory, owner)
    partial_directory.rename(target)
    disk.sync_directory(target.parent)
    return cluster


def state_of(
    keys: Iterable[tuple[bytes, bytes, int]], leases: Mapping[int, int], revision: int
) -> State:
    """Return a state without history whose keys (key, value, lease) are written after `revision`.

    Every key gets a new revision, so that caches which keep the highest one accept it. `leases`
    maps lease IDs to TTLs in seconds.
    """
    state = State()
    state.mvcc.revision = revision
    for id, ttl_s in leases.items():
        state.leases.grant(id, ttl_s, now_ms=0)
    for key, value, lease in keys:
        state.mvcc.begin()
        state.mvcc.put(key, value, lease)
        state.leases.attach(key, lease)
    state.mvcc.compact(state.mvcc.revision)
    return state
