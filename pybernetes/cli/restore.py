"""The command `pybernetes restore`."""

import argparse
import os
import sys
from typing import NoReturn

from pybernetes.cluster import data_dirs
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.operations import activity
from pybernetes.operations.stop.purge import clear_deleted_cluster
from pybernetes.operations.store import external_etcd

from .arguments import Commands, add_timeout, cluster_name, data_dir, given_values
from .backup import NO_VOLUMES
from .setting_flags import add_setting

RESTORE_FLAGS = (
    "api_address",
    "api_port",
    "machine",
    "stores",
    "runtime",
    "mounts",
    "etcd_servers",
)


def add_command(commands: Commands) -> None:
    restore = commands.add_for_cluster(
        "restore", _restore, "Restore a backup into a new or stopped cluster, and start it."
    )
    add = restore.add_argument
    add("archive", metavar="ARCHIVE", help="file or s3://BUCKET/KEY that `backup` wrote")
    add_setting(add, "api_address", "API server address, if this machine has another")
    add_setting(add, "api_port", "API server port (default: as before)")
    help = "in a multi-machine cluster, this machine's name (default: as before, or the host name)"
    add("--machine-name", dest="machine", metavar="NAME", help=help)
    add_exclusive = restore.add_mutually_exclusive_group().add_argument
    help = "replace the cluster although its control-plane machines still respond; they stop"
    add_exclusive("--replace", action="store_true", help=help)
    help = "restore for a drill: an independent cluster with new keys and no other machines"
    add_exclusive("--copy", action="store_true", help=help)
    add_setting(add, "runtime", "container runtime (default: as before)")
    add_setting(add, "mounts", "as for `up` (default: as before)")
    add_setting(add, "stores", "number of store members (default: as before)")
    add_setting(add, "etcd_servers", "restore into this empty etcd instead of the built-in store")
    for name, flag in external_etcd.FLAGS.items():
        add(flag, dest=name, metavar="FILE", type=data_dirs.resolve, help=external_etcd.HELP[name])
    add_timeout(restore)


def _restore(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.backup import locations, restoring

    request = restoring.Request(
        location=locations.parse(arguments.archive),
        name=cluster_name(arguments),
        given=given_values(arguments, RESTORE_FLAGS),
        etcd_files=given_values(arguments, external_etcd.FLAGS),
        replaces=arguments.replace,
        is_drill=arguments.copy,
    )
    clear_deleted_cluster(data_dir(arguments))
    spec = restoring.restore(data_dir(arguments), request)
    print(f"Restored. {NO_VOLUMES}")
    exec_up(spec, arguments.timeout)


def exec_up(spec: ClusterSpec, timeout_s: float) -> NoReturn:
    """Replace this process with `pybernetes up`.

    `up` forks the services. Forked from this process, each would inherit the backup's data and keys
    in its memory.
    """
    activity.stop()
    up = ("up", f"--data-dir={spec.data_dir}", f"--timeout={timeout_s}")
    os.execv(sys.executable, (sys.executable, "-P", "-m", "pybernetes", *up))
