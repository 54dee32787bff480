"""`pybernetes restore`: checks an archive and the machine, then replaces the data directory."""

import asyncio
import secrets
import shutil
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from .. import control_plane_files, launch, leftovers, networks, ports, preflight
from ..control_plane_files import COPIES, Shared
from ..spec import EXTERNAL_ETCD, ClusterError, ClusterSpec, load, save, validate
from . import (
    archive,
    control_plane,
    destinations,
    etcd,
    history,
    progress,
    replacing,
    retention,
    settings,
    stores,
)
from .archive import Backup
from .destinations import PARTIAL, sync_directory
from .progress import Progress

KEPT = (
    *("name", "ports", "api_address", "api_port", "runtime", "cri_socket", "transport"),
    *("backup_to", "backup_interval", "backup_keep", "provider_id"),
)
"""The fields of a stopped cluster's spec that describe its machine, and that a restore keeps."""
ETCD_FILES = {"ca.crt": "etcd_cafile", "client.crt": "etcd_certfile", "client.key": "etcd_keyfile"}
ETCD_PKI = f"pki/{EXTERNAL_ETCD}/"
REPLACED = ("pki", COPIES, "kubeconfig", f"run/{launch.FILE}", retention.ID_FILE, history.FILE)
"""Set aside with the store. A new backup ID keeps retention away from earlier archives."""


def restore(directory: Path, name: str, location: str, given: Mapping[str, Any]) -> ClusterSpec:
    """Restore an archive; return the cluster, which is not started. Raises ClusterError, OSError.

    `given` are the fields of ClusterSpec that the user asked for, and the files of ETCD_FILES.
    """
    old = load(directory)
    if old is not None:
        _refuse_running(old)
    backup = read(location, old)
    original, shared = control_plane.decode(backup.control_plane, directory)
    shared = _with_etcd(shared, given)
    spec = _checked(restored_spec(replace(original, name=name), old, given))
    manifest = backup.manifest
    print(f"Verified the backup of {manifest.time}: {len(backup.keys)} keys.", flush=True)
    with replacing.exclusive(directory):
        earlier = progress.read(directory) or Progress(secrets.token_hex(16), location)
        if spec.etcd_servers:
            asyncio.run(_load_etcd(spec, shared, backup, earlier))
        progress.write(directory, Progress(earlier.id, location, is_replacing=True))
        sync_directory(directory)
        if old is not None:
            _set_aside(old)
        save(spec)  # first: a directory with other files but no cluster.json is refused
        spec = _install(spec, shared)
        save(spec)
        replacing.write_store(spec, backup)
        replacing.finish(spec)
    if original.backup_to and not spec.backup_to:
        print("The backup schedule is not restored; set it with `pybernetes up --backup-to`.")
    return spec


def read(location: str, spec: ClusterSpec | None) -> Backup:
    """Verify and load an archive, with the S3 credentials of `spec` if this process has none."""
    if spec is not None:
        settings.default_to_saved_credentials(spec)
    place, name = destinations.split(location)
    if not name:
        raise ClusterError(f"{location}: name one archive")
    with destinations.destination(place).open(name) as file:
        return archive.read(file, location)


def restored_spec(
    original: ClusterSpec, old: ClusterSpec | None, given: Mapping[str, Any]
) -> ClusterSpec:
    """Return the spec of a restored cluster: the backup's, then the stopped one's, then flags."""
    spec = replace(original, backup_to="", etcd_servers="", store_member="", store_peers="")
    if old is not None:
        spec = replace(spec, **{name: getattr(old, name) for name in KEPT})
    stores = 0 if given.get("etcd_servers") else (old and old.stores) or original.stores or 1
    if "stores" in given and not stores:
        raise ClusterError("--stores cannot be used with --etcd-servers")
    flags = {name: value for name, value in given.items() if name not in ETCD_FILES.values()}
    return replace(replace(spec, stores=stores), **flags)


def _refuse_running(spec: ClusterSpec) -> None:
    if leftovers.locked_by(spec.run) is not None or leftovers.living(spec.run):
        raise ClusterError(
            f"{spec.data_dir}: this cluster is running; stop it with `pybernetes down` first"
        )


def _set_aside(old: ClusterSpec) -> None:
    _refuse_running(old)  # again: from now on `up` refuses to start it
    kept = replacing.new_directory(old.data_dir)
    shutil.copy(old.data_dir / "cluster.json", kept)
    replacing.set_aside(old.data_dir, kept, REPLACED)
    print(f"What the backup replaces is kept in {kept}")


async def _load_etcd(spec: ClusterSpec, shared: Shared, backup: Backup, run: Progress) -> None:
    """Load the external etcd. A failure leaves the data directory's cluster as it was."""
    with TemporaryDirectory(PARTIAL, "etcd.", spec.data_dir) as scratch:
        staged = control_plane_files.install(replace(spec, data_dir=Path(scratch)), shared)
        servers = stores.servers(replace(staged, etcd_servers=spec.etcd_servers))
        async with etcd.connect(servers) as store:
            await store.require_empty(run.id)
            progress.write(spec.data_dir, run)
            await store.load(run.id, backup.keys, backup.leases)


def _checked(spec: ClusterSpec) -> ClusterSpec:
    """Choose ports, and raise ClusterError if `up` would refuse to start the cluster here."""
    validate(spec)
    if spec.privileged and not preflight.is_privileged():
        raise ClusterError("the backup is of a cluster that needs root; restore it as root")
    for name in networks.FLAGS:
        try:
            networks.reserve(name, getattr(spec, name)).close()
        except ClusterError:
            raise ClusterError(
                f"the backup's network {getattr(spec, name)} belongs to a running cluster (see"
                " `pybernetes list`): stop that cluster, or restore on another machine"
            ) from None
    spec = replace(spec, ports=ports.choose(spec))
    preflight.check(replace(spec, simulated_config=""))
    return spec


def _with_etcd(shared: Shared, given: Mapping[str, Any]) -> Shared:
    """Replace the certificates for the backed-up cluster's etcd with those of the flags."""
    files = {name: data for name, data in shared.files.items() if not name.startswith(ETCD_PKI)}
    for name, flag in ETCD_FILES.items():
        if flag in given:
            files[ETCD_PKI + name] = Path(given[flag]).read_bytes()
    return replace(shared, files=files)


def _install(spec: ClusterSpec, shared: Shared) -> ClusterSpec:
    """Write the CAs, keys and settings. The spec already has the values of `shared.settings`."""
    paths = {"scheduler_config": shared.settings.get("scheduler_config", "")}
    spec = control_plane_files.install(spec, replace(shared, settings=paths))
    has_file = control_plane.SIMULATED_CONFIG in shared.files
    file = spec.data_dir / control_plane.SIMULATED_CONFIG
    return replace(spec, simulated_config=str(file) if has_file else "")
