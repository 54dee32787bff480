"""A copy of all objects of an in-process cluster, from which new clusters start.

Clusters that run at the same time need different networks and directories, so a restore replaces
those in the stored objects: cluster IP 127.96.3.4 may become 127.97.3.4.
"""

import hashlib
import re
from collections.abc import Callable, Mapping
from dataclasses import field
from datetime import timedelta
from pathlib import Path

from pybernetes.cluster import plan
from pybernetes.cluster.spec import ClusterError, ClusterSpec, marked_nodes
from pybernetes.component.clock import cluster_clock
from pybernetes.component.timers import MovableClock
from pybernetes.operations.backup import etcd, stores
from pybernetes.primitives.dataclass import dataclass
from pybernetes.services.store.backup import backups
from pybernetes.services.store.core.key_value import KeyValue, key_value
from pybernetes.services.store.core.mvcc import Mvcc
from pybernetes.services.store.core.state import State


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The objects and settings of a cluster at one moment; it stays valid after the cluster stops.

    It holds neither running processes nor the files of volumes.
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


async def take(spec: ClusterSpec, namespace: str = "default") -> Snapshot:
    """Return a snapshot of a running in-process cluster; settle it first. Raises ClusterError."""
    if marked_nodes(spec.added_nodes_dir):
        raise ClusterError("snapshot: cannot hold the nodes that the autoscaler has added")
    async with etcd.connect(stores.servers(spec)) as store:
        records = tuple(
            [
                key_value(e.key, e.value, e.create_revision, e.mod_revision, e.version, e.lease)
                async for page in store.pages(etcd.REGISTRY)
                for e in page
            ]
        )
        leases = await store.time_to_live({each.lease for each in records} - {0})
    keys = {name: (spec.pki / name).read_bytes() for name in plan.SHARED_KEYS}
    offset = clock.offset if isinstance(clock := cluster_clock(), MovableClock) else timedelta()
    return Snapshot(namespace, spec, store.revision, records, leases, keys, offset)


def key_cache(snapshot: Snapshot, parent: Path) -> Path:
    """Return the directory for the certificates of the snapshot's CA."""
    directory = parent / hashlib.sha256(snapshot.keys["ca.crt"]).hexdigest()[:16]
    if not directory.exists():
        parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        directory.mkdir(mode=0o700)
        for name, content in snapshot.keys.items():
            (directory / name).write_bytes(content)
    return directory


async def restore(snapshot: Snapshot, spec: ClusterSpec) -> None:
    """Write the data directory of a new cluster's store."""
    move = relocation(snapshot.spec, spec)
    records = [_changed(each, move) for each in snapshot.records]
    state = State(Mvcc.restore(snapshot.revision, snapshot.revision, iter(records), iter(())))
    for lease, ttl_s in snapshot.leases.items():
        state.leases.grant(lease, ttl_s, 0)
    name = plan.member_name(spec, 1)
    members = plan.initial_cluster(spec)
    member = backups.Restore(name=name, members=members, data_dir=spec.data_dir / name, is_tls=True)
    await backups.write_member(state, member, "")


def relocation(old: ClusterSpec, new: ClusterSpec) -> Callable[[bytes], bytes]:
    """Return a function that moves the addresses and paths in a text to another cluster."""

    def network(cidr: str) -> bytes:
        return cidr.removesuffix("0.0/16").encode()

    prefixes = {
        network(old.pod_cidr): network(new.pod_cidr),
        network(old.service_cidr): network(new.service_cidr),
    }
    addresses = re.compile(rb"127\.(?<![\d.]127\.)\d+\.(?=\d+\.\d)")
    old_dir, new_dir = (f"{each.data_dir}/".encode() for each in (old, new))

    def move(text: bytes) -> bytes:
        moved = addresses.sub(lambda found: prefixes.get(found[0], found[0]), text)
        return moved.replace(old_dir, new_dir)

    return move


def _changed(record: KeyValue, change: Callable[[bytes], bytes]) -> KeyValue:
    if change(record.wire) == record.wire:
        return record
    revisions = record.create_revision, record.mod_revision, record.version
    return key_value(change(record.key), change(record.value), *revisions, record.lease)
