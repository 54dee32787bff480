"""The commands `backup`, `restore` and `recover`."""

import argparse
import os
import sys
from typing import NoReturn

from pybernetes.cluster import data_dirs, run_dir
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.operations import external_etcd

from .arguments import (
    Commands,
    CommaSeparated,
    add_timeout,
    data_dir,
    existing,
    require_control_plane,
)

NO_VOLUMES = "The data of volumes is not in a backup."
RESTORE_FLAGS = ("api_address", "api_port", "machine", "stores", "runtime", "etcd_servers")


def add_commands(commands: Commands) -> None:
    """Add the commands."""
    backup = commands.add_for_cluster(
        "backup", _backup, "Save a cluster's objects, CAs, keys and settings to one archive."
    )
    backup.add_argument(
        "destination",
        nargs="?",
        metavar="DESTINATION",
        help="directory, s3://BUCKET/PREFIX, or a name in either that ends in .tar.gz (default:"
        " the cluster's --backup-to, or the current directory)",
    )
    restore = commands.add_for_cluster(
        "restore", _restore, "Restore a backup into a new or stopped cluster, and start it."
    )
    add = restore.add_argument
    add("archive", metavar="ARCHIVE", help="file or s3://BUCKET/KEY that `backup` wrote")
    add("--api-address", metavar="IP", help="API server address, if this machine has another")
    add("--api-port", metavar="PORT", type=int, help="API server port (default: as before)")
    help = "in a multi-machine cluster, this machine's name (default: as before, or the host name)"
    add("--machine-name", dest="machine", metavar="NAME", help=help)
    mode = restore.add_mutually_exclusive_group().add_argument
    help = "replace the cluster although its control-plane machines still respond; they stop"
    mode("--replace", action="store_true", help=help)
    help = "make an independent copy with new keys and no other machines, as for a drill"
    mode("--copy", action="store_true", help=help)
    add("--runtime", metavar="NAME", help="container runtime (default: as before)")
    add("--stores", metavar="N", type=int, help="number of store members (default: as before)")
    help = "restore into this empty etcd instead of the built-in store"
    add("--etcd-servers", metavar="URLS", action=CommaSeparated, help=help)
    for name, flag in external_etcd.FLAGS.items():
        add(flag, dest=name, metavar="FILE", type=data_dirs.resolve, help=external_etcd.HELP[name])
    add_timeout(restore)
    recover = commands.add_for_cluster(
        "recover", _recover, "After quorum loss, restart the store from this machine's data."
    )
    recover.add_argument("--yes", action="store_true", help="do not ask for confirmation")
    add_timeout(recover)


def add_schedule_flags(up: argparse.ArgumentParser) -> None:
    """Add the flags of `up` for scheduled backups."""
    add = up.add_argument
    add(
        "--backup-to",
        metavar="DESTINATION",
        type=_location,
        help="back up on a schedule to this directory or s3://BUCKET/PREFIX; '' unsets it",
    )
    add("--backup-interval", metavar="DURATION", help="time between backups (default 12h)")
    add("--backup-keep", metavar="N", type=int, help="scheduled backups to keep (default 14)")


def _location(text: str) -> str:
    from pybernetes.operations.backup.settings import location

    return location(text)


def place_of(spec: ClusterSpec, destination: str) -> tuple[str, str]:
    """Return the directory or S3 prefix of a new archive, and its name. Raises ClusterError."""
    from pybernetes.operations.backup import destinations, saving

    location = _location(destination)
    if location.endswith(destinations.SUFFIXES) and not os.path.isdir(location):
        return destinations.split(location)
    return location, saving.archive_name(saving.name_prefix(spec))


def _backup(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.backup import destinations, history, progress, saving, settings

    spec = require_control_plane(existing(arguments))
    progress.refuse_half_restored(spec.data_dir)
    location, name = place_of(spec, arguments.destination or spec.backup_to or ".")
    settings.default_to_saved_credentials(spec)
    target = destinations.destination(location, spec.data_dir)
    is_down = run_dir.locked_by(spec.run) is None and not run_dir.living(spec.run)
    state = saving.read_offline(spec).state if (is_down or spec.fenced_by) and spec.stores else None
    saved = saving.save(spec, target, name, state)
    print(f"Saved {target.url(name)}")
    print(f"It has {saved.keys} keys at revision {saved.manifest.revision}", end="")
    print(f", in {saved.size_bytes / 1e6:.2f} MB. {NO_VOLUMES}")
    print("It has every Secret and the cluster's private keys: keep it private.")
    if state is not None and spec.machine:
        print("This store member is stopped: the backup lacks what others have written since.")
    history.update(spec, time=saved.manifest.time, destination=target.url(name))
    return 0


def _restore(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.backup import restoring, settings

    given = {name: it for name in RESTORE_FLAGS if (it := getattr(arguments, name)) is not None}
    name = "" if arguments.name == data_dirs.DEFAULT else arguments.name or ""
    request = restoring.Request(
        location=settings.location(arguments.archive),
        name=name,
        given=given,
        etcd_files={each: it for each in external_etcd.FLAGS if (it := getattr(arguments, each))},
        replaces=arguments.replace,
        is_copy=arguments.copy,
    )
    spec = restoring.restore(data_dir(arguments), request)
    print(f"Restored. {NO_VOLUMES}")
    _start(spec, arguments.timeout)


def _recover(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.backup import recovering

    spec = recovering.recover(
        require_control_plane(existing(arguments)), is_confirmed=arguments.yes
    )
    _start(spec, arguments.timeout)


def _start(spec: ClusterSpec, timeout_s: float) -> NoReturn:
    """Become `pybernetes up`. A fork would give every service the backup's memory and keys."""
    sys.stdout.flush()
    up = ("up", f"--data-dir={spec.data_dir}", f"--timeout={timeout_s}")
    os.execv(sys.executable, (sys.executable, "-P", "-m", "pybernetes", *up))
