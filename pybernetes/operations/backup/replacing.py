"""The steps that replace a machine's store, shared by `restore`, `recover` and `up --from`.

Each step can be repeated after an interruption. The old store is put out of the way first; see
`machines.old_control_plane`.
"""

import asyncio
import os
import secrets
from contextlib import AbstractContextManager
from pathlib import Path

from pybernetes.cluster import directory_lock
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.component.clock import SystemClock
from pybernetes.linux.files import sync_directory
from pybernetes.services.store.backup import backups
from pybernetes.services.store.storage.disk import DiskFailed

from ..machines import local
from ..store import stores
from ..systemd import service as systemd
from . import progress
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
