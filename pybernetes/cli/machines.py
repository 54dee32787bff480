"""The commands `token`, `join`, `leave` and `remove`."""

import argparse
import sys
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from pybernetes.cluster import data_dirs, forks, ports, preflight, run_dir
from pybernetes.cluster.spec import CONTAINERD, ClusterError, ClusterSpec, load, save, validate
from pybernetes.machinery import durations
from pybernetes.machinery.errors import ApiError
from pybernetes.operations.machines import local, token_text
from pybernetes.operations.systemd import service as systemd
from pybernetes.operations.table import table
from pybernetes.operations.up import bring_up, purge, stop

from .arguments import Commands, add_timeout, control_plane, data_dir, existing

if TYPE_CHECKING:
    from pybernetes.client.objects import ObjectsClient

T = TypeVar("T")

TTL_MAX_S = 365 * 86_400
REFUSED = 3
"""Exit code of the fork that registers, if the cluster has not recorded the machine."""
OWN = ("machine", "api_address", "api_port", "runtime", "cri_socket", "images", "provider_id")
"""The fields of ClusterSpec that `join` has flags for."""


def add_commands(commands: Commands) -> None:
    """Add them."""
    help = "Manage join tokens. Alone, print a node's bootstrap kubeconfig, valid for 24 hours."
    tokens = Commands(commands.add_for_cluster("token", _bootstrap, help), required=False)
    help = "Print a token with which machines can join."
    add = tokens.add_for_cluster("create", _create, help, is_nested=True).add_argument
    add("--control-plane", action="store_true", help="also admit control-plane machines")
    add("--ttl", type=_ttl, default="24h", metavar="DURATION", help="validity (default 24h)")
    tokens.add_for_cluster("list", _list, "List the valid join tokens.", is_nested=True)
    help = "Revoke a join token. Machines that have joined with it stay."
    add = tokens.add_for_cluster("revoke", _revoke, help, is_nested=True).add_argument
    add("id", metavar="ID", help="the token, or its part before the first dot")
    _add_join(commands.add_for_cluster("join", _join, "Add this machine to a cluster."))
    help = "Remove this machine from its cluster, and stop it. Its volumes are kept."
    commands.add_for_cluster("leave", _leave, help)
    add = commands.add_for_cluster("remove", _remove, "Remove a dead machine.").add_argument
    add("machine", metavar="NAME", help="the machine, as `pybernetes status` shows it")
    add("--force", action="store_true", help="remove it although it still responds")


def _add_join(join: argparse.ArgumentParser) -> None:
    add = join.add_argument
    help = f"a control-plane machine (default port {ports.MACHINES_PORT})"
    add("server", type=_server, metavar="HOST[:PORT]", help=help)
    token = join.add_mutually_exclusive_group().add_argument
    token("--token", help="from `pybernetes token create`; not needed to rejoin")
    token("--token-file", type=Path, metavar="FILE", help="a file with the token")
    add("--control-plane", action="store_true", help="run the control plane too, not only pods")
    help = "this machine's address (default: the one that reaches HOST)"
    add("--address", dest="api_address", metavar="IP", help=help)
    help = "name of this machine and its Node (default: the host name)"
    add("--machine-name", dest="machine", metavar="NAME", help=help)
    add("--api-port", type=int, metavar="PORT", help="API server port (default 6443)")
    help = "container runtime: auto, process, docker or cri (default auto)"
    add("--runtime", metavar="NAME", help=help)
    add("--cri-socket", metavar="URL", help=f"CRI endpoint (default {CONTAINERD})")
    add("--images", metavar="MODE", help="as for `up` (default: as on HOST)")
    add("--provider-id", metavar="ID", help="spec.providerID of the Node")
    add_timeout(join)


def _ttl(text: str) -> timedelta:
    try:
        seconds = durations.parse(text) / 1e9
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from error
    if not 1 <= seconds <= TTL_MAX_S:
        raise argparse.ArgumentTypeError(f"must be 1s to {TTL_MAX_S // 3600}h")
    return timedelta(seconds=seconds)


def _server(text: str) -> tuple[str, int]:
    host, has_port, port = text.removeprefix("https://").removesuffix("/").partition(":")
    port = port if has_port else str(ports.MACHINES_PORT)
    is_host = host.isascii() and host.replace(".", "").replace("-", "").isalnum()
    is_host = is_host and all(0 < len(it) < 64 for it in host.removesuffix(".").split("."))
    if not (is_host and port.isascii() and port.isdigit() and 0 < int(port) < 1 << 16):
        raise argparse.ArgumentTypeError(f"must be a host name or an IPv4 address: {text!r}")
    return host, int(port)


def _run(work: Awaitable[T]) -> T:
    import asyncio

    from pybernetes.client import KubeconfigError

    async def main() -> T:
        return await work

    try:
        return asyncio.run(main())
    except ApiError as error:
        raise ClusterError(error.message) from error
    except KubeconfigError as error:
        raise ClusterError(f"{error}; `pybernetes kubeconfig` prints a new one") from error


def _as_admin(spec: ClusterSpec, work: Callable[["ObjectsClient"], Awaitable[T]]) -> T:
    from pybernetes.client.connect import connect

    async def connected() -> T:
        async with connect(spec.kubeconfig) as client:
            return await work(client)

    return _run(connected())


def _multi_machine(spec: ClusterSpec) -> ClusterSpec:
    if not spec.machine:
        raise ClusterError(
            "this is a single-machine cluster; to let machines join, run `pybernetes down`, then"
            " `pybernetes up --multi-machine`"
        )
    return spec


def _bootstrap(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.joining import invite

    print(_run(invite(control_plane(arguments))), end="")
    return 0


def _create(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.machines import tokens

    spec = _multi_machine(control_plane(arguments))
    role = tokens.CONTROL_PLANE if arguments.control_plane else tokens.WORKER
    token = _as_admin(spec, lambda client: tokens.create(client, spec, role, arguments.ttl))
    print(token)
    server = local.own_server(spec).removesuffix(f":{ports.MACHINES_PORT}")
    command = f"pybernetes join {server} --token {token}"
    flag = " --control-plane" if arguments.control_plane else ""
    print(f"On the new machine, run as root:\n\n  {command}{flag}\n", file=sys.stderr)
    return 0


def _list(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.machines import tokens

    found = _as_admin(_multi_machine(control_plane(arguments)), tokens.valid)
    rows = ((each.id, each.role, each.expiration) for each in found)
    print(*table(("ID", "ROLE", "EXPIRES"), rows), sep="\n")
    return 0


def _revoke(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.machines import tokens

    spec, id = _multi_machine(control_plane(arguments)), arguments.id.partition(".")[0]
    _as_admin(spec, lambda client: tokens.revoke(client, id))
    print(f"Revoked the token {id}.")
    return 0


def _join(arguments: argparse.Namespace) -> int:
    started_s, directory = time.monotonic(), data_dir(arguments)
    text = arguments.token_file.read_text() if arguments.token_file else arguments.token
    token = None if text is None else token_text.parse(text)
    given = {name: value for name in OWN if (value := getattr(arguments, name)) is not None}
    systemd.before_up(directory, None)  # a rejoin may kill the supervisor
    saved = load(directory)
    markers = (directory / local.REMOVED, directory / local.JOINING)
    is_new = saved is None or any(each.exists() for each in markers)
    spec = _joining(arguments, saved, given, is_new=is_new)
    if is_new:
        if token is None:
            raise ClusterError("--token: Required value; `pybernetes token create` prints one")
        _begin(spec, saved)

    def register() -> int:
        from pybernetes.operations.machines import join

        host, port = arguments.server
        invitation = join.Invitation(host, port, token, arguments.timeout)
        try:
            join.join(spec, invitation, frozenset(given if is_new else OWN))
        except (ClusterError, OSError) as error:
            print(f"pybernetes: {error}", file=sys.stderr)
            return REFUSED if isinstance(error, join.RefusedError) else 1
        return 0

    # In a fork: the services will be forked from this process, and must not inherit keys or gRPC.
    if code := forks.wait(forks.fork(register)):
        if code == REFUSED and saved is None:
            purge(directory)
        return 1
    if saved is not None and not is_new:
        _apply_changes(saved)
    spec = bring_up(directory, spec.name, {}, arguments.timeout)
    role = "a worker" if spec.worker else "a control-plane machine"
    print(f"{spec.machine} has joined as {role} ({time.monotonic() - started_s:.2f} s).")
    return 0


def _joining(
    arguments: argparse.Namespace, saved: ClusterSpec | None, given: dict[str, Any], *, is_new: bool
) -> ClusterSpec:
    """Return the spec with which to register. Raises ClusterError."""
    directory, (host, _) = data_dir(arguments), arguments.server
    if saved is not None and not saved.machine:
        raise ClusterError(
            f"{directory} holds a single-machine cluster; use another --data-dir, or delete that"
            " cluster with `pybernetes down --purge`"
        )
    if not preflight.is_privileged():
        raise ClusterError("`pybernetes join` needs root")
    if "api_port" in given and not arguments.control_plane:
        raise ClusterError("--api-port needs --control-plane")
    worker = not arguments.control_plane
    if saved is not None and not is_new and saved.worker != worker:
        role, flag = ("a worker", "omit") if saved.worker else ("a control-plane machine", "add")
        raise ClusterError(
            f"{saved.machine} is {role}; to rejoin its cluster, {flag} --control-plane. To change"
            " its role or its cluster, first run `pybernetes leave`, or `pybernetes down --purge`"
            " to delete a cluster that has only this machine"
        )
    if saved is None or is_new:
        try:
            address = given.get("api_address") or local.address_towards(host)
        except OSError as error:
            raise ClusterError(f"cannot reach {host}: {error.strerror}") from error
        machine = given.get("machine", local.default_name())
        saved = ClusterSpec(
            directory,
            name="" if arguments.name == data_dirs.DEFAULT else arguments.name or "",
            machine=machine,
            store_member=machine,
            api_address=address,
            ports=saved.ports if saved else {},
        )
    # If the cluster has an external etcd, the reply sets `stores` to 0.
    spec = replace(saved, **given, worker=worker, stores=0 if worker else 1)
    validate(spec)
    preflight.check_flags(spec, given)
    preflight.check_address(spec, "--address")
    if is_new and "api_port" not in given and not ports.is_free(spec.api_port, spec.api_address):
        spec = replace(spec, api_port=ports.free_port())
    return replace(spec, ports={**ports.choose(spec), **spec.ports})


def _begin(spec: ClusterSpec, previous: ClusterSpec | None) -> None:
    """Save the new machine's identity, marked as incomplete."""
    if previous is not None and (spec.data_dir / local.REMOVED).exists():
        from pybernetes.operations.machines.leave import delete_credentials

        stop(previous, run_dir.locked_by(previous.run))
        delete_credentials(previous)
    spec.data_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
    (spec.data_dir / local.JOINING).touch()
    save(spec)
    local.make_secret(spec)
    (spec.data_dir / local.REMOVED).unlink(missing_ok=True)


def _apply_changes(before: ClusterSpec) -> None:
    """End the supervisor of a machine that has rejoined with other settings."""
    supervisor, after = run_dir.locked_by(before.run), load(before.data_dir)
    if after is None or after == before:
        return
    if after.node_cidr(1) != before.node_cidr(1):
        stop(before, supervisor)
    elif supervisor is not None:
        run_dir.end([supervisor], 0)  # its successor adopts the pods


def _leave(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.machines import leave

    spec = existing(arguments)
    if not spec.machine:
        raise ClusterError("this machine has not joined a cluster; `pybernetes down` stops it")
    is_known = local.servers_file(spec).exists() and not (spec.data_dir / local.REMOVED).exists()

    def announce(*, has_stopped: bool) -> None:
        if is_known:
            _run(leave.announce(spec, has_stopped=has_stopped))

    announce(has_stopped=False)
    stop(spec, run_dir.locked_by(spec.run))
    announce(has_stopped=True)
    leave.delete_credentials(spec)
    print(f"{spec.machine} has left the cluster. Its images and volumes are in {spec.data_dir};")
    print("`pybernetes down --purge` deletes them.")
    for kept in sorted(spec.data_dir.glob("replaced.*")):
        print(f"{kept} still has keys or store data from before a restore.")
    return 0


def _remove(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.machines import leave

    spec = _multi_machine(control_plane(arguments))
    _run(leave.remove(spec, arguments.machine, force=arguments.force))
    print(f"Removed {arguments.machine}.")
    return 0
