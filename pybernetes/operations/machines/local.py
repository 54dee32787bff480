"""The files that a machine of a multi-machine cluster keeps in its data directory.

They hold its secret, the addresses of the control-plane machines, and markers of its membership.
Each control-plane machine has two addresses: that of its API server, and that of its Machines
service.
"""

import os
import secrets
import shlex
import signal
import socket
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from pybernetes.cluster import run_dir
from pybernetes.cluster.ports import MACHINES_PORT
from pybernetes.cluster.settings import LOOPBACK
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.linux.files import replace_file
from pybernetes.linux.presence import exists

JOINING: Final = "join.partial"
"""The marker file of an incomplete join.

A data directory that contains only `*.partial` files counts as empty.
"""
REMOVED: Final = "removed"
"""Marks a machine that has left or was removed."""
ROSTER: Final = "machines.json"
"""A control-plane machine's copy of the list of machines, for backups and a lost quorum."""


def secret_file(spec: ClusterSpec) -> Path:
    """Return the file with which the machine authenticates to the Machines service."""
    return spec.pki / "machine.secret"


def secret(spec: ClusterSpec) -> str:
    """Return the machine's secret. Raises OSError."""
    return secret_file(spec).read_text().strip()


def make_secret(spec: ClusterSpec) -> None:
    """Generate the machine's secret unless it has one. Raises OSError."""
    if not exists(secret_file(spec)):
        spec.pki.mkdir(parents=True, exist_ok=True, mode=0o700)
        replace_file(secret_file(spec), secrets.token_hex().encode())


def servers_file(spec: ClusterSpec) -> Path:
    """Return the file that lists the addresses of the Machines service."""
    return spec.data_dir / "machine-servers"


def read_servers(file: Path) -> list[str]:
    """Return the addresses in `servers_file` or `api_servers_file`; none if it is missing."""
    return file.read_text().split() if exists(file) else []


def own_server(spec: ClusterSpec) -> str:
    """Return the address of a control-plane machine's own Machines service."""
    return f"{spec.api_address}:{spec.ports['machine']}"


def save_servers(spec: ClusterSpec, servers: Iterable[tuple[str, str]]) -> None:
    """Save the addresses of the control-plane machines, this machine's first. Raises OSError.

    Each of `servers` is a pair: (API server address, Machines service address).
    """
    local_server = "" if spec.worker else own_server(spec)
    # Workers start at different servers, which spreads the load. `first_subnet` serves only as a
    # number that differs between machines.
    ordered = sorted(servers)
    start_index = spec.first_subnet % max(1, len(ordered))
    rotated = ordered[start_index:] + ordered[:start_index]
    own = [(api, service) for api, service in rotated if service == local_server]
    others = [(api, service) for api, service in rotated if service != local_server]
    api_addresses = [api for api, _ in others]
    if not spec.worker:
        api_addresses.insert(0, f"{LOOPBACK}:{spec.ports['apiserver-grpc']}")
    _save_addresses(spec.api_servers_file, api_addresses)
    _save_addresses(servers_file(spec), [service for _, service in own + others])


def _save_addresses(file: Path, addresses: list[str]) -> None:
    """Write a list of addresses, unless it is empty or unchanged."""
    content = "".join(f"{address}\n" for address in addresses).encode()
    if addresses and not (exists(file) and file.read_bytes() == content):
        replace_file(file, content)


def prepare(spec: ClusterSpec) -> None:
    """Create or update the files of a control-plane machine, whose ports may have changed."""
    if spec.worker:
        return
    make_secret(spec)
    # This machine's own address comes first, once the cluster lists it as a server.
    other_api_servers = read_servers(spec.api_servers_file)[1:]
    other_machines = read_servers(servers_file(spec))[1:]
    _save_addresses(
        spec.api_servers_file, [f"{LOOPBACK}:{spec.ports['apiserver-grpc']}", *other_api_servers]
    )
    if not other_machines and not spec.store_peers:
        _save_addresses(servers_file(spec), [own_server(spec)])


def require_member(spec: ClusterSpec) -> None:
    """Raise ClusterError for a machine that must not start, such as one that was removed."""
    if exists(spec.data_dir / JOINING):
        raise ClusterError("this machine has not finished joining; run `pybernetes join` again")
    if exists(spec.data_dir / REMOVED):
        raise ClusterError(
            "this machine is no longer in its cluster. `pybernetes join` adds it again;"
            " `pybernetes down --purge` deletes its images and volumes"
        )
    if spec.fenced_by:
        raise ClusterError(fenced_text(spec))


def require_no_store_peers(spec: ClusterSpec) -> None:
    """Raise ClusterError if other store members know this machine's address."""
    servers = read_servers(servers_file(spec))
    if spec.stores and (spec.store_peers or len(servers) > 1):
        raise ClusterError(
            f"--api-address: this machine's store member is at {spec.api_address}; to change that,"
            " run `pybernetes leave`, then `pybernetes join --address`"
        )


def fenced_text(spec: ClusterSpec) -> str:
    """Return the message of `up` and `status` on a fenced machine."""
    return (
        f"{spec.machine} has stopped its control plane, because the cluster was restored or"
        " recovered on another machine. Its pods and data are kept. To rejoin, run:\n\n"
        f"  {rejoin_command(spec.fenced_by)}\n"
    )


def rejoin_command(server: str) -> str:
    """Return the command with which a fenced control-plane machine rejoins `server`."""
    address = shlex.quote(server.removesuffix(f":{MACHINES_PORT}"))
    return f"pybernetes join {address} --control-plane"


def stop_removed(spec: ClusterSpec) -> None:
    """Stop a machine that was removed, and its pods: they may have been started elsewhere."""
    (spec.data_dir / REMOVED).touch()
    if supervisor_pid := run_dir.supervisor_pid(spec.run):
        os.kill(supervisor_pid, signal.SIGTERM)


def kill_control_plane(spec: ClusterSpec, *extra_prefixes: str) -> None:
    """Kill the control plane of a machine whose supervisor is not running.

    Processes whose names start with one of `extra_prefixes` are killed too.
    """
    prefixes = ("store-", "apiserver", "scheduler", "controller", *extra_prefixes)
    pids = run_dir.running_pids(spec.run)
    run_dir.end([pid for name, pid in pids.items() if name.startswith(prefixes)], grace_s=0)


def new_cluster_id() -> str:
    """Return the ID of a cluster that no machine has joined yet."""
    return secrets.token_hex(16)


def default_name() -> str:
    """Return the default machine name: the host name."""
    return socket.gethostname().lower()
