"""The command `pybernetes chaos`, with `kill` and `freeze`."""

import argparse
import os
from functools import partial
from typing import TYPE_CHECKING

from .arguments import Add, Commands, given_values, running_cluster, running_control_plane
from .parser import Parser

if TYPE_CHECKING:
    from pybernetes.operations.chaos.options import Options

EXAMPLES = (
    "pybernetes chaos --faults stop,isolate --url http://127.0.0.1:30080 --max-outage 15",
    "pybernetes chaos --faults kill-pod --pods app=db --check ./one-leader.sh",
    "pybernetes chaos freeze scheduler --seconds 10",
)
RUN_FLAGS = (
    "seed",
    "seconds",
    "faults",
    "targets",
    "nodes",
    "nodes_at_once",
    "node_seconds",
    "pods",
    "namespace",
    "url",
    "max_failed",
    "max_outage",
    "check",
    "check_timeout",
)
"""The flags of a random run, as argparse names them."""


def add_command(commands: Commands) -> None:
    help = (
        "Break processes, nodes and pods at random; report the impact. Exits with 3 if the"
        " application exceeds a limit, fails its check or does not recover."
    )
    parser = commands.add_for_cluster("chaos", _run, help)
    parser.examples = EXAMPLES
    _add_fault_flags(parser.add_argument)
    _add_application_flags(parser.add_argument)
    subcommands = Commands(parser, required=False)
    process_help = "a process that `pybernetes status` lists, such as apiserver, or supervisor"
    help = "Kill one of the cluster's processes now."
    kill = subcommands.add_for_cluster("kill", partial(_kill, parser), help, is_nested=True)
    kill.add_argument("process", metavar="PROCESS", help=process_help)
    help = "Freeze one of the cluster's processes now. Ctrl-C thaws it early."
    freeze = subcommands.add_for_cluster("freeze", partial(_freeze, parser), help, is_nested=True)
    freeze.add_argument("process", metavar="PROCESS", help=process_help)
    # The default is that of the parent's flag, which a default here would overwrite.
    freeze.add_argument(
        "--seconds", type=float, default=argparse.SUPPRESS, help="duration (default 60)"
    )


def _add_fault_flags(add: Add) -> None:
    add("--seed", type=int, help="seed of the fault schedule (default: random)")
    add("--seconds", type=float, default=60, help="duration (default 60)")
    add(
        "--faults",
        default="kill,freeze",
        help="for processes: kill, freeze; for nodes: stop, pause, isolate, isolate-from; also"
        " kill-pod and disk (default kill,freeze)",
    )
    add("--targets", default="", help="processes to disrupt, such as proxy,node-1 (default: all)")
    add("--nodes", default="", help="nodes that may fail, such as node-2,node-3 (default: all)")
    add("--nodes-at-once", type=int, metavar="N", help="most nodes in one fault (default 1)")
    add(
        "--node-seconds",
        type=_parse_durations,
        metavar="LIST",
        help="durations of node faults, such as 2,30 (default: a short one, one until the node is"
        " NotReady, and one until its pods are evicted)",
    )
    add("--pods", metavar="SELECTOR", help="label selector of the pods for kill-pod")
    add("-n", "--namespace", help='namespace of those pods (default "default")')


def _add_application_flags(add: Add) -> None:
    add("--url", default="", help="application URL to poll; it must respond again in the end")
    add("--max-failed", type=int, metavar="N", help="limit on the failed requests to --url")
    add("--max-outage", type=float, metavar="SECONDS", help="limit on the longest outage of --url")
    add(
        "--check",
        metavar="COMMAND",
        help="shell command that must succeed before, throughout and after the faults; it gets"
        " KUBECONFIG",
    )
    add("--check-timeout", type=float, metavar="SECONDS", help="limit on each check (default 60)")


def _parse_durations(text: str) -> tuple[float, ...]:
    try:
        return tuple(map(float, text.split(",")))
    except ValueError as error:
        raise argparse.ArgumentTypeError(f"must be numbers of seconds: {text!r}") from error


def _run(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.chaos.run import run

    return run(running_control_plane(arguments), options_of(arguments))


def options_of(arguments: argparse.Namespace) -> "Options":
    """Return the options of a random run, with a random seed unless one is given."""
    from pybernetes.operations.chaos.options import Options

    values = given_values(arguments, RUN_FLAGS)
    values.setdefault("seed", int.from_bytes(os.urandom(2)))
    values["faults"] = tuple(arguments.faults.split(","))
    for name in ("targets", "nodes"):
        values[name] = tuple(values[name].split(",")) if values[name] else ()
    return Options(**values)


def _kill(parent: Parser, arguments: argparse.Namespace) -> int:
    from pybernetes.operations.chaos import on_demand

    _reject_run_flags(parent, arguments)
    on_demand.kill(running_cluster(arguments), arguments.process)
    return 0


def _freeze(parent: Parser, arguments: argparse.Namespace) -> int:
    from pybernetes.operations.chaos import on_demand

    _reject_run_flags(parent, arguments, allowed="seconds")
    on_demand.freeze(running_cluster(arguments), arguments.process, arguments.seconds)
    return 0


def _reject_run_flags(parent: Parser, arguments: argparse.Namespace, allowed: str = "") -> None:
    """Exit if a subcommand follows a flag that it would ignore."""
    for name in RUN_FLAGS:
        if name != allowed and getattr(arguments, name) != parent.get_default(name):
            parent.error(f"--{name.replace('_', '-')} is for a random run, without a command")
