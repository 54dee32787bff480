"""The command `pybernetes join`, which adds this machine to a multi-machine cluster.

It saves a spec for the machine, registers with a control-plane machine, and then starts the
services as `up` does. A machine that is a member already can join again, without a token.
"""

import argparse
import sys
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

from pybernetes.cluster import directory_lock, forks, hints, networks, ports, preflight, run_dir
from pybernetes.cluster.mounts import WHOLE_HOST
from pybernetes.cluster.spec import ClusterError, ClusterSpec, load, save
from pybernetes.cluster.validation import validate
from pybernetes.linux.presence import exists
from pybernetes.machinery.names import PORT_MAX
from pybernetes.operations.machines import local, token_text
from pybernetes.operations.start.up import bring_up
from pybernetes.operations.stop.down import stop
from pybernetes.operations.stop.purge import clear_deleted_cluster, purge
from pybernetes.operations.systemd import service as systemd

from .arguments import Commands, add_timeout, cluster_name, data_dir, given_values
from .setting_flags import add_setting

EXIT_REFUSED = 3
"""Exit code of the fork that registers, if the cluster has not recorded the machine."""
SPEC_FIELDS = (
    "machine",
    "api_address",
    "api_port",
    "runtime",
    "cri_socket",
    "images",
    "docker_login",
    "provider_id",
)
"""The fields of ClusterSpec that `join` has flags for."""


def add_command(commands: Commands) -> None:
    parser = commands.add_for_cluster("join", _join, "Add this machine to a cluster.")
    add = parser.add_argument
    help = f"a control-plane machine (default port {ports.MACHINES_PORT})"
    add("server", type=_parse_server, metavar="HOST[:PORT]", help=help)
    add_exclusive = parser.add_mutually_exclusive_group().add_argument
    add_exclusive("--token", help="from `pybernetes token create`; not needed to rejoin")
    add_exclusive("--token-file", type=Path, metavar="FILE", help="a file with the token")
    add("--control-plane", action="store_true", help="run the control plane too, not only pods")
    help = "this machine's address (default: the one that reaches HOST)"
    add("--address", dest="api_address", metavar="IP", help=help)
    help = "name of this machine and its Node (default: the host name)"
    add("--machine-name", dest="machine", metavar="NAME", help=help)
    add_setting(add, "api_port", "API server port (default {default})")
    add_setting(
        add, "runtime", "container runtime: auto, process, docker or cri (default {default})"
    )
    add_setting(add, "cri_socket", "CRI endpoint (default {default})")
    add_setting(add, "images", "as for `up` (default: as on HOST)")
    add_setting(add, "docker_login")
    add_setting(add, "provider_id")
    add_timeout(parser)


def _parse_server(text: str) -> tuple[str, int]:
    """Parse HOST[:PORT], which may be written as an https URL."""
    host, has_port, port = text.removeprefix("https://").removesuffix("/").partition(":")
    port = port if has_port else str(ports.MACHINES_PORT)
    has_valid_characters = host.isascii() and host.replace(".", "").replace("-", "").isalnum()
    has_valid_labels = all(0 < len(label) < 64 for label in host.removesuffix(".").split("."))
    has_valid_port = port.isascii() and port.isdigit() and 0 < int(port) <= PORT_MAX
    if not (has_valid_characters and has_valid_labels and has_valid_port):
        raise argparse.ArgumentTypeError(f"must be a host name or an IPv4 address: {text!r}")
    return host, int(port)


def _join(arguments: argparse.Namespace) -> int:
    started_s = time.monotonic()
    directory = data_dir(arguments)
    text = arguments.token_file.read_text() if arguments.token_file else arguments.token
    token = None if text is None else token_text.parse(text)
    overrides = given_values(arguments, SPEC_FIELDS)
    # If the cluster is installed, let systemd manage its supervisor, because a rejoin may kill
    # that.
    systemd.before_up(directory, owner=None)
    clear_deleted_cluster(directory)
    with directory_lock.held(directory):
        return _register_and_start(arguments, overrides, token, started_s)


def _register_and_start(
    arguments: argparse.Namespace,
    overrides: dict[str, Any],
    token: token_text.Token | None,
    started_s: float,
) -> int:
    """Register this machine with the cluster, and start its services; return the exit code."""
    directory = data_dir(arguments)
    saved = load(directory)
    # A machine also counts as new if it has been removed, or if its last join did not finish.
    markers = (directory / local.REMOVED, directory / local.JOINING)
    is_new = saved is None or any(exists(marker) for marker in markers)
    spec = _spec_to_register(arguments, saved, overrides, is_new=is_new)
    if is_new:
        if token is None:
            raise ClusterError(
                "--token: Required value; `pybernetes token create` on a control-plane machine"
                " prints one"
            )
        _save_identity(spec, saved)

    def register() -> int:
        """Register with the cluster, and return the fork's exit code."""
        from pybernetes.operations.machines import join

        host, port = arguments.server
        options = join.JoinOptions(host, port, token, arguments.timeout)
        try:
            # The cluster's reply must not override the flags, or any setting of a rejoining member.
            own_fields = frozenset(overrides if is_new else SPEC_FIELDS)
            join.join(spec, options, own_fields)
        except (ClusterError, OSError) as error:
            print(hints.for_cluster(f"pybernetes: {error}", directory), file=sys.stderr)
            return EXIT_REFUSED if isinstance(error, join.RefusedError) else 1
        return 0

    # In a fork: the services will be forked from this process, and must not inherit keys or gRPC.
    if code := forks.wait(forks.fork(register)):
        if code == EXIT_REFUSED and saved is None:
            purge(directory)  # neither side knew the machine before, so leave nothing behind
        return 1
    if saved is not None and not is_new:
        _stop_if_settings_changed(saved)
    spec = bring_up(directory, spec.name, overrides={}, timeout_s=arguments.timeout)
    role = "a worker" if spec.worker else "a control-plane machine"
    print(f"{spec.machine} has joined as {role} ({time.monotonic() - started_s:.2f} s).")
    return 0


def _spec_to_register(
    arguments: argparse.Namespace,
    saved: ClusterSpec | None,
    overrides: dict[str, Any],
    *,
    is_new: bool,
) -> ClusterSpec:
    """Return the spec with which to register. Raises ClusterError."""
    directory = data_dir(arguments)
    host, _ = arguments.server
    if saved is not None and not saved.machine:
        raise ClusterError(
            f"{directory} holds a single-machine cluster; use another --data-dir, or delete that"
            " cluster with `pybernetes down --purge`"
        )
    if not preflight.is_privileged():
        raise ClusterError("`join` needs root")
    if "api_port" in overrides and not arguments.control_plane:
        raise ClusterError("--api-port needs --control-plane")
    is_worker = not arguments.control_plane
    if saved is not None and not is_new and saved.worker != is_worker:
        role = "a worker" if saved.worker else "a control-plane machine"
        verb = "omit" if saved.worker else "add"
        raise ClusterError(
            f"{saved.machine} is {role}; to rejoin its cluster, {verb} --control-plane. To change"
            " its role or its cluster, first run `pybernetes leave`, or `pybernetes down --purge`"
            " to delete a cluster that has only this machine"
        )
    if saved is not None and not is_new:
        base = saved
    else:
        try:
            address = overrides.get("api_address") or networks.address_towards(host)
        except OSError as error:
            raise ClusterError(f"cannot reach {host}: {error.strerror}") from error
        machine_name = overrides.get("machine", local.default_name())
        base = ClusterSpec(
            directory,
            name=cluster_name(arguments),
            machine=machine_name,
            store_member=machine_name,
            api_address=address,
            mounts=WHOLE_HOST,  # the machine is the node
        )
        if saved is not None:
            base = replace(
                base, ports=saved.ports, data_version=saved.data_version, mounts=saved.mounts
            )
    # If the cluster has an external etcd, its reply to the registration sets `stores` to 0.
    spec = replace(base, **overrides, worker=is_worker, stores=0 if is_worker else 1)
    validate(spec)
    preflight.check_flags(spec, overrides)
    preflight.check_address(spec, "--address")
    may_choose_port = is_new and "api_port" not in overrides
    if may_choose_port and not ports.is_free(spec.api_port, spec.api_address):
        spec = replace(spec, api_port=ports.free_port())
    return replace(spec, ports={**ports.choose(spec), **spec.ports})


def _save_identity(spec: ClusterSpec, previous: ClusterSpec | None) -> None:
    """Save the new machine's identity, marked as incomplete."""
    if previous is not None and exists(spec.data_dir / local.REMOVED):
        from pybernetes.operations.machines.leave import delete_credentials

        stop(previous, remove_pods=True)
        delete_credentials(previous)
    spec.data_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
    (spec.data_dir / local.JOINING).touch()
    save(spec)
    local.make_secret(spec)
    (spec.data_dir / local.REMOVED).unlink(missing_ok=True)


def _stop_if_settings_changed(before: ClusterSpec) -> None:
    """Stop the supervisor of a machine that has rejoined with different settings."""
    supervisor_pid = run_dir.supervisor_pid(before.run)
    after = load(before.data_dir)
    if after is None or after == before:
        return
    # If the pod CIDR of the machine's first node has changed, the pods must stop too.
    if after.node_cidr(1) != before.node_cidr(1):
        stop(before)
    elif supervisor_pid is not None:
        run_dir.end([supervisor_pid], grace_s=0)  # the next supervisor adopts the pods
