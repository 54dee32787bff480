"""The steps that replace a machine's store, shared by `restore`, `recover` and rejoining.

Old data is moved aside, not deleted, and each step can be repeated after an interruption.
"""

import asyncio
import os
import secrets
import tempfile
from collections.abc import Iterable
from contextlib import AbstractContextManager
from pathlib import Path

from pybernetes.cluster import directory_lock, launch, plan, run_dir
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.component.clock import SystemClock
from pybernetes.linux.files import sync_directory
from pybernetes.services.store.backup import backups
from pybernetes.services.store.storage.disk import DiskFailed

from ..machines import local
from ..systemd import service as systemd
from . import progress, stores
from .archive import Backup

REVISION_BUMP_MIN = 1_000_000


def first_revision(backup_revision: int, now_s: float) -> int:
    """Return the revision at which a restored store starts, above all that clients have seen.

    That is normally the time in microseconds. Adding only a fixed number to the backup's revision
    would repeat revisions when an archive is restored twice, or after a later one.
    """
    return max(backup_revision + REVISION_BUMP_MIN, int(now_s * 1e6))


def exclusive(data_dir: Path) -> AbstractContextManager[None]:
    """Lock a data directory against other commands and the systemd service. Raises ClusterError."""
    # Wait for the lock only if there is a systemd service, which holds it briefly as it starts.
    wait_s = directory_lock.WAIT_S if systemd.find(data_dir) else 0
    return directory_lock.held(data_dir, wait_s)


def stop_control_plane(spec: ClusterSpec) -> None:
    """Kill the supervisor and the control plane.

    Pods keep running. The next `pybernetes up` replaces the cluster's remaining processes.
    """
    if (supervisor_pid := run_dir.locked_by(spec.run)) is not None:
        launch.hand_over(spec, supervisor_pid)  # saves its settings for the next supervisor
        run_dir.end([supervisor_pid], grace_s=0)  # on SIGTERM it would stop the pods
    local.kill_control_plane(spec, plan.MACHINE)  # also kills the machine agent


def new_directory(data_dir: Path) -> Path:
    """Create a directory for the files that are replaced."""
    prefix = f"replaced.{SystemClock().now():%Y%m%dT%H%M%SZ}."
    return Path(tempfile.mkdtemp(prefix=prefix, dir=data_dir))


def set_aside(data_dir: Path, target: Path, names: Iterable[str] = ()) -> None:
    """Move the store's data and the entries `names` to `target`. Raises OSError."""
    for path in (*sorted(data_dir.glob("store-*")), *(data_dir / name for name in names)):
        if os.path.lexists(path):
            path.rename(target / path.name)
    sync_directory(target)


def write_store(spec: ClusterSpec, backup: Backup) -> None:
    """Create this machine's members of a new store, with the backup's keys."""
    members = stores.members(spec)
    if not members:
        return
    ordered = sorted(backup.keys, key=lambda record: record.mod_revision)
    revision = first_revision(backup.manifest.revision, SystemClock().now().timestamp())
    keys = ((record.key, record.value, record.lease) for record in ordered)
    state = backups.state_of(keys, backup.leases, revision)
    # The token makes a new cluster ID, so that former members cannot take part.
    cluster_token = secrets.token_hex(8)
    for member in members:
        restore_options = backups.Restore(
            name=member.name, members=member.peers, data_dir=member.directory, is_tls=True
        )
        try:
            asyncio.run(backups.write_member(state, restore_options, cluster_token))
        except DiskFailed as error:
            raise ClusterError(f"{error}; make room and run the command again") from None


def finish(spec: ClusterSpec) -> None:
    """Forget the addresses of the former servers, sync the files, and let the cluster start.

    The progress file marks the data directory as half replaced, so it is removed last.
    """
    for file in (spec.api_servers_file, local.servers_file(spec)):
        file.unlink(missing_ok=True)
    for directory, _, _ in os.walk(spec.pki):
        sync_directory(Path(directory))
    sync_directory(spec.data_dir)
    (spec.data_dir / progress.FILE).unlink()
    sync_directory(spec.data_dir)


def rejoin_advice(spec: ClusterSpec, others: str) -> str:
    """Return instructions for rejoining the other control-plane machines."""
    return (
        f"This is now the only control-plane machine. These stop their control planes once it"
        f" reaches them: {others}. To rejoin, run on each:\n\n"
        f"  {local.rejoin_command(local.own_server(spec))}\n"
    )
