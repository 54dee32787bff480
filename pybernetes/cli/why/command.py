"""The command line of `pybernetes why`."""

import argparse
from functools import partial
from pathlib import Path
from typing import Any

from pybernetes.cluster.spec import ClusterError

from ..arguments import POD_KINDS, Commands
from ..parser import Parser


def add_command(commands: Commands) -> None:
    why_parser = commands.add_for_cluster(
        "why", _why, "Find what is wrong with a cluster or an object, and the root cause."
    )
    add = why_parser.add_argument
    add(
        "object",
        nargs="?",
        metavar="KIND/NAME",
        help="the object; a bare name matches any kind (default: everything)",
    )
    add("object_name", nargs="?", metavar="NAME", help="its name, if KIND is given on its own")
    add(
        "-n",
        "--namespace",
        default="",
        help='namespace (default: all; for an object, that of --kubeconfig or "default")',
    )
    add("--json", action="store_true", help="print JSON")
    add("--kubeconfig", type=Path, metavar="FILE", help="read as this user, not as admin")
    add("--context", default="", metavar="NAME", help="context in --kubeconfig, or in kubectl's")
    topics = why_parser.add_mutually_exclusive_group()
    topics.add_argument(
        "--node", default="", help="show only the scheduler's result for a pod and this node"
    )
    topics.add_argument(
        "--to", metavar="TARGET", help="explain a pod's connections to svc/NAME, pod/NAME or an IP"
    )
    add(
        "--to-namespace",
        default="",
        metavar="NAME",
        help="namespace of TARGET (default: the pod's)",
    )
    add("--port", default="", help="port of TARGET, such as 80, 53/UDP or http (default: all)")
    why_parser.parse_known_args = partial(_parse_known_args, why_parser)  # type: ignore[method-assign]


def _parse_known_args(why_parser: Parser, *args: Any) -> tuple[argparse.Namespace, list[str]]:
    """Parse the arguments, and accept `KIND -n NAMESPACE NAME` as kubectl does.

    When a flag separates the two optional positional arguments, argparse may leave NAME among the
    unrecognized arguments. It is then taken from there.
    """
    parsed, unrecognized = Parser.parse_known_args(why_parser, *args)
    lacks_name = parsed.object and parsed.object_name is None
    if lacks_name and unrecognized and not unrecognized[0].startswith("-"):
        parsed.object_name = unrecognized.pop(0)
    return parsed, unrecognized


def _why(arguments: argparse.Namespace) -> int:
    """Check that the flags fit together, then print the diagnosis."""
    kind, name = _parse_object(arguments.object, arguments.object_name)
    if arguments.to is None and (arguments.to_namespace or arguments.port):
        raise ClusterError("--to-namespace and --port need --to")
    if arguments.node or arguments.to is not None:
        flag = "--node" if arguments.node else "--to"
        if not name or kind not in ("", "pods"):
            raise ClusterError(f"{flag} needs a pod: pybernetes why pod/NAME {flag} ...")
        if arguments.json:
            raise ClusterError(f"--json cannot be used with {flag}")
    from .report import run

    print(run(arguments, kind, name))
    return 0


def _parse_object(first: str | None, second: str | None) -> tuple[str, str]:
    """Return the kind and the name, each empty if it is not given. Raises ClusterError."""
    if first is None:
        return "", ""
    reference = first if second is None else f"{first}/{second}"
    if "/" in reference:
        kind, _, name = reference.partition("/")
    else:
        kind = ""
        name = reference
    if reference.startswith("/") or not name or "/" in name:
        raise ClusterError(f"{reference!r}: expected KIND/NAME, KIND NAME or NAME")
    if kind.lower() in POD_KINDS:
        kind = "pods"
    return kind, name
