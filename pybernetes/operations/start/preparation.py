"""Prepares the data directory and the host before `pybernetes up` starts the supervisor."""

import os
import socket
import sys
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from pybernetes.cluster import (
    cleanup,
    data_dirs,
    forks,
    launch,
    migrations,
    moves,
    networks,
    node_networks,
    old_proxy,
    overwritten_modules,
    platforms,
    ports,
    preflight,
    run_dir,
    store_data,
    variables,
)
from pybernetes.cluster.children import STOP_ORDER
from pybernetes.cluster.pki import certificates
from pybernetes.cluster.plan import NETWORK
from pybernetes.cluster.spec import ClusterError, ClusterSpec, save
from pybernetes.component.rpc.transports import requested_pair
from pybernetes.linux.presence import exists

from ..backup import progress
from ..machines import local

TAKEOVER_GRACE_S = 3.0
"""How long the services of a previous supervisor may drain."""
STORE_METRICS_VARIABLE = "PYBERNETES_STORE_METRICS_LISTEN"
"""The variable for the store's metrics address.

If the user sets it, no port is chosen: the resulting --metrics-listen flag would override it.
"""


def prepare(
    spec: ClusterSpec,
    saved: ClusterSpec | None,
    overrides: Mapping[str, Any],
    owner: int | None = None,
    reserved: Sequence[socket.socket] = (),
) -> tuple[ClusterSpec, list[socket.socket]]:
    """Stop leftover services, migrate the data, choose addresses and ports, and save the spec.

    `saved` is None for a new cluster. `overrides` has the settings that flags gave. `reserved` has
    the sockets of a caller that has chosen the CIDRs and ports already.

    Returns the spec, and the sockets that reserve its CIDRs and ports. The cluster's remembered
    variables are added to the environment. Raises ClusterError.
    """
    progress.refuse_half_restored(spec.data_dir)
    local.require_member(spec)
    spec = preflight.with_node_groups(spec)
    earlier_variables = variables.remembered(spec)
    spec = _with_variables(spec)
    spec = _with_transport(spec, overrides)
    # Check for Linux-only settings only now, since the environment may have chosen the transport.
    spec = platforms.adapted(spec)
    is_new = saved is None or not exists(spec.pki)
    if not is_new:
        store_data.check(spec)
        certificates.require_cas(spec, is_running=False)
    still_running = _stop_leftover_services(spec)
    if saved is None:
        spec, sockets = _choose_networks(spec, overrides)
    else:
        migrations.run(spec.data_dir)
        spec = replace(spec, data_version=migrations.VERSION)
        sockets = [*reserved] or networks.reserve_all(spec)
    if not reserved:
        has_api_port = ports.take(spec.api_port, sockets, spec.api_address)
        may_choose_api_port = saved is None and "api_port" not in overrides
        if not has_api_port and may_choose_api_port:
            spec = replace(spec, api_port=ports.free_port(claims=sockets))
        spec = replace(spec, ports=ports.choose(spec, still_running, sockets))
    if STORE_METRICS_VARIABLE in os.environ:
        spec = replace(spec, ports=ports.without_store_metrics(spec.ports))
    preflight.check(spec, still_running)
    variables.check_changed(spec, earlier_variables)
    _print_warnings(spec)
    spec.data_dir.chmod(0o700)  # the user may have created the directory
    # Also save the spec if the data directory has moved, since cluster.json records its path.
    if spec != saved or not moves.is_recorded(spec.data_dir):
        save(spec)
    if not launch.exists(spec):  # otherwise pods may be running in the networks that they have
        spec = _choose_node_networks(spec)
    if is_new:
        store_data.allow_first_start(spec)
    for directory in (spec.run, spec.logs, spec.pki):
        directory.mkdir(parents=True, exist_ok=True, mode=0o700)
    save_backup_credentials(spec, overrides)
    if spec.machine:
        local.prepare(spec)
    # Clear the last shutdown's note that the pods are not needed again. Then record the code
    # version, variables and owner of this start, for a later `up`.
    run_dir.remove_marker(spec.run / run_dir.DISCARD_PODS)
    launch.record(spec, owner)
    return spec, sockets


def _choose_node_networks(spec: ClusterSpec) -> ClusterSpec:
    """Decide whether the nodes get their own networks, and save that if it is a change."""
    has_node_networks = node_networks.are_possible(spec) and _host_allows_node_networks(spec)
    chosen = replace(
        spec,
        has_node_networks=has_node_networks,
        keeps_shared_network=spec.keeps_shared_network and not spec.strict,
    )
    if chosen != spec:
        save(chosen)
    return chosen


def _host_allows_node_networks(spec: ClusterSpec) -> bool:
    from pybernetes.cluster import host_isolation  # works only on Linux

    return _runtime_of(spec) == "process" and host_isolation.routing_restriction() is None


def _runtime_of(spec: ClusterSpec) -> str:
    """Return the nodes' runtime. For `auto`, make and record the choice that they would make."""
    if spec.runtime != "auto":
        return spec.runtime
    if not spec.privileged:
        return "process"
    from pybernetes.services.nodeagent.runtime.choice import recorded_runtime

    def choose() -> None:
        import asyncio

        from pybernetes.services.nodeagent.runtime.detect import auto_choice

        asyncio.run(auto_choice(spec.image_store))

    if recorded_runtime(spec.image_store) is None:
        forks.check_in_fork(choose)  # it starts threads
    choice = recorded_runtime(spec.image_store)
    return choice.runtime if choice else spec.runtime


def _print_warnings(spec: ClusterSpec) -> None:
    for name in launch.overridden(spec, os.environ):
        text = "`up` sets this flag, which overrides it; an empty value removes the variable"
        print(f"Warning: {name}: {text}", file=sys.stderr)
    for conflict in overwritten_modules.find():
        print(f"Warning: {conflict.cause}. Fix: {conflict.fix}", file=sys.stderr)


def _choose_networks(
    spec: ClusterSpec, overrides: Mapping[str, Any]
) -> tuple[ClusterSpec, list[socket.socket]]:
    """Give a new cluster free CIDRs where no flag sets them; return the sockets that hold them."""
    given_networks = overrides.keys() & networks.FLAGS.keys()
    used_cidrs = data_dirs.cidrs_taken()
    spec, sockets = networks.choose(
        spec, given_networks, used_cidrs, data_dirs.networks_last_used()
    )
    return replace(spec, has_own_pod_cidr="pod_cidr" in given_networks), sockets


def save_backup_credentials(spec: ClusterSpec, overrides: Mapping[str, Any]) -> None:
    """Store the credentials for scheduled backups, if this `up` has set --backup-to."""
    if "backup_to" in overrides:
        from ..backup import settings

        settings.save_credentials(spec)


def _with_variables(spec: ClusterSpec) -> ClusterSpec:
    """Apply the remembered variables, and name those that the user has not given this time."""
    given = set(os.environ)
    spec = variables.apply(spec)
    unnamed = ", ".join(sorted(spec.environment.keys() - given))
    is_restart = launch.exists(spec)
    if unnamed and not is_restart:
        print(f"Remembered variables (an empty value removes one): {unnamed}", flush=True)
    return spec


def _with_transport(spec: ClusterSpec, overrides: Mapping[str, Any]) -> ClusterSpec:
    """Choose the gRPC implementation by flag, environment or cluster.json, in this order."""
    try:
        requested = requested_pair()
    except ValueError as error:
        raise ClusterError(str(error)) from error
    if requested is None or "transport" in overrides:
        return spec
    return replace(spec, transport=requested.value)


def _stop_leftover_services(spec: ClusterSpec) -> list[str]:
    """Stop a previous supervisor's services, not the pods; return the remaining processes' names.

    Two processes are spared. The proxy forwards traffic until its successor has taken over, and the
    NETWORK process holds a rootless cluster's namespaces.
    """
    cleanup.kill_unrecorded_services(spec)
    cleanup.finish_interrupted_sweep(spec)
    running = run_dir.running_pids(spec.run)
    agent_pids = [pid for name, pid in running.items() if name.startswith("node-")]
    run_dir.end(agent_pids, grace_s=0)  # on SIGTERM they may be configured to stop their pods
    survivors = (*old_proxy.NAMES, NETWORK)
    # In this order, leaders can release their Leases, requests can finish, and the store's
    # leadership can move. A last round stops all the rest.
    any_name = ("",)
    for prefixes in (*STOP_ORDER, any_name):
        pids = [
            pid
            for name, pid in run_dir.running_pids(spec.run).items()
            if name.startswith(prefixes) and name not in survivors
        ]
        run_dir.end(pids, TAKEOVER_GRACE_S)
    return list(run_dir.running_pids(spec.run))
