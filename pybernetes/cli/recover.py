"""The command `pybernetes recover`."""

import argparse

from .arguments import Commands, add_timeout, existing_cluster, require_control_plane
from .restore import exec_up


def add_command(commands: Commands) -> None:
    recover = commands.add_for_cluster(
        "recover", _recover, "After quorum loss, restart the store from this machine's data."
    )
    recover.add_argument("--yes", action="store_true", help="do not ask for confirmation")
    add_timeout(recover)


def _recover(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.backup import recovering

    spec = recovering.recover(
        require_control_plane(existing_cluster(arguments)), is_confirmed=arguments.yes
    )
    exec_up(spec, arguments.timeout)
