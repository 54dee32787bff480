"""`pybernetes up --from`: creates a new cluster from an archive, beside any others.

The copy gets free networks and ports, and the stored objects are rewritten to match (see
`relocation`). Then the volumes, the images and the store are written, and `up` starts the copy like
any stopped cluster.
"""

import socket
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import IO, Any

from pybernetes.cluster import data_dirs, mounts, networks, ports, preflight
from pybernetes.cluster.settings import ISOLATED, LOOPBACK
from pybernetes.cluster.spec import ClusterError, ClusterSpec, load, save
from pybernetes.cluster.spec_changes import reconcile
from pybernetes.cluster.validation import validate
from pybernetes.component.ids import SystemIds
from pybernetes.engine.images.store import Store
from pybernetes.linux.files import sync_directory
from pybernetes.rpc.etcd.kv_pb2 import KeyValue

from ..machines.local import new_cluster_id
from ..stop.purge import purge
from . import (
    archive,
    control_plane,
    engine_images,
    outside,
    parts,
    progress,
    reclaiming,
    relocation,
    replacing,
    restoring,
    takeover,
)

CREATION_FIELDS = ("stores", *networks.FLAGS)
"""The fields that only a new cluster can choose."""

NEW_ADDRESSES_HEADING = (
    "Besides pods, nodes, Services and their endpoints, these objects have new addresses:"
)
NEW_NAMES_HEADING = "Pods have new UIDs, so these objects have new names:"
LEFT_ALONE_HEADING = "These values were left alone, and may still mean the original's networks:"
NOT_SAVED_HEADING = (
    "Not in the archive. A node's own paths start empty, and the rest is shared with the original:"
)
FIXED_PORTS_HEADING = "Only the first cluster on this machine gets these ports on 127.0.0.1:"
SHARED_NETWORK_WARNING = (
    "Pods share the host's network, so one that listens on all addresses takes that port, and its"
    " clients, from the other copies. To prevent that, add --rootless-network isolated."
)


def create(
    directory: Path, name: str, overrides: Mapping[str, Any], location: str
) -> tuple[list[relocation.Name], list[socket.socket]]:
    """Write the data directory of a copy, or else leave none. Raises ClusterError, OSError.

    `overrides` are the ClusterSpec fields that flags set. Returns the pods to wait for, and the
    sockets that reserve the copy's networks and ports.
    """
    _require_unused(directory)
    with restoring.open_archive(location) as file:
        # First, adapt the settings and the store's records in memory.
        backup = archive.read(file, location)
        original, shared_config, _ = control_plane.decode(backup.control_plane, directory)
        spec = _spec_of_copy(original, name, overrides, backup)
        spec, reservations = _reserve_addresses(spec, overrides)
        shared_config = restoring.for_machine(shared_config, spec, original)
        # Drop the endpoints and leases of the original's control plane.
        records = takeover.restored_keys(backup.keys, spec, is_drill=False)
        report_lines = _relocate_records(records, original, spec)
        reclaiming.retain_external_storage(records)
        pods_to_await = relocation.power_off(records, spec)
        # Then write them. A failure must not remove a directory that the user has provided, which
        # may be a mount point.
        keeps_directory = directory.exists() and load(directory) is None
        directory.mkdir(parents=True, exist_ok=True, mode=0o700)
        with replacing.exclusive(directory), ExitStack() as on_failure:
            _require_unused(directory)  # again, under the lock
            on_failure.callback(purge, directory, keeps_directory=keeps_directory)
            if load(directory) is not None:  # what an interrupted attempt has left
                purge(directory, keeps_directory=True)
            preflight.check(replace(spec, simulated_config=""))
            # If this process is killed, the marker tells the next attempt that it may start over.
            marker = progress.Progress(id="", archive=location, is_replacing=True, is_new=True)
            progress.write(directory, marker)
            sync_directory(directory)
            save(spec)
            warnings = unpack(spec, file, backup.parts)
            restoring.install(spec, shared_config, replace(backup, keys=records))
            on_failure.pop_all()
    for line in report_lines:
        print(line)
    if pods_to_await and not (spec.privileged or spec.has_rootless_network):
        warnings.append(SHARED_NETWORK_WARNING)
    if not backup.parts:
        warnings.append("This is a backup, which has neither images nor the data of volumes.")
    warnings += outside.listing(NOT_SAVED_HEADING, outside.volumes(records, spec))
    warnings += outside.listing(FIXED_PORTS_HEADING, outside.host_ports(records, spec))
    for note in warnings:
        print(f"Warning: {note}")
    return pods_to_await, reservations


def _relocate_records(
    records: Sequence[KeyValue], original: ClusterSpec, spec: ClusterSpec
) -> list[str]:
    """Fit the objects to the copy in place; return what to tell the user."""
    pod_cidr = networks.private_pod_cidr(spec) if spec.has_rootless_network else spec.pod_cidr
    changes = relocation.relocate(records, original, spec, pod_cidr)
    report_lines = [f"Moved {', '.join(changes.networks)}."] if changes.networks else []
    report_lines += outside.listing(NEW_ADDRESSES_HEADING, changes.changed)
    if spec.privileged:  # the host's interfaces and containers are named after pod UIDs
        report_lines += outside.listing(
            NEW_NAMES_HEADING, relocation.renew_pod_uids(records, SystemIds().uid)
        )
    return report_lines + outside.listing(f"Warning: {LEFT_ALONE_HEADING}", changes.left)


def unpack(spec: ClusterSpec, file: IO[bytes], places: parts.Places) -> list[str]:
    """Fill a new data directory with volumes and images; return warnings. Raises ClusterError.

    `places` says which parts the archive `file` has, and where they are in it.
    """
    for number in spec.added_nodes:
        spec.added_nodes_dir.mkdir(exist_ok=True)
        (spec.added_nodes_dir / f"node-{number}").touch()
    # The helper processes that unpack the parts. `volumes` runs for every saved cluster.
    programs = []
    if "images" in places:
        programs.append("images")
    if places:
        programs.append("volumes")
    with ExitStack() as on_failure:
        if "images" in places:
            store = Store(spec.image_store)
            store.open()
            on_failure.callback(_remove_images, store, store.layers.names())
        warnings = parts.unpack(programs, spec.data_dir, file, places)
        if engine_images.PART in places:
            warnings += engine_images.load(spec, parts.Source(file.fileno(), places))
        on_failure.pop_all()
    return warnings


def _remove_images(store: Store, layers_before: set[str]) -> None:
    """Undo a failed unpacking: remove the copy's images, and the layers that were added."""
    for entry in store.images():
        store.remove(entry.image.id)
    store.layers.sweep(store.layers.names() - layers_before)


def _require_unused(directory: Path) -> None:
    """Raise ClusterError if the directory has a cluster, other than an interrupted copy."""
    marker = progress.read(directory)
    is_interrupted = marker is not None and marker.is_new
    if not is_interrupted and load(directory) is not None:
        raise ClusterError(
            f"--from: there is a cluster in {directory} already; choose another --name, start it"
            " with `pybernetes up`, or delete it with `pybernetes down --purge`"
        )


def _spec_of_copy(
    original: ClusterSpec, name: str, overrides: Mapping[str, Any], backup: archive.Backup
) -> ClusterSpec:
    """Return the archive's settings without those of its machine, changed by flags."""
    if original.machine:
        raise ClusterError(
            "--from: this is the backup of a multi-machine cluster; use `pybernetes restore --copy`"
        )
    spec = replace(
        original,
        name=name,
        cluster_id=new_cluster_id(),  # so that the copy cannot replace the original's archives
        context=data_dirs.context_of(original.data_dir),
        api_address=LOOPBACK,
        api_port=ports.free_port(),
        load_balancer_cidr="",
        backup_to="",
        docker_login="",
        mounts="" if mounts.has_whole_host(original.mounts) else original.mounts,
        etcd_servers="",
        stores=original.stores or 1,
        privileged=preflight.is_privileged() and original.runtime != "fake",
    )
    if engine_images.PART in backup.parts:  # Docker and containerd always use images
        spec = replace(spec, images="always")
    if original.privileged and not spec.privileged:
        spec = replace(spec, rootless_network=ISOLATED, runtime="process", no_masquerade="")
    creation_overrides = {field: overrides[field] for field in overrides.keys() & CREATION_FIELDS}
    spec = replace(spec, **creation_overrides)
    # The other flags are treated as if they changed an existing cluster.
    spec = reconcile(spec, replace(spec, **overrides), frozenset(overrides))
    if "images" in backup.parts and (spec.runtime != "process" or spec.images == "never"):
        raise ClusterError("--from: the archive's images need the process runtime, with images")
    if lost_nodes := set(original.node_numbers) - set(spec.node_numbers):
        node_name = original.node_name(min(lost_nodes))
        raise ClusterError(f"--from: the copy needs the node {node_name}; remove it afterwards")
    return spec


def _reserve_addresses(
    spec: ClusterSpec, overrides: Mapping[str, Any]
) -> tuple[ClusterSpec, list[socket.socket]]:
    """Choose networks and ports; return the spec with them, and the sockets that reserve them."""
    given_networks = overrides.keys() & networks.FLAGS.keys()
    validate(spec)
    preflight.check_flags(spec, overrides)
    preflight.require_mount_sources(spec)  # the archive's may be of another machine
    # The ranks are times of last use, and the earliest wins. The archive's own networks rank
    # first, so no address changes if they are free.
    ranks = {**data_dirs.networks_last_used(), spec.pod_cidr: -1.0}
    spec, reservations = networks.choose(spec, given_networks, data_dirs.cidrs_taken(), ranks)
    spec = replace(spec, has_own_pod_cidr="pod_cidr" in given_networks)
    has_api_port = ports.take(spec.api_port, reservations, spec.api_address)
    if not has_api_port and "api_port" not in overrides:
        spec = replace(spec, api_port=ports.free_port(claims=reservations))
    return replace(spec, ports=ports.choose(spec, claims=reservations)), reservations
