"""`pybernetes up`: brings a cluster from any state to running, with the requested settings.

`bring_up` applies the flags to the saved spec and validates the result. What follows depends on the
supervisor:

- No supervisor runs: the cluster is new, is down, or has lost its supervisor. `prepare` chooses
  the cluster's addresses, and a supervisor is started.
- A supervisor runs: the settings that may change while it runs are applied, and others are refused.
  If the package was upgraded, the supervisor and the services restart, and the pods keep running.

In both cases, `wait_ready` then waits for the services and the nodes. Up to that wait, `up` holds
the `directory_lock`, so that it never overlaps with a `down` or another `up`.
"""

import os
import socket
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from pybernetes.cluster import (
    control,
    data_dirs,
    directory_lock,
    forks,
    launch,
    mounts,
    networks,
    platforms,
    ports,
    preflight,
    run_dir,
    store_data,
)
from pybernetes.cluster.pki import certificates
from pybernetes.cluster.setting_types import Changes
from pybernetes.cluster.settings import (
    BACKUP_SCHEDULE,
    LOOPBACK,
    NODE_SIZE,
    SETTINGS,
    flag_of,
    format_flags,
)
from pybernetes.cluster.spec import ClusterError, ClusterSpec, load
from pybernetes.cluster.spec_changes import reconcile
from pybernetes.cluster.validation import validate
from pybernetes.component import code_version
from pybernetes.primitives.dataclass import dataclass

from ..machines import local
from ..nodes import resizing
from ..stop.down import wait_until_stopped
from ..store import external_etcd
from ..systemd import service as systemd
from .preparation import prepare, save_backup_credentials
from .readiness import wait_ready
from .supervising import start_supervisor


@dataclass(frozen=True, slots=True, kw_only=True)
class _Request:
    """What one run of `up` was asked to do; `bring_up` describes its arguments."""

    overrides: Mapping[str, Any]
    etcd_content: Mapping[str, bytes]
    """The content of the `etcd_files`."""
    owner: int | None
    force: bool
    started_s: float
    timeout_s: float


def bring_up(
    directory: Path,
    name: str,
    overrides: Mapping[str, Any],
    timeout_s: float,
    owner: int | None = None,
    etcd_files: Mapping[str, Path] = {},
    *,
    force: bool = False,
    reserved: Sequence[socket.socket] = (),
) -> ClusterSpec:
    """Start a cluster unless it is running, and print progress until it is ready.

    `overrides` are the ClusterSpec fields that flags set. `owner` applies only to a newly started
    cluster. `etcd_files` are TLS files for an external etcd, which replace the saved ones. `force`
    restarts services even if that loses quorum, and shrinks nodes below their pods' requests.
    `reserved` are sockets with which the caller has already reserved the cluster's networks and
    ports. Raises ClusterError.
    """
    started_s = time.monotonic()
    if owner is not None and not 0 < owner < 2**31:
        raise ClusterError(f"--owner: Invalid value: {owner}: there is no such process")
    systemd.before_up(directory, owner)
    with directory_lock.held(directory):
        wait_until_stopped(directory)
        saved = load(directory)
        spec = _desired_spec(directory, name, overrides, saved)
        request = _Request(
            overrides=overrides,
            etcd_content=external_etcd.check(spec, saved, etcd_files),
            owner=owner,
            force=force,
            started_s=started_s,
            timeout_s=timeout_s,
        )
        if not _must_start_before_shrinking(spec, saved, request):
            return _start_or_update(spec, saved, request, reserved)
    size_overrides = {key: value for key, value in overrides.items() if key in NODE_SIZE}
    other_overrides = {key: value for key, value in overrides.items() if key not in NODE_SIZE}
    bring_up(directory, name, other_overrides, timeout_s, owner, etcd_files)
    return bring_up(directory, name, size_overrides, timeout_s)


def _must_start_before_shrinking(
    spec: ClusterSpec, saved: ClusterSpec | None, request: _Request
) -> bool:
    """Return whether a stopped cluster must first start with its old node size.

    Only a running cluster can tell whether its pods still fit.
    """
    if saved is None or request.force or run_dir.supervisor_pid(spec.run) is not None:
        return False
    return _shrinks_nodes(spec, saved, request.overrides)


def _start_or_update(
    spec: ClusterSpec,
    saved: ClusterSpec | None,
    request: _Request,
    reserved: Sequence[socket.socket],
) -> ClusterSpec:
    """Bring the cluster from `saved` to `spec`, and wait until it is ready."""
    supervisor_pid = run_dir.supervisor_pid(spec.run)
    if saved and _changes_host_network(spec, saved) and launch.exists(spec):
        _refuse_live_changes(spec, saved)  # also without a supervisor: pods keep their networks
    if saved and supervisor_pid is not None:
        return _update_running_cluster(spec, saved, supervisor_pid, request)

    # No supervisor runs.
    if saved and not request.force:
        require_spare_member(saved)
    was_down = not (launch.exists(spec) or run_dir.running_pids(spec.run))
    spec, supervisor_pid = _prepare_and_start(spec, saved, request, reserved)
    with control.reporting_signal(supervisor_pid):
        wait_ready(spec, request.timeout_s, request.started_s, stops_on_failure=was_down)
    if saved and saved.nodes > spec.nodes and not spec.max_nodes:
        # The removal starts gRPC threads, after which this process could not fork services.
        surplus = range(spec.nodes + 1, saved.nodes + 1)
        forks.check_in_fork(partial(resizing.remove_nodes, spec, surplus))
    return spec


def _prepare_and_start(
    spec: ClusterSpec,
    saved: ClusterSpec | None,
    request: _Request,
    reserved: Sequence[socket.socket] = (),
) -> tuple[ClusterSpec, int]:
    """Start a supervisor; return the spec with its addresses, and the supervisor's pid."""
    owner = request.owner or launch.read(spec).living_owner
    spec, sockets = prepare(spec, saved, request.overrides, owner, reserved)
    external_etcd.install(spec, request.etcd_content)
    return spec, start_supervisor(spec, sockets, owner)


def _update_running_cluster(
    spec: ClusterSpec, saved: ClusterSpec, supervisor_pid: int, request: _Request
) -> ClusterSpec:
    """Bring a running cluster from `saved` to `spec`, and to the installed code."""
    runs_old_code = launch.read(spec).code != code_version.running()
    must_resize = _resizes_nodes(spec, request.overrides)
    if must_resize:
        from ..nodes import node_sizes  # slow to import, because it loads the API client

    # All checks come first, so that a refused command changes nothing.
    if runs_old_code and not request.force:
        require_spare_member(saved)
    local.require_member(spec)
    _refuse_live_changes(spec, saved)
    launch.refuse_other_settings(spec, os.environ)
    store_data.check(spec)
    if must_resize and not request.force:
        # The check may start gRPC threads, after which this process could not fork services.
        forks.check_in_fork(partial(node_sizes.require_fit, spec))

    if not runs_old_code:  # otherwise the next supervisor does that
        certificates.replace_deleted(saved)
    if request.overrides.keys() & BACKUP_SCHEDULE:
        saved = _change_backups(saved, request.overrides, supervisor_pid)
    external_etcd.install(spec, request.etcd_content)
    if runs_old_code:
        _kill_outdated_supervisor(saved, supervisor_pid)
        without_changes = replace(request, overrides={}, etcd_content={})
        saved, supervisor_pid = _prepare_and_start(spec=saved, saved=saved, request=without_changes)
        spec = replace(
            spec,
            ports=saved.ports,
            transport=saved.transport,
            data_version=saved.data_version,
            environment=saved.environment,
        )
    # The supervisor may be slow to respond, and `down` must not have to wait for it.
    directory_lock.release(spec.data_dir)
    # The supervisor's count would include the nodes that the autoscaler has added.
    nodes_before = saved.nodes if spec.max_nodes else control.nodes(spec, request.timeout_s)
    if spec.nodes != nodes_before or request.overrides.keys() & NODE_SIZE:
        spec = resizing.resize(spec, nodes_before, supervisor_pid)
    if must_resize:
        node_sizes.wait_resized(spec, request.timeout_s)
    with control.reporting_signal(supervisor_pid):
        wait_ready(spec, request.timeout_s, request.started_s)
    if not spec.max_nodes:  # otherwise the autoscaler adopts the surplus nodes
        resizing.remove_nodes(spec, range(spec.nodes + 1, nodes_before + 1))
    return spec


def _resizes_nodes(spec: ClusterSpec, overrides: Mapping[str, Any]) -> bool:
    """Return whether flags set the size of the nodes, in a cluster whose nodes can have one."""
    return bool(overrides.keys() & NODE_SIZE and spec.nodes and not spec.machine)


def _shrinks_nodes(spec: ClusterSpec, saved: ClusterSpec, overrides: Mapping[str, Any]) -> bool:
    if not _resizes_nodes(spec, overrides):
        return False
    from ..nodes import node_sizes  # slow to import, because it loads the API client

    return node_sizes.is_smaller(spec, saved)


def _change_backups(
    saved: ClusterSpec, overrides: Mapping[str, Any], supervisor_pid: int
) -> ClusterSpec:
    """Change the backup schedule of a running cluster; return the saved spec."""
    saved = replace(saved, **{name: overrides[name] for name in overrides.keys() & BACKUP_SCHEDULE})
    save_backup_credentials(saved, overrides)
    control.change_spec(saved, supervisor_pid)
    return saved


def _changes_host_network(spec: ClusterSpec, saved: ClusterSpec) -> bool:
    """Return whether `spec` needs another set-up of the host's network, which requires a `down`.

    There are three kinds of API address: `LOOPBACK` itself, other loopback addresses, and all the
    rest. Only a move from one kind to another counts.
    """
    return (
        spec.has_rootless_network != saved.has_rootless_network
        or (spec.api_address == LOOPBACK) != (saved.api_address == LOOPBACK)
        or spec.api_address.startswith("127.") != saved.api_address.startswith("127.")
        or bool(spec.machine) != bool(saved.machine)
        or spec.strict != saved.strict
        or (saved.has_node_networks and spec.runtime != saved.runtime)
    )


def require_spare_member(spec: ClusterSpec) -> None:
    """Raise ClusterError if restarting this machine's services would cost the store's quorum."""
    if spec.machine and run_dir.pid_of(spec.run, "store-1"):
        from ..machines import quorum

        forks.check_in_fork(partial(quorum.require_spare_member, spec))


def _kill_outdated_supervisor(spec: ClusterSpec, supervisor_pid: int) -> None:
    """Kill a supervisor that runs old code.

    The first two steps raise if a successor would be unable to start; the old one then survives.
    """
    certificates.require_cas(spec, is_running=False)
    settings = launch.hand_over(spec, supervisor_pid)  # fails on a full disk
    print("The package has changed: restarting the services. Pods keep running.")
    print(f"Settings that are kept: {', '.join(sorted(settings)) or 'none'}", flush=True)
    run_dir.end([supervisor_pid], grace_s=0)  # on SIGTERM it would stop the pods


def _refuse_live_changes(spec: ClusterSpec, saved: ClusterSpec) -> None:
    """Raise ClusterError for a change that a running cluster cannot apply."""
    if spec.machine != saved.machine:
        raise ClusterError(
            "--multi-machine: run `pybernetes down`, then `pybernetes up` with this flag"
        )
    for name, setting in SETTINGS.items():
        old = getattr(saved, name)
        new = getattr(spec, name)
        is_ignored = name == "rootless_network" and spec.privileged
        if setting.changes is Changes.AFTER_DOWN and new != old and not is_ignored:
            if isinstance(new, bool):
                (new_flag,) = format_flags({name: new})
                (old_flag,) = format_flags({name: old})
                problem = f"{new_flag}: this cluster is running with {old_flag}"
            else:
                problem = (
                    f"{flag_of(name)}: Invalid value: {new}: this cluster is running with"
                    f" {old or 'none'}"
                )
            raise ClusterError(
                f"{problem}; run `pybernetes down`, then `pybernetes up` with this flag"
            )


def _desired_spec(
    directory: Path, name: str, overrides: Mapping[str, Any], saved: ClusterSpec | None
) -> ClusterSpec:
    """Return the saved or default spec with the flags applied. Raises ClusterError if invalid."""
    is_privileged = preflight.is_privileged() and overrides.get("runtime") != "fake"
    context = data_dirs.context_of(directory)
    defaults = ClusterSpec(data_dir=directory, name=name, context=context, privileged=is_privileged)
    requested = replace(defaults, **overrides)
    spec = reconcile(saved, requested, explicit_fields=frozenset(overrides))
    if saved is None and spec.etcd_servers and "stores" not in overrides:
        spec = replace(spec, stores=0)
    becomes_multi_machine = spec.machine and not (saved and saved.machine)
    if becomes_multi_machine:
        # The listeners that other machines must reach get their well-known ports instead.
        custom_ports = {
            name: port for name, port in spec.ports.items() if name not in ports.WELL_KNOWN
        }
        # An existing cluster's store member keeps its default name, for which "" stands.
        spec = replace(spec, ports=custom_ports, store_member="" if saved else spec.machine)
        spec = replace(spec, cluster_id=local.new_cluster_id())
    if saved is None and spec.machine and "mounts" not in overrides:
        spec = replace(spec, mounts=mounts.WHOLE_HOST)  # the machine is the node
    if saved and saved.machine and saved.api_address != spec.api_address:
        local.require_no_store_peers(saved)
    # Only the process runtime runs the host's programs, and gives rootless pods a network.
    asks_for_host_programs = saved is None and spec.images != "always"
    if spec.runtime == "auto" and (asks_for_host_programs or spec.has_rootless_network):
        spec = replace(spec, runtime="process")
    validate(spec)
    if saved:
        networks.refuse_unreachable_services(saved, spec)
    spec = platforms.adapted(spec)
    preflight.check_flags(spec, overrides)
    if spec.backup_to or overrides.keys() & BACKUP_SCHEDULE:
        from ..backup import settings

        settings.check(spec, overrides)
    return spec
