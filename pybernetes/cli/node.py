"""The command `pybernetes node`, with `stop`, `pause`, `isolate` and `heal`."""

import argparse

from pybernetes.cluster import fault_record, hints
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.primitives.phrases import format_names

from .arguments import Commands, Run, running_cluster
from .parser import Parser


def add_command(commands: Commands) -> None:
    help = "Stop, pause, isolate or heal nodes. Alone, list the active faults."
    verbs = Commands(commands.add_for_cluster("node", _list, help), required=False)
    help = "Cut the power of nodes. Their agents and pods die without a signal handler or a FIN."
    _add_verb(verbs, "stop", _stop, help)
    _add_verb(verbs, "pause", _pause, "Freeze nodes. Nothing on them runs or answers.")
    help = "Cut nodes off. They keep running, and reach only each other."
    _add_verb(verbs, "isolate", _isolate, help).add_argument(
        "--from",
        dest="peers",
        action="append",
        default=[],
        metavar="PEER",
        help="cut them only from this node, or from control-plane; repeatable",
    )
    _add_verb(verbs, "heal", _heal, "End the faults of nodes, or all faults if none is named.")
    _add_verb(verbs, "start", _heal, "The same as heal.")


def _add_verb(verbs: Commands, name: str, run: Run, help: str) -> Parser:
    parser = verbs.add_for_cluster(name, run, help, is_nested=True)
    parser.add_argument("nodes", nargs="*", metavar="NODE", help="the name of a node")
    help = "select the nodes by label, such as topology.kubernetes.io/zone=b"
    parser.add_argument("-l", "--selector", type=_parse_selector, default=None, help=help)
    return parser


def _parse_selector(text: str) -> str:
    if not text.strip():  # probably an unset shell variable, and it would select every node
        raise argparse.ArgumentTypeError("must not be empty")
    return text


def _list(arguments: argparse.Namespace) -> int:
    _print_faults(running_cluster(arguments))
    return 0


def _stop(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.faults import node_faults

    spec = running_cluster(arguments)
    node_faults.stop(spec, arguments.nodes, arguments.selector or "")
    _print_faults(spec)
    return 0


def _pause(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.faults import node_faults

    spec = running_cluster(arguments)
    node_faults.pause(spec, arguments.nodes, arguments.selector or "")
    _print_faults(spec)
    return 0


def _isolate(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.faults import node_faults

    spec = running_cluster(arguments)
    peers = [peer for value in arguments.peers for peer in value.split(",")]
    node_faults.isolate(spec, arguments.nodes, arguments.selector or "", peers)
    _print_faults(spec)
    return 0


def _heal(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.faults import node_faults

    spec = running_cluster(arguments)
    if healed := node_faults.heal(spec, arguments.nodes, arguments.selector or ""):
        print(f"Healed {format_names(healed)}.")
    _print_faults(spec)
    return 0


def _print_faults(spec: ClusterSpec) -> None:
    faults = fault_record.read(spec)
    for fault in faults.faults:
        print(f"{fault.describe()}.")
    if faults:
        print(hints.for_cluster("To end all faults, run `pybernetes node heal`.", spec.data_dir))
    else:
        print("No node has a fault.")
