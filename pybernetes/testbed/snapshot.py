"""A copy of all objects of an in-process cluster, from which new clusters start.

A snapshot with volumes also has an archive in the format of `pybernetes save`. On restore, the
addresses and paths in the objects are changed to those of the new cluster, as `up --from` does.
"""

import asyncio
import hashlib
import warnings
from collections.abc import Callable, Mapping
from dataclasses import field
from datetime import timedelta
from pathlib import Path

from pybernetes.cluster import fault_record, plan, platforms
from pybernetes.cluster.pki import layout
from pybernetes.cluster.spec import ClusterError, ClusterSpec, marked_nodes
from pybernetes.component.clock import cluster_clock
from pybernetes.component.timers import MovableClock
from pybernetes.operations.backup import archive, copying, destinations, saving
from pybernetes.operations.backup.relocation import relocation
from pybernetes.operations.store import etcd, stores
from pybernetes.primitives.dataclass import dataclass
from pybernetes.services.store.backup import backups
from pybernetes.services.store.core.key_value import KeyValue, key_value
from pybernetes.services.store.core.mvcc import Mvcc
from pybernetes.services.store.core.state import State


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The objects and settings of a cluster at one moment; it stays valid after the cluster stops.

    It holds no running processes, and the files of volumes only if it has an `archive`.
    """

    namespace: str
    """The namespace in which it was taken."""
    spec: ClusterSpec = field(repr=False)
    """The settings of its cluster."""
    revision: int
    records: tuple[KeyValue, ...] = field(repr=False)
    """The store's keys and values."""
    leases: Mapping[int, int] = field(repr=False)
    """The remaining seconds of the store's leases, by ID."""
    keys: Mapping[str, bytes] = field(repr=False)
    """The CA and the service account key, so that stored certificates and tokens stay valid."""
    clock_offset: timedelta = field(repr=False)
    """How far the cluster's clock was ahead; that of a copy starts as far ahead."""
    archive: Path | None = None
    """The file with its volumes and images, which `pybernetes up --from` accepts too."""
    is_in_process: bool = field(default=True, repr=False)


async def take(spec: ClusterSpec, namespace: str = "default", file: Path | None = None) -> Snapshot:
    """Return a snapshot of a running cluster. Raises ClusterError.

    The caller should first wait until the cluster's components have no work left. With `file`, the
    cluster's volumes and images are saved there.
    """
    if marked_nodes(spec.added_nodes_dir):
        raise ClusterError("snapshot: cannot hold the nodes that the autoscaler has added")
    if faults := fault_record.read(spec).faults:
        raise ClusterError(f"snapshot: cannot hold a node fault: {faults[0].describe()}; heal it")
    if file is None:
        async with etcd.connect(stores.servers(spec)) as store:
            stored = [record async for page in store.pages(etcd.REGISTRY) for record in page]
            # The lease ID 0 means that a key has no lease.
            leases = await store.time_to_live({record.lease for record in stored} - {0})
        revision = store.revision
    else:
        platforms.require_linux("a snapshot with volumes")
        backup = await asyncio.to_thread(_save, spec, file)
        stored = backup.keys
        leases = backup.leases
        revision = backup.manifest.revision
    records = tuple(
        key_value(
            record.key,
            record.value,
            record.create_revision,
            record.mod_revision,
            record.version,
            record.lease,
        )
        for record in stored
    )
    keys = {name: (spec.pki / name).read_bytes() for name in layout.SHARED_KEYS}
    clock = cluster_clock()
    offset = clock.offset if isinstance(clock, MovableClock) else timedelta()
    return Snapshot(
        namespace=namespace,
        spec=spec,
        revision=revision,
        records=records,
        leases=leases,
        keys=keys,
        clock_offset=offset,
        archive=file,
    )


def _save(spec: ClusterSpec, path: Path) -> archive.Backup:
    saving.save_whole(spec, destinations.Directory(path.parent), path.name, is_down=False)
    with path.open("rb") as file:
        return archive.read(file, str(path))


def _unpack(spec: ClusterSpec, path: Path) -> None:
    with path.open("rb") as file:
        for note in copying.unpack(spec, file, archive.read(file, str(path)).parts):
            warnings.warn(note, stacklevel=1)


def key_cache(snapshot: Snapshot, parent: Path) -> Path:
    """Return a directory below `parent` that has the snapshot's keys, creating it if needed.

    Clusters with the same CA share it, as a cache for their certificates.
    """
    directory = parent / hashlib.sha256(snapshot.keys["ca.crt"]).hexdigest()[:16]
    if not directory.exists():
        parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        directory.mkdir(mode=0o700)
        for name, content in snapshot.keys.items():
            (directory / name).write_bytes(content)
    return directory


async def restore(snapshot: Snapshot, spec: ClusterSpec) -> None:
    """Write the store, the volumes and the images of a new cluster. Raises ClusterError."""
    if snapshot.archive is not None:
        await asyncio.to_thread(_unpack, spec, snapshot.archive)
    relocate = relocation(snapshot.spec, spec)
    records = [_rewrite_record(record, relocate) for record in snapshot.records]
    mvcc = Mvcc.restore(
        snapshot.revision, compact_revision=snapshot.revision, base=iter(records), history=iter(())
    )
    state = State(mvcc)
    for lease, ttl_s in snapshot.leases.items():
        state.leases.grant(lease, ttl_s, 0)
    name = plan.member_name(spec, 1)  # the first store member
    members = plan.initial_cluster(spec)
    member = backups.Restore(name=name, members=members, data_dir=spec.data_dir / name, is_tls=True)
    await backups.write_member(state, member, token="")


def _rewrite_record(record: KeyValue, change: Callable[[bytes], bytes]) -> KeyValue:
    """Return a record with a replacement applied to its key and its value."""
    if change(record.wire) == record.wire:  # `wire` is the whole encoded record
        return record
    revisions = record.create_revision, record.mod_revision, record.version
    return key_value(change(record.key), change(record.value), *revisions, record.lease)
