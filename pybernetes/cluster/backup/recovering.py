"""`pybernetes recover`: a new store from one survivor's data, like etcd's --force-new-cluster."""

import secrets
import shutil
import sys
from dataclasses import replace
from datetime import UTC, datetime

from pybernetes.machinery import timestamps
from pybernetes.services.store.offline import Replayed

from .. import launch, leftovers
from ..spec import ClusterError, ClusterSpec, save
from . import etcd, progress, replacing, restoring, saving, stores
from .destinations import SUFFIX, Directory, sync_directory
from .progress import Progress

ARCHIVE = f"survivor{SUFFIX}"


def recover(spec: ClusterSpec, *, is_confirmed: bool) -> ClusterSpec:
    """Replace the store; return the cluster, whose services are stopped. Raises ClusterError."""
    if spec.worker:
        raise ClusterError("this machine is a worker; recover on a control-plane machine")
    if spec.etcd_servers:
        raise ClusterError(
            "the store is an external etcd: recover it with its own tools, or restore a backup"
        )
    with replacing.exclusive(spec.data_dir):
        run = progress.read(spec.data_dir)
        if run is None or not run.is_recovery:
            progress.refuse_half_restored(spec.data_dir)
            run = _begin(spec, is_confirmed=is_confirmed)
        backup = restoring.read(run.archive, None)
        kept = replacing.new_directory(spec.data_dir)
        shutil.copy(spec.data_dir / "cluster.json", kept)
        replacing.set_aside(spec.data_dir, kept)
        spec = replace(spec, store_member="", store_peers="")
        save(spec)
        replacing.write_store(spec, backup)
        replacing.finish(spec)
    print(f"Recovered. The previous store data is kept in {kept}")
    return spec


def _begin(spec: ClusterSpec, *, is_confirmed: bool) -> Progress:
    """Ask, stop the services, and save the survivor's data as an archive."""
    _refuse_quorum(spec)
    print(_summary(spec, saving.read_offline(spec)), flush=True)
    if not is_confirmed:
        _confirm()
        _refuse_quorum(spec)
    _stop_services(spec)
    target = Directory(replacing.new_directory(spec.data_dir))
    saving.save(spec, target, ARCHIVE, saving.read_offline(spec).state)
    run = Progress(secrets.token_hex(16), target.url(ARCHIVE), is_replacing=True, is_recovery=True)
    progress.write(spec.data_dir, run)
    sync_directory(spec.data_dir)
    return run


def _refuse_quorum(spec: ClusterSpec) -> None:
    if etcd.has_quorum(stores.servers(spec)):
        raise ClusterError("the store has a quorum: there is nothing to recover")


def _summary(spec: ClusterSpec, found: Replayed) -> str:
    written = timestamps.format(datetime.fromtimestamp(found.written_s, UTC))
    return (
        f"This machine's store data ends at revision {found.state.mvcc.revision}, last written"
        f" {written}.\nWrites that only other members received are lost. Writes that were never"
        " acknowledged may take effect."
    )


def _confirm() -> None:
    print("Recover from this data? Type yes: ", end="", flush=True)
    if sys.stdin.readline().strip().lower() not in ("y", "yes"):
        raise ClusterError("not confirmed, so nothing has changed; --yes confirms")


def _stop_services(spec: ClusterSpec) -> None:
    """Kill the supervisor and the store. Pods keep running, and `up` replaces the rest."""
    if (supervisor := leftovers.locked_by(spec.run)) is not None:
        launch.hand_over(spec, supervisor)
        leftovers.end([supervisor], 0)  # on SIGTERM it would stop the pods
    living = leftovers.living(spec.run)
    leftovers.end([pid for name, pid in living.items() if name.startswith("store-")], 0)
