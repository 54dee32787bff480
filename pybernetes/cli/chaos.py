"""The command `pybernetes chaos`."""

import argparse
import os

from .arguments import Commands, running_control_plane


def add_command(commands: Commands) -> None:
    help = "Kill and freeze a cluster's processes; report the impact."
    add = commands.add_for_cluster("chaos", _chaos, help).add_argument
    add("--seed", type=int, help="seed of the fault schedule (default: random)")
    add("--seconds", type=float, default=60, help="duration (default 60)")
    add("--faults", default="kill,freeze", help="any of kill, freeze, disk (default kill,freeze)")
    add("--targets", default="", help="processes to disrupt, such as proxy,node-1 (default: all)")
    add("--url", default="", help="application URL to poll; failed GETs are counted")


def _chaos(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.chaos.run import run

    seed = int.from_bytes(os.urandom(2)) if arguments.seed is None else arguments.seed
    kinds = arguments.faults.split(",")
    targets = arguments.targets.split(",") if arguments.targets else []
    return run(
        running_control_plane(arguments), seed, arguments.seconds, kinds, targets, arguments.url
    )
