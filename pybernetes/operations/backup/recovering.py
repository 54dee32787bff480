"""`pybernetes recover`: a new store from one survivor's data, like etcd's --force-new-cluster.

It is for a store that has lost its quorum for good. This machine's data is first saved as an
archive, and the new store is written from that, so an interrupted recovery can be run again.
"""

import secrets
import shutil
import sys
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from pybernetes.cluster.spec import ClusterError, ClusterSpec, save
from pybernetes.component.clock import SystemClock
from pybernetes.linux.files import sync_directory
from pybernetes.machinery import timestamps
from pybernetes.services.store.backup.offline import Replayed

from ..machines import local, old_control_plane, peers, roster
from ..store import etcd, stores
from ..systemd import service as systemd
from . import progress, replacing, restoring, saving, takeover
from .destinations import SUFFIX, Directory
from .progress import Progress

ARCHIVE_NAME = f"survivor{SUFFIX}"


def recover(spec: ClusterSpec, *, is_confirmed: bool) -> ClusterSpec:
    """Replace the store; return the cluster, whose services are stopped. Raises ClusterError."""
    # A fenced machine may still recover, so the membership check ignores the fence.
    local.require_member(replace(spec, fenced_by=""))
    if spec.etcd_servers:
        raise ClusterError(
            "the store is an external etcd: recover it with its own tools, or restore a backup"
        )
    with replacing.exclusive(spec.data_dir):
        # The marker file names the archive. If it exists, an interrupted recovery is resumed.
        marker = progress.read(spec.data_dir)
        if marker is None or not marker.is_recovery:
            progress.refuse_half_restored(spec.data_dir)
            marker = _stop_and_archive(spec, is_confirmed=is_confirmed)
        backup = restoring.read(marker.archive, spec=None)
        # The old store's data is moved next to the archive, and kept there.
        replaced_dir = Path(marker.archive).parent
        if any(replaced_dir.glob("store-*")):  # left by an interrupted run
            replaced_dir = old_control_plane.new_directory(spec.data_dir)
        shutil.copy(spec.data_dir / "cluster.json", replaced_dir)
        old_control_plane.set_aside(spec.data_dir, replaced_dir)
        # A new epoch keeps the old store's members out.
        spec = takeover.new_epoch(spec, specs=(spec,), now_s=SystemClock().now().timestamp())
        save(spec)
        keys = takeover.restored_keys(backup.keys, spec, is_drill=False)
        replacing.write_store(spec, replace(backup, keys=keys))
        replacing.finish(spec)
    print(f"Recovered. The previous store data is kept in {replaced_dir}")
    if others := _other_servers(spec):
        print(replacing.rejoin_advice(spec, peers.describe(others)))
    return spec


def _stop_and_archive(spec: ClusterSpec, *, is_confirmed: bool) -> Progress:
    """Get confirmation, stop the services, and save the survivor's data as an archive."""
    _require_no_quorum(spec)
    print(_summary(spec, saving.read_offline(spec)), flush=True)
    if not is_confirmed:
        _confirm()
        _require_no_quorum(spec)
    old_control_plane.stop(spec)
    # The supervisor has just ended, so stopping its systemd service leaves the pods running.
    systemd.stop(spec.data_dir)
    target = Directory(old_control_plane.new_directory(spec.data_dir))
    saving.save(spec, target, ARCHIVE_NAME, saving.read_offline(spec, warns=False).state)
    marker = Progress(
        secrets.token_hex(16), target.url(ARCHIVE_NAME), is_replacing=True, is_recovery=True
    )
    progress.write(spec.data_dir, marker)
    sync_directory(spec.data_dir)
    return marker


def _require_no_quorum(spec: ClusterSpec) -> None:
    """Raise ClusterError if the store has a quorum, with or without this machine."""
    if etcd.has_quorum(stores.servers(spec)):
        raise ClusterError("the store has a quorum: there is nothing to recover")
    restored_server = {spec.fenced_by: "the restored machine"} if spec.fenced_by else {}
    if quorate := peers.with_quorum(spec, {**restored_server, **_other_servers(spec)}):
        raise ClusterError(
            f"the store has a quorum without this machine, at {peers.describe(quorate)}: there is"
            " nothing to recover; see `pybernetes status` here and there"
        )


def _other_servers(spec: ClusterSpec) -> dict[str, str]:
    """Return the names of the other control-plane machines, by address."""
    return peers.servers(spec, roster.saved_copy(spec))


def _summary(spec: ClusterSpec, replayed: Replayed) -> str:
    written = timestamps.format(datetime.fromtimestamp(replayed.written_s, UTC))
    dropped = peers.describe(_other_servers(spec)) or "none on other machines"
    return (
        f"This machine's store data ends at revision {replayed.state.mvcc.revision}, last written"
        f" {written}.\nMembers that are dropped: {dropped}.\nWrites that only other members"
        " received are lost. Writes that were never acknowledged may take effect."
    )


def _confirm() -> None:
    print("Recover from this data? Type yes: ", end="", flush=True)
    if sys.stdin.readline().strip().lower() not in ("y", "yes"):
        raise ClusterError("not confirmed, so nothing has changed; --yes confirms")
