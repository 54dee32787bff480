"""Frees the directory of a local PV that was deleted while its node did not exist.

Normally a finalizer keeps such a PV until its node agent has removed the directory. A removed node
may never return, so its PVs are let go, and each leaves a *record*: a key in one ConfigMap, whose
value is the node's name. When the node returns, the record becomes a released PV again, which the
agent cleans up as usual.

The record is the only proof of a deletion. A directory that merely has no PV is never removed: its
PV may have had the policy Retain, or be missing from a restored backup.
"""

from collections.abc import Iterator, Sequence
from pathlib import PurePosixPath
from typing import Final

from pybernetes.api.core_v1 import ConfigMap, Node, PersistentVolume
from pybernetes.contracts import local_volumes
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import volumes

from ..actions import Action, Create, Patch
from .provisioning import local_source

NAMESPACE: Final = "kube-system"
NAME: Final = "pybernetes-deleted-volumes"
RECORDS_MAX: Final = 3_000
"""So many fit into a ConfigMap, even with the longest names. Further PVs leave their files."""


class Records(ConfigMap, frozen=True):
    """The ConfigMap of the records; a separate type gives it its own informer."""


@dataclass(frozen=True, slots=True)
class Returned:
    """The inputs for the record of a PV whose node exists again."""

    name: str
    node: Node
    records: Records
    volumes: Sequence[PersistentVolume]
    """All PVs. They and the records are read from the API server, not from a cache."""


def reconcile_volume(
    pv: PersistentVolume, records: Records | None, *, has_node: bool
) -> Iterator[Action]:
    """Let a deleted PV go if its node is gone, and keep a record only of data to delete."""
    meta = pv.metadata
    is_abandoned = not has_node and _awaits_agent(pv)
    if not _has_data_to_delete(pv):
        yield from _forget_rescued(records, pv)
    elif is_abandoned:
        yield from _record(records, pv)
    # The finalizer goes last, so that a crash cannot lose the record.
    if is_abandoned:
        remaining = [name for name in meta.finalizers if name != local_volumes.FINALIZER]
        yield Patch(pv, {"metadata": {"finalizers": remaining or None}})


def reconcile_returned(observed: Returned) -> Iterator[Action]:
    """Hand a directory over to its node's agent, unless a user has made a new PV for its files."""
    name = observed.name
    if observed.records.data.get(name) != observed.node.metadata.name:
        return
    if not any(name in _directory_names(pv) for pv in observed.volumes):
        yield Create(PersistentVolume, _released_pv(name, observed.node))
    yield _forget(observed.records, name)


def _awaits_agent(pv: PersistentVolume) -> bool:
    meta = pv.metadata
    return (
        meta.deletion_timestamp is not None
        and volumes.PROVISIONED_BY in meta.annotations
        and local_volumes.FINALIZER in meta.finalizers
        and well_known.PV_FINALIZER not in meta.finalizers  # the PV is no longer in use
    )


def _has_data_to_delete(pv: PersistentVolume) -> bool:
    """Return whether a node agent would now remove a PV's directory."""
    return (
        _awaits_agent(pv)
        and pv.spec.persistent_volume_reclaim_policy == "Delete"
        and pv.spec.local is not None
        and _path_of(pv).parts[-2:] == (local_volumes.DIRECTORY, pv.metadata.name)
        and not _path_of(pv).is_relative_to(local_volumes.SIMULATED_ROOT)
    )


def _directory_names(pv: PersistentVolume) -> tuple[str, ...]:
    """Return the names of the directories in which a PV may have files."""
    return (pv.metadata.name, *_path_of(pv).parts)


def _path_of(pv: PersistentVolume) -> PurePosixPath:
    source = pv.spec.local or pv.spec.host_path
    return PurePosixPath(source.path if source else "")


def _record(records: Records | None, pv: PersistentVolume) -> Iterator[Action]:
    data = {pv.metadata.name: pv.metadata.labels[local_volumes.NODE]}
    if records is None:
        yield Create(Records, {"metadata": {"name": NAME, "namespace": NAMESPACE}, "data": data})
    elif pv.metadata.name not in records.data and len(records.data) < RECORDS_MAX:
        yield Patch(records, {"data": data}, is_versioned=False)  # the other keys do not matter


def _forget_rescued(records: Records | None, pv: PersistentVolume) -> Iterator[Action]:
    """Drop the record of files that have a PV again, or whose PV's policy has changed."""
    if records is None:
        return
    for name in sorted(records.data.keys() & _directory_names(pv)):
        yield _forget(records, name)


def _forget(records: Records, name: str) -> Action:
    return Patch(records, {"data": {name: None}}, is_versioned=False)


def _released_pv(name: str, node: Node) -> Json:
    """Return a PV that no PVC can bind, because it names a PVC's UID that does not exist."""
    return {
        "metadata": {
            "name": name,
            "labels": {local_volumes.NODE: node.metadata.name},
            "annotations": {volumes.PROVISIONED_BY: local_volumes.PROVISIONER},
            "finalizers": [local_volumes.FINALIZER],
        },
        "spec": {
            "capacity": {"storage": "1"},
            "accessModes": ["ReadWriteOnce"],
            "persistentVolumeReclaimPolicy": "Delete",
            "claimRef": {"namespace": NAMESPACE, "name": NAME, "uid": "deleted"},
            **local_source(name, node),
        },
    }
