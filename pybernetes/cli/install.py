"""The command `pybernetes install`, which turns an existing cluster into a systemd service.

If the cluster is running, its supervisor restarts under systemd.
"""

import argparse
import hashlib
import os
import re
import sys
from pathlib import Path

from pybernetes.cluster import data_dirs, launch, run_dir
from pybernetes.cluster.settings import CONTEXT
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.operations.machines import local
from pybernetes.operations.start.up import bring_up, require_spare_member
from pybernetes.operations.systemd import service, unit

from .arguments import Commands, add_timeout, data_dir, existing_cluster


def add_command(commands: Commands) -> None:
    help = "Run an existing cluster or machine as a systemd service. It starts at boot."
    add_restart_flags(commands.add_for_cluster("install", _install, help))


def add_restart_flags(parser: argparse.ArgumentParser) -> None:
    """Add the flags that `install` and `uninstall` share."""
    add_timeout(parser)
    help = "restart this machine's services even if the store loses its quorum meanwhile"
    parser.add_argument("--force", action="store_true", help=help)


def require_systemd(command: str) -> None:
    """Raise ClusterError unless this is root on a machine that runs systemd."""
    if os.geteuid() != 0:
        raise ClusterError(f"`{command}` needs root, and a cluster that root created")
    if not service.BOOTED.is_dir():
        raise ClusterError(
            f"systemd is not running on this machine ({service.BOOTED} is missing); another init"
            " system can run `pybernetes supervise`"
        )


def _install(arguments: argparse.Namespace) -> int:
    require_systemd("install")
    service.require_root_only(data_dir(arguments))
    spec = existing_cluster(arguments)
    directory = spec.data_dir
    launch_record = launch.read(spec)
    if (directory / "cluster.json").stat().st_uid != 0:
        raise ClusterError(f"{directory} is another user's cluster; the service would run as root")
    if launch_record.living_owner is not None:
        raise ClusterError(f"this cluster stops with process {launch_record.owner} (`up --owner`)")
    local.require_member(spec)
    unit_file = service.find(directory) or _new_unit_path(spec)
    unit.format_unit(sys.executable, directory)  # validate before writing any files
    if not arguments.force:
        # This machine's store member will restart.
        require_spare_member(spec)
    if unsafe := service.writable_by_others(Path(sys.executable).parent):
        text = f"another user can write to {unsafe}, and so replace {sys.executable}"
        print(f"Warning: {text}, which the service runs as root", file=sys.stderr)

    # The service must get the environment with which the cluster runs.
    supervisor_pid = run_dir.supervisor_pid(spec.run)
    supervisor_environ = {}
    if supervisor_pid is not None:
        launch.refuse_other_settings(spec, os.environ)
        supervisor_environ = launch.environment_of(supervisor_pid)
    host_variables = service.host_variables({**supervisor_environ, **os.environ})
    service.save_environment(directory, {**host_variables, **launch_record.settings})
    service.write_unit(directory, unit_file)

    if supervisor_pid is not None:
        print("Restarting the services under systemd. Pods keep running.", flush=True)
        service.restart(spec, unit_file)
    bring_up(directory, spec.name, overrides={}, timeout_s=arguments.timeout, force=True)
    print(f"Installed {unit_file}. The cluster is up, and starts at boot.")
    return 0


def _new_unit_path(spec: ClusterSpec) -> Path:
    """Return the path for a new systemd unit file.

    It is named after the cluster's kubeconfig context. If that name is taken or is no valid unit
    name, a hash of the data directory is used instead.
    """
    digest = hashlib.sha256(os.fsencode(spec.data_dir)).hexdigest()[:8]
    for name in (data_dirs.context_of(spec.data_dir), f"{CONTEXT}-{digest}"):
        file = service.UNITS / f"{name}.service"
        if re.fullmatch(r"[-.a-z0-9]+", name) and not os.path.lexists(file):
            return file
    raise ClusterError(f"{file} exists and is not this cluster's unit; delete it first")
