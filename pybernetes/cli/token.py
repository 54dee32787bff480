"""The command `pybernetes token`, with `create`, `list` and `revoke`."""

import argparse
import sys
from collections.abc import Awaitable, Callable
from datetime import timedelta
from typing import TYPE_CHECKING

from pybernetes.cluster import ports
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.machinery import durations
from pybernetes.operations.machines import local
from pybernetes.operations.table import table

from .arguments import Commands, require_multi_machine, run_async, running_control_plane

if TYPE_CHECKING:
    from pybernetes.client.objects import ObjectsClient


TTL_MAX_S = 365 * 86_400


def add_command(commands: Commands) -> None:
    help = "Manage join tokens. Alone, print a node's bootstrap kubeconfig, valid for 24 hours."
    subcommands = Commands(
        commands.add_for_cluster("token", _print_bootstrap_kubeconfig, help), required=False
    )
    help = "Print a token with which machines can join."
    add = subcommands.add_for_cluster("create", _create, help, is_nested=True).add_argument
    add("--control-plane", action="store_true", help="also admit control-plane machines")
    add("--ttl", type=_parse_ttl, default="24h", metavar="DURATION", help="validity (default 24h)")
    subcommands.add_for_cluster("list", _list, "List the valid join tokens.", is_nested=True)
    help = "Revoke a join token. Machines that have joined with it stay."
    add = subcommands.add_for_cluster("revoke", _revoke, help, is_nested=True).add_argument
    add("id", metavar="ID", help="the token, or its part before the first dot")


def _parse_ttl(text: str) -> timedelta:
    try:
        seconds = durations.parse(text) / 1e9  # from nanoseconds
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from error
    if not 1 <= seconds <= TTL_MAX_S:
        raise argparse.ArgumentTypeError(f"must be 1s to {TTL_MAX_S // 3600}h")
    return timedelta(seconds=seconds)


def _run_as_admin[T](spec: ClusterSpec, work: Callable[["ObjectsClient"], Awaitable[T]]) -> T:
    from pybernetes.client.connect import connect

    async def connected() -> T:
        async with connect(spec.kubeconfig) as client:
            return await work(client)

    return run_async(connected())


def _print_bootstrap_kubeconfig(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.nodes.joining import create_bootstrap_kubeconfig

    print(run_async(create_bootstrap_kubeconfig(running_control_plane(arguments))), end="")
    return 0


def _create(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.machines import tokens

    spec = require_multi_machine(running_control_plane(arguments))
    role = tokens.CONTROL_PLANE if arguments.control_plane else tokens.WORKER
    token = _run_as_admin(spec, lambda client: tokens.create(client, spec, role, arguments.ttl))
    print(token)
    # `pybernetes join` needs no port if that is the default.
    server = local.own_server(spec).removesuffix(f":{ports.MACHINES_PORT}")
    command = f"pybernetes join {server} --token {token}"
    flag = " --control-plane" if arguments.control_plane else ""
    print(f"On the new machine, run as root:\n\n  {command}{flag}\n", file=sys.stderr)
    return 0


def _list(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.machines import tokens

    valid_tokens = _run_as_admin(
        require_multi_machine(running_control_plane(arguments)), tokens.valid
    )
    rows = ((token.id, token.role, token.expiration) for token in valid_tokens)
    print(*table(("ID", "ROLE", "EXPIRES"), rows), sep="\n")
    return 0


def _revoke(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.machines import tokens

    spec = require_multi_machine(running_control_plane(arguments))
    id = arguments.id.partition(".")[0]
    _run_as_admin(spec, lambda client: tokens.revoke(client, id))
    print(f"Revoked the token {id}.")
    return 0
