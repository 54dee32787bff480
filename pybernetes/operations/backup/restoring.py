"""`pybernetes restore`: checks an archive and the machine, then replaces the data directory.

`backed_up` is the spec in the archive, and `existing` that of the stopped cluster in the data
directory, if there is one.
"""

import asyncio
import secrets
import shutil
from collections.abc import Mapping
from contextlib import AbstractContextManager
from dataclasses import replace
from pathlib import Path
from typing import IO, Any

from pybernetes.cluster import backup_history, hints, launch, networks, ports, preflight, run_dir
from pybernetes.cluster.spec import EXTERNAL_ETCD, ClusterError, ClusterSpec, load, save
from pybernetes.cluster.validation import validate
from pybernetes.component.clock import SystemClock
from pybernetes.component.config import environment_prefix
from pybernetes.linux.files import sync_directory
from pybernetes.linux.temporary import temporary_directory
from pybernetes.primitives.dataclass import dataclass

from ..machines import control_plane_files, local, old_control_plane, peers, roster
from ..machines.control_plane_files import COPIES, Shared
from ..machines.core import Machines
from ..store import etcd, external_etcd, stores
from ..systemd import service as systemd
from . import (
    archive,
    control_plane,
    destinations,
    locations,
    ownership,
    progress,
    reclaiming,
    replacing,
    settings,
    takeover,
)
from .archive import Backup
from .destinations import PARTIAL
from .progress import Progress

ETCD_PKI = f"pki/{EXTERNAL_ETCD}/"
REPLACED_ENTRIES = (
    "pki",
    COPIES,
    "kubeconfig",
    f"run/{launch.FILE}",
    backup_history.FILE,
    ownership.ID_FILE,
    local.ROSTER,
    local.JOINING,
    local.REMOVED,
)
"""The entries of the data directory that a restore moves aside, together with the store.

They include the backup ID: with a new one, retention does not delete the earlier archives.
"""
NODE_VARIABLE_PREFIXES = tuple(
    environment_prefix(f"pybernetes-{service}") for service in control_plane.NODE_SERVICES
)
"""The prefixes of the environment variables that configure the services of one machine's nodes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """The arguments of `restore`."""

    location: str
    name: str
    given: Mapping[str, Any]
    """The ClusterSpec fields that were set by flags."""
    etcd_files: Mapping[str, Path]
    """The TLS files for an external etcd that were named by flags."""
    replaces: bool
    """--replace: take the place of control-plane machines that still respond."""
    is_drill: bool
    """--copy: create an independent cluster, with new CAs and no other machines."""


def restore(directory: Path, request: Request) -> ClusterSpec:
    """Restore an archive; return the cluster, not yet started. Raises ClusterError, OSError."""
    existing = load(directory)
    if existing is not None:
        _refuse_running(existing)
    backup = read(request.location, existing)
    backed_up, shared_config, machines = control_plane.decode(backup.control_plane, directory)
    spec = takeover.restored_spec(replace(backed_up, name=request.name), existing, request.given)
    if request.is_drill:
        cluster_id = local.new_cluster_id() if spec.cluster_id else spec.cluster_id
        spec = replace(spec, backup_to="", cluster_id=cluster_id)
    if spec.machine:
        spec = _with_machine_identity(spec, backed_up, existing, machines, request)
    earlier_specs = (backed_up, existing or backed_up)  # the new epoch must be higher than theirs
    spec = takeover.new_epoch(spec, earlier_specs, now_s=SystemClock().now().timestamp())
    spec = _check_and_choose_ports(replace(spec, store_member=spec.machine))
    shared_config = _files_to_install(shared_config, spec, backed_up, request)
    other_servers = peers.servers(spec, machines, roster.saved_copy(existing) if existing else {})
    if not (request.is_drill or request.replaces):
        _refuse_responding(other_servers)
    print(f"Verified the backup of {backup.manifest.time}: {len(backup.keys)} keys.", flush=True)
    records = takeover.restored_keys(backup.keys, spec, is_drill=request.is_drill)
    if request.is_drill:
        reclaiming.retain_external_storage(records)
    backup = replace(backup, keys=records)
    with replacing.exclusive(directory):
        if existing is not None:
            _refuse_running(existing)  # it may have been started since the first check
        systemd.stop(directory)  # the unit stays stopped until `up` gives it the restored settings
        spec = _replace_cluster(spec, existing, shared_config, backup, request)
    if request.is_drill:
        print("This cluster is a drill: it has new CAs and keys, and knows no other machine.")
    elif other_servers:
        print(replacing.rejoin_advice(spec, peers.describe(other_servers)))
    if backed_up.etcd_servers and not spec.etcd_servers:
        print("The cluster now uses the built-in store, not etcd.")
    if backed_up.backup_to and not spec.backup_to:
        note = "The backup schedule is not restored; set it with `pybernetes up --backup-to`."
        print(hints.for_cluster(note, directory))
    return spec


def read(location: str, spec: ClusterSpec | None) -> Backup:
    """Verify and load an archive, with the S3 credentials of `spec` if this process has none."""
    if spec is not None:
        settings.default_to_saved_credentials(spec)
    with open_archive(location) as file:
        backup = archive.read(file, location)
    if backup.parts:
        raise ClusterError(
            f"{location}: `restore` would leave out this archive's volumes and images; use"
            " `pybernetes up --from`"
        )
    return backup


def open_archive(location: str) -> AbstractContextManager[IO[bytes]]:
    """Return an archive as a file. Raises ClusterError, OSError."""
    directory, name = locations.split(location)
    if not name:
        raise ClusterError(f"{location}: name one archive")
    return destinations.destination(directory).open(name)


def _with_machine_identity(
    spec: ClusterSpec,
    backed_up: ClusterSpec,
    existing: ClusterSpec | None,
    machines: Machines,
    request: Request,
) -> ClusterSpec:
    """Choose the address, name and subnet of a multi-machine cluster's restored machine."""
    existing_machine = existing if existing is not None and existing.machine else None
    if existing_machine is None:  # this data directory was not part of a multi-machine cluster
        spec = replace(spec, ports={})
        if "api_address" not in request.given and not _has_local_address(spec):
            spec = replace(spec, api_address=networks.default_address())
    name = request.given.get("machine", existing_machine.machine if existing_machine else "")
    subnet = existing_machine.first_subnet if existing_machine else 0
    # If the backup lists no machines, the only known one is the machine that wrote it.
    machines = machines or {"": takeover.only_machine(backed_up)}
    spec = takeover.as_machine(spec, machines, name, local.default_name(), subnet)
    is_backed_up_machine = (
        spec.machine == backed_up.machine and spec.api_address == backed_up.api_address
    )
    if is_backed_up_machine and not existing_machine:
        return replace(spec, provider_id=backed_up.provider_id)
    return spec


def _has_local_address(spec: ClusterSpec) -> bool:
    """Return whether the API server's address is one of this machine's, other than loopback."""
    try:
        preflight.check_address(spec, "--api-address")
    except ClusterError:
        return False
    return not spec.api_address.startswith("127.")


def _refuse_running(spec: ClusterSpec) -> None:
    if run_dir.supervisor_pid(spec.run) is not None or run_dir.running_pids(spec.run):
        raise ClusterError(
            f"{spec.data_dir}: this cluster is running; stop it with `pybernetes down` first"
        )


def _refuse_responding(others: Mapping[str, str]) -> None:
    if live_servers := peers.responding(others):
        raise ClusterError(
            f"control-plane machines of this cluster still respond: {peers.describe(live_servers)}."
            " Nothing was changed. Add one of:\n"
            "  --copy     for a drill: an independent cluster, which never contacts them\n"
            "  --replace  to stop their control planes, and put the backup in the cluster's place"
        )


def _check_and_choose_ports(spec: ClusterSpec) -> ClusterSpec:
    """Choose ports, and raise ClusterError if `up` would refuse to start the cluster here."""
    validate(spec)
    if spec.privileged and not preflight.is_privileged():
        raise ClusterError("the backup is of a cluster that needs root; restore it as root")
    for name in networks.FLAGS:  # pod_cidr and service_cidr; reserving one tests that it is free
        try:
            networks.reserve(name, networks.cidr_on_host(spec, name)).close()
        except ClusterError:
            raise ClusterError(
                f"the backup's network {getattr(spec, name)} belongs to a running cluster (see"
                " `pybernetes list`): stop that cluster, or restore on another machine"
            ) from None
    spec = replace(spec, ports=ports.choose(spec))
    # The simulated nodes' configuration file is not installed yet, so it cannot be checked.
    preflight.check(replace(spec, simulated_config=""))
    return spec


def _files_to_install(
    shared_config: Shared, spec: ClusterSpec, backed_up: ClusterSpec, request: Request
) -> Shared:
    """Return the files and variables to install: those that fit this machine and its store."""
    dropped_prefix = "pki/" if request.is_drill else ETCD_PKI
    shared_config = for_machine(shared_config, spec, backed_up, dropped_prefix)
    etcd_file_contents = external_etcd.check(spec, saved=spec, files=request.etcd_files)
    if spec.etcd_servers.startswith("https:"):
        for name in external_etcd.FLAGS:
            shared_config.files[ETCD_PKI + name] = (
                etcd_file_contents.get(name) or (spec.etcd_pki / name).read_bytes()
            )
    return shared_config


def for_machine(
    shared_config: Shared, spec: ClusterSpec, backed_up: ClusterSpec, dropped_prefix: str = ETCD_PKI
) -> Shared:
    """Return `shared_config` without the files whose names start with `dropped_prefix`.

    If another machine wrote the backup, the variables that configure its nodes are left out too.
    """
    files = {
        name: data
        for name, data in shared_config.files.items()
        if not name.startswith(dropped_prefix)
    }
    variables = shared_config.environment
    if backed_up.machine not in ("", spec.machine):
        variables = {
            name: value
            for name, value in variables.items()
            if not name.startswith(NODE_VARIABLE_PREFIXES)
        }
    # The spec already has the values of the other settings.
    paths = {"scheduler_config": shared_config.settings.get("scheduler_config", "")}
    return Shared(paths, variables, files)


def _replace_cluster(
    spec: ClusterSpec,
    existing: ClusterSpec | None,
    shared_config: Shared,
    backup: Backup,
    request: Request,
) -> ClusterSpec:
    """Put the backup in place. Until that is complete, a marker file keeps the cluster down."""
    # If an earlier restore was interrupted, reuse the ID in its marker file. An external etcd must
    # be empty, unless its keys were written under the same ID.
    earlier = progress.read(spec.data_dir) or Progress(secrets.token_hex(16), request.location)
    if spec.etcd_servers:
        asyncio.run(_load_etcd(spec, shared_config, backup, earlier))
    marker = Progress(earlier.id, request.location, is_replacing=True, is_drill=request.is_drill)
    progress.write(spec.data_dir, marker)
    sync_directory(spec.data_dir)
    if existing is not None:
        _set_aside(existing)
    save(spec)  # first: a directory with other files but no cluster.json is refused
    return install(spec, shared_config, backup)


def install(spec: ClusterSpec, shared_config: Shared, backup: Backup) -> ClusterSpec:
    """Write the shared files, the spec and the store, and allow the cluster to start."""
    spec.pki.mkdir(exist_ok=True, mode=0o700)  # otherwise `up` would treat the cluster as new
    spec = control_plane_files.install(spec, shared_config)
    has_simulated_config = control_plane.SIMULATED_CONFIG in shared_config.files
    simulated_config = spec.data_dir / control_plane.SIMULATED_CONFIG
    spec = replace(spec, simulated_config=str(simulated_config) if has_simulated_config else "")
    save(spec)
    replacing.write_store(spec, backup)
    replacing.finish(spec)
    return spec


def _set_aside(existing: ClusterSpec) -> None:
    _refuse_running(existing)  # recheck: from here on, `up` refuses to start the cluster
    replaced_dir = old_control_plane.new_directory(existing.data_dir)
    shutil.copy(existing.data_dir / "cluster.json", replaced_dir)
    old_control_plane.set_aside(existing.data_dir, replaced_dir, REPLACED_ENTRIES)
    print(f"What the backup replaces is kept in {replaced_dir}")


async def _load_etcd(
    spec: ClusterSpec, shared_config: Shared, backup: Backup, marker: Progress
) -> None:
    """Load the external etcd. A failure leaves the data directory's cluster as it was."""
    with temporary_directory(prefix="etcd.", suffix=PARTIAL, parent=spec.data_dir) as scratch:
        staged = control_plane_files.install(replace(spec, data_dir=scratch), shared_config)
        async with etcd.connect(stores.servers(staged)) as store:
            await store.require_empty(marker.id)
            progress.write(spec.data_dir, marker)
            await store.load(marker.id, backup.keys, backup.leases)
