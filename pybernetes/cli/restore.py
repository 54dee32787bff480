"""The command `pybernetes restore`."""

import argparse
import os
import sys
from typing import NoReturn

from pybernetes.cluster import data_dirs
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.operations import activity, external_etcd

from .arguments import Commands, CommaSeparated, add_timeout, data_dir
from .backup import NO_VOLUMES

RESTORE_FLAGS = ("api_address", "api_port", "machine", "stores", "runtime", "etcd_servers")


def add_command(commands: Commands) -> None:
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
    help = "restore for a drill: an independent cluster with new keys and no other machines"
    mode("--copy", action="store_true", help=help)
    add("--runtime", metavar="NAME", help="container runtime (default: as before)")
    add("--stores", metavar="N", type=int, help="number of store members (default: as before)")
    help = "restore into this empty etcd instead of the built-in store"
    add("--etcd-servers", metavar="URLS", action=CommaSeparated, help=help)
    for name, flag in external_etcd.FLAGS.items():
        add(flag, dest=name, metavar="FILE", type=data_dirs.resolve, help=external_etcd.HELP[name])
    add_timeout(restore)


def _restore(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.backup import locations, restoring

    overrides = {
        name: value for name in RESTORE_FLAGS if (value := getattr(arguments, name)) is not None
    }
    name = "" if arguments.name == data_dirs.DEFAULT else arguments.name or ""
    request = restoring.Request(
        location=locations.parse(arguments.archive),
        name=name,
        given=overrides,
        etcd_files={
            each: value for each in external_etcd.FLAGS if (value := getattr(arguments, each))
        },
        replaces=arguments.replace,
        is_drill=arguments.copy,
    )
    spec = restoring.restore(data_dir(arguments), request)
    print(f"Restored. {NO_VOLUMES}")
    exec_up(spec, arguments.timeout)


def exec_up(spec: ClusterSpec, timeout_s: float) -> NoReturn:
    """Exec `pybernetes up`. A fork would give every service the backup's memory and keys."""
    activity.stop()
    up = ("up", f"--data-dir={spec.data_dir}", f"--timeout={timeout_s}")
    os.execv(sys.executable, (sys.executable, "-P", "-m", "pybernetes", *up))
