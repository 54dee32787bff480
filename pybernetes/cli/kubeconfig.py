"""The command `pybernetes kubeconfig`."""

import argparse

from .arguments import Commands, existing_cluster, require_control_plane


def add_command(commands: Commands) -> None:
    help = "Print the admin kubeconfig."
    commands.add_for_cluster("kubeconfig", _kubeconfig, help)


def _kubeconfig(arguments: argparse.Namespace) -> int:
    from pybernetes.cluster.kubeconfig import render

    print(render(require_control_plane(existing_cluster(arguments))), end="")
    return 0
