"""The command `pybernetes up`: its flags and its output. `operations.start` does the work.

Most flags are settings that the cluster remembers, and `cluster/settings.py` declares those. This
module adds the flags that concern only one run of the command.
"""

import argparse
import shlex
import sys
import time
from pathlib import Path
from typing import Any

from pybernetes.cluster import data_dirs, hints, networks, platforms, run_dir
from pybernetes.cluster.setting_types import Group
from pybernetes.cluster.settings import FULL, LOOPBACK, SETTINGS, flag_of
from pybernetes.cluster.spec import ClusterError, ClusterSpec, load
from pybernetes.cluster.spec_changes import with_split_ranges
from pybernetes.operations.doctor import pasting, startup
from pybernetes.operations.machines import local
from pybernetes.operations.start import new_defaults
from pybernetes.operations.start.up import bring_up
from pybernetes.operations.stop.purge import clear_deleted_cluster
from pybernetes.operations.store import external_etcd

from .arguments import Add, Commands, add_timeout, cluster_name, data_dir, given_values
from .setting_flags import add_setting

IS_UP = "The cluster is up"


def add_command(commands: Commands) -> None:
    parser = commands.add_for_cluster(
        "up", _up, "Create or start a cluster and wait until it is ready."
    )
    parser.usage = "%(prog)s [FLAGS]"
    parser.examples = (
        "pybernetes up",
        "pybernetes up --name test --nodes 3 --kubernetes-version 1.34",
    )
    _add_common_flags(parser.add_argument)
    add_timeout(parser)
    add_by_group = {group: parser.add_argument_group(group.value).add_argument for group in Group}
    # Within a group, --help lists the flags in the order in which they are added.
    _add_machine_flags(add_by_group[Group.MACHINES])
    for group, add in add_by_group.items():
        _add_settings(add, group)
    _add_base_image_flag(add_by_group[Group.PODS])
    _add_etcd_file_flags(add_by_group[Group.STORE])
    _add_other_flags(add_by_group[Group.OTHER])


def _add_settings(add: Add, group: Group | None) -> None:
    for name, setting in SETTINGS.items():
        if setting.group is group:
            add_setting(add, name)


def _add_common_flags(add: Add) -> None:
    help = (
        "run each pod on its image and in its own network (default); short for --images always"
        " --rootless-network isolated, which --strict also sets unless you give them"
    )
    add("--full", action="store_true", help=help)
    _add_settings(add, group=None)
    help = (
        "create the cluster in one privileged Docker container, which needs no root; later"
        " commands remember it"
    )
    add("--in-docker", action="store_true", help=help)
    help = (
        "create the cluster as a copy of the one that `save` wrote to this file or s3://BUCKET/KEY,"
        " and wait for its pods"
    )
    add("--from", dest="archive", metavar="FILE", help=help)


def _add_base_image_flag(add: Add) -> None:
    help = (
        "with --in-docker: base image with Python and pip; '' unsets it (default python:3.14-slim)"
    )
    add("--base-image", metavar="IMAGE", help=help)


def _add_etcd_file_flags(add: Add) -> None:
    for name, flag in external_etcd.FLAGS.items():
        help = f"{external_etcd.HELP[name]}; it is copied into the data directory"
        add(flag, dest=name, metavar="FILE", type=data_dirs.resolve, help=help)


def _add_machine_flags(add: Add) -> None:
    help = (
        "let machines join; implies --images always and Kubernetes' node timeouts, and"
        " --api-address defaults to this machine's address"
    )
    add("--multi-machine", action="store_true", help=help)
    help = "with --multi-machine: name of this machine and its Node (default: the host name)"
    add("--machine-name", metavar="NAME", help=help)


def _add_other_flags(add: Add) -> None:
    add("--owner", metavar="PID", type=int, help="stop the cluster when this process exits")
    help = (
        "shrink nodes even below their pods' requests; restart this machine's services even if the"
        " store loses its quorum meanwhile"
    )
    add("--force", action="store_true", help=help)
    add("--for-pytest", action="store_true", help=argparse.SUPPRESS)  # advice for tests' clusters


def _machine_fields(arguments: argparse.Namespace, saved: ClusterSpec | None) -> dict[str, Any]:
    """Check the machine-related flags, and return the spec fields that --multi-machine implies.

    `saved` is the existing cluster's spec, or None for a new cluster. The result is empty unless
    this command turns the cluster into a multi-machine one. Raises ClusterError.
    """
    machine_name = arguments.machine_name
    node_name = saved.node_name(1) if saved else None
    if machine_name is not None and node_name not in (None, machine_name):
        raise ClusterError(
            f"--machine-name: this machine's Node is {node_name}; it cannot be renamed"
        )
    if saved and saved.worker:
        for field in given_values(arguments, SETTINGS):
            if SETTINGS[field].needs_control_plane:
                raise ClusterError(f"{flag_of(field)} has no effect on a worker")
    if saved and saved.machine:  # it already is a multi-machine cluster
        return {}
    if not arguments.multi_machine:
        if machine_name is not None:
            raise ClusterError("--machine-name needs --multi-machine")
        return {}
    platforms.require_linux("--multi-machine")
    fields = {"machine": node_name or machine_name or local.default_name(), "images": "always"}
    if arguments.api_address is None and (saved is None or saved.api_address == LOOPBACK):
        fields["api_address"] = networks.default_address()
    return fields


def _given_settings(arguments: argparse.Namespace) -> dict[str, Any]:
    """Return the values that the flags set, with their shorthands spelled out.

    Raises ClusterError.
    """
    values = given_values(arguments, SETTINGS)
    if arguments.full:
        for name, implied in FULL.items():
            value = values.setdefault(name, implied)
            if value != implied:
                raise ClusterError(f"--full cannot be combined with {flag_of(name)} {value}")
    if values.get("strict"):
        values = {**FULL, **values}
    return with_split_ranges(values)


def _up(arguments: argparse.Namespace) -> int:
    started_s = time.monotonic()
    # A command with --in-docker never gets here; `in_docker.py` handles it.
    if arguments.base_image is not None:
        raise ClusterError("--base-image needs --in-docker")
    settings = _given_settings(arguments)
    directory = data_dir(arguments)
    clear_deleted_cluster(directory)
    old_spec = load(directory)
    overrides = {**_machine_fields(arguments, old_spec), **settings}
    try:
        spec = _start_cluster(arguments, overrides)
    except KeyboardInterrupt:
        saved = load(directory)
        if saved is not None and run_dir.supervisor_pid(saved.run) is not None:
            note = "\nThe cluster is still starting; stop it with `pybernetes down`."
            print(hints.for_cluster(note, directory), file=sys.stderr)
        raise
    _print_warnings(spec, old_spec, directory, for_pytest=arguments.for_pytest)
    if spec.worker:
        print(f"The worker {spec.machine} is up ({time.monotonic() - started_s:.2f} s).")
        return 0
    announce(spec, started_s)
    if arguments.multi_machine:
        note = "To add a machine: pybernetes token create [--control-plane]"
        print(hints.for_cluster(note, directory))
    return 0


def _start_cluster(arguments: argparse.Namespace, overrides: dict[str, Any]) -> ClusterSpec:
    """Start the selected cluster, or a copy of the archive of --from, and wait for it."""
    directory = data_dir(arguments)
    name = cluster_name(arguments)
    etcd_files = given_values(arguments, external_etcd.FLAGS)
    if arguments.archive is None:
        return bring_up(
            directory,
            name,
            overrides,
            timeout_s=arguments.timeout,
            owner=arguments.owner,
            etcd_files=etcd_files,
            force=arguments.force,
        )
    if arguments.multi_machine or arguments.etcd_servers or etcd_files:
        raise ClusterError("--from cannot be combined with --multi-machine or --etcd-servers")
    platforms.require_linux("--from")
    from .copies import start_copy

    return start_copy(directory, name, overrides, arguments)


def _print_warnings(
    spec: ClusterSpec, old_spec: ClusterSpec | None, directory: Path, *, for_pytest: bool
) -> None:
    """Tell the user what the cluster cannot do on this host, or with its new settings."""
    if old_spec and old_spec.images != "always" and spec.images == "always":
        from pybernetes.operations.start.host_programs import warn_about_missing_images

        warn_about_missing_images(spec, old_spec.images)
    for note in (*new_defaults.take_notes(spec), *startup.notes(spec, for_pytest=for_pytest)):
        print(pasting.with_program(hints.for_cluster(note, directory)))
    if spec.node_cpu or spec.node_memory:
        from pybernetes.operations.nodes import node_sizes

        for warning in node_sizes.warnings(spec):
            print(warning)


def announce(spec: ClusterSpec, started_s: float) -> None:
    """Print that the cluster is up, and how to use it."""
    print(f"{IS_UP} ({time.monotonic() - started_s:.2f} s). Use it with:\n")
    print(f"  export KUBECONFIG={shlex.quote(str(spec.kubeconfig))}\n  kubectl get nodes\n")
