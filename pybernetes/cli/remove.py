"""The command `pybernetes remove`."""

import argparse

from .arguments import Commands, require_multi_machine, run_async, running_control_plane


def add_command(commands: Commands) -> None:
    add = commands.add_for_cluster("remove", _remove, "Remove a dead machine.").add_argument
    add("machine", metavar="NAME", help="the machine, as `pybernetes status` shows it")
    add("--force", action="store_true", help="remove it although it still responds")


def _remove(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.machines import leave
    from pybernetes.operations.nodes import stranded_volumes

    spec = require_multi_machine(running_control_plane(arguments))
    stranded = run_async(leave.remove(spec, arguments.machine, force=arguments.force))
    print(f"Removed {arguments.machine}.")
    for line in stranded_volumes.describe(stranded):
        print(line)
    if stranded:
        print("Join the machine again under its name, or delete the PVCs and lose their data.")
    return 0
