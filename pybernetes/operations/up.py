"""`pybernetes up`: forks the cluster's supervisor and waits for it."""

import os
import signal
import socket
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from pybernetes.cluster import (
    cleanup,
    control,
    data_dirs,
    forks,
    launch,
    moves,
    networks,
    old_proxy,
    overwritten_modules,
    platforms,
    ports,
    preflight,
    programs,
    run_dir,
    store_data,
)
from pybernetes.cluster.children import STOP_ORDER
from pybernetes.cluster.log_file import last_line
from pybernetes.cluster.pki import certificates
from pybernetes.cluster.plan import NETWORK
from pybernetes.cluster.spec import (
    BACKUP_SCHEDULE,
    CHANGEABLE,
    LOOPBACK,
    NODE_SIZE,
    ClusterError,
    ClusterSpec,
    load,
    reconcile,
    save,
)
from pybernetes.cluster.validation import validate
from pybernetes.component import code_version
from pybernetes.component.rpc.transports import VARIABLE, requested_pair
from pybernetes.linux.process_title import set_process_title

from . import external_etcd, resizing
from .backup import progress
from .machines import local
from .systemd import service as systemd

if TYPE_CHECKING:
    from .backup.schedule import Schedule

STOP_TIMEOUT_S = 60
TAKEOVER_GRACE_S = 3.0
"""How long the services of a previous supervisor may drain."""
FLAGS = {"tls_sans": "tls-san"}
"""The flags whose names differ from their ClusterSpec field."""
STORE_METRICS_VARIABLE = "PYBERNETES_STORE_METRICS_LISTEN"
"""If it is set, the store gets no --metrics-listen flag, which would override it."""
ATTEMPTS_MAX = 3
"""`up` gives up when a process has exited this many times, even if it was ready in between."""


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

    `overrides` are the ClusterSpec fields that flags set. A newly started cluster stops when the
    process `owner` exits. `etcd_files` replace those in `ClusterSpec.etcd_pki`. `force` restarts
    services even if that loses quorum, and shrinks nodes below their pods' requests. `reserved`
    are the reservations of its networks and ports, if the caller has them. Raises ClusterError.
    """
    started_s = time.monotonic()
    if owner is not None and not 0 < owner < 2**31:
        raise ClusterError(f"--owner: Invalid value: {owner}: there is no such process")
    systemd.before_up(directory, owner)
    saved = load(directory)
    spec = _desired_spec(directory, name, overrides, saved)
    etcd_content = external_etcd.check(spec, saved, etcd_files)
    supervisor = run_dir.locked_by(spec.run)
    if saved and _network_mode(saved) != _network_mode(spec) and launch.exists(spec):
        _refuse_live_changes(spec, saved)  # also without a supervisor: pods keep their networks
    is_restart = supervisor is None or launch.read(spec).code != code_version.running()
    if saved and is_restart and not force:
        require_spare_member(saved)
    size = {key: overrides[key] for key in NODE_SIZE if key in overrides}
    is_resized = bool(saved and size and spec.nodes and not spec.machine)
    if is_resized:
        from . import node_sizes  # imports the client
    if supervisor is None or saved is None:
        if saved and is_resized and not force and node_sizes.is_smaller(spec, saved):
            others = {key: value for key, value in overrides.items() if key not in size}
            bring_up(directory, name, others, timeout_s, owner, etcd_files)  # to read the pods
            return bring_up(directory, name, size, timeout_s)
        was_down = not (launch.exists(spec) or run_dir.running_pids(spec.run))
        spec, supervisor = _start(spec, saved, overrides, owner, etcd_content, reserved)
        with control.reporting_signal(supervisor):
            _wait_ready(spec, timeout_s, started_s, supervisor if was_down else None)
        return spec
    local.require_member(spec)
    _refuse_live_changes(spec, saved)
    launch.refuse_other_settings(spec, os.environ)
    store_data.check(spec)
    if is_resized and not force:
        forks.check_in_fork(partial(node_sizes.require_fit, spec))
    if overrides.keys() & BACKUP_SCHEDULE:
        saved = _change_backups(saved, overrides, supervisor)
    external_etcd.install(spec, etcd_content)
    if is_restart:
        _kill_outdated(saved, supervisor)
        saved, supervisor = _start(saved, saved, {}, owner)
        spec = replace(spec, ports=saved.ports, transport=saved.transport)
    running = saved.nodes if spec.max_nodes else control.nodes(spec, timeout_s)
    if spec.nodes != running or size:
        spec = resizing.resize(spec, running, supervisor)
    if is_resized:
        node_sizes.wait_resized(spec, timeout_s)
    with control.reporting_signal(supervisor):
        _wait_ready(spec, timeout_s, started_s)
    if not spec.max_nodes:  # otherwise the autoscaler adopts them
        resizing.remove_nodes(spec, range(spec.nodes + 1, running + 1))
    return spec


def _change_backups(
    saved: ClusterSpec, overrides: Mapping[str, Any], supervisor: int
) -> ClusterSpec:
    """Change the backup schedule of a running cluster; return the saved spec."""
    saved = replace(saved, **{name: overrides[name] for name in overrides.keys() & BACKUP_SCHEDULE})
    _save_backup_credentials(saved, overrides)
    save(saved)
    os.kill(supervisor, signal.SIGUSR1)
    return saved


def _network_mode(spec: ClusterSpec) -> tuple[bool, ...]:
    """Return the settings that change the host's network in ways that only `down` undoes."""
    is_default = spec.api_address == LOOPBACK
    is_isolated = spec.api_address.startswith("127.")
    return spec.has_rootless_network, is_default, is_isolated, bool(spec.machine)


def require_spare_member(spec: ClusterSpec) -> None:
    """Raise ClusterError if restarting this machine's services would cost the store's quorum."""
    if spec.machine and run_dir.pid_of(spec.run, "store-1"):
        from .machines import quorum

        forks.check_in_fork(partial(quorum.require_spare_member, spec))


def _kill_outdated(spec: ClusterSpec, supervisor: int) -> None:
    """Kill a supervisor that runs old code, unless its successor could not start."""
    certificates.require_cas(spec, is_running=False)
    settings = launch.hand_over(spec, supervisor)  # fails on a full disk
    print("The package has changed: restarting the services. Pods keep running.")
    print(f"Settings that are kept: {', '.join(sorted(settings)) or 'none'}", flush=True)
    run_dir.end([supervisor], 0)  # on SIGTERM it would stop the pods


def _start(
    spec: ClusterSpec,
    saved: ClusterSpec | None,
    overrides: Mapping[str, Any],
    owner: int | None,
    etcd_content: Mapping[str, bytes] = {},
    reserved: Sequence[socket.socket] = (),
) -> tuple[ClusterSpec, int]:
    """Start a supervisor; return the cluster and its pid."""
    owner = launch.read(spec).living_owner if owner is None else owner
    spec, sockets = prepare(spec, saved, overrides, owner, reserved)
    external_etcd.install(spec, etcd_content)
    return spec, _fork(spec, sockets, owner)


def _refuse_live_changes(spec: ClusterSpec, saved: ClusterSpec) -> None:
    """Raise ClusterError for a change that a running cluster cannot apply."""
    if spec.machine != saved.machine:
        raise ClusterError(
            "--multi-machine: run `pybernetes down`, then `pybernetes up` with this flag"
        )
    for name in CHANGEABLE:
        old = getattr(saved, name)
        new = getattr(spec, name)
        is_ignored = name == "rootless_network" and spec.privileged
        if name not in ("nodes", *NODE_SIZE, *BACKUP_SCHEDULE) and new != old and not is_ignored:
            raise ClusterError(
                f"{flag_of(name)}: Invalid value: {new}: this cluster is running with"
                f" {old or 'none'}; run `pybernetes down`, then `pybernetes up` with this flag"
            )


def flag_of(field: str) -> str:
    """Return the flag of `up` that sets a field of ClusterSpec."""
    return "--" + FLAGS.get(field, field).replace("_", "-")


def _desired_spec(
    directory: Path, name: str, overrides: Mapping[str, Any], saved: ClusterSpec | None
) -> ClusterSpec:
    has_networks = preflight.is_privileged() and overrides.get("runtime") != "fake"
    context = data_dirs.context_of(directory)
    defaults = ClusterSpec(data_dir=directory, name=name, context=context, privileged=has_networks)
    requested = replace(defaults, **overrides)
    if "transport" not in overrides:
        requested = replace(requested, transport=platforms.default_transport(requested))
    spec = reconcile(saved, requested, frozenset(overrides))
    if saved is None and spec.etcd_servers and "stores" not in overrides:
        spec = replace(spec, stores=0)
    if spec.machine and not (saved and saved.machine):  # its peer port moves off the loopback
        custom_ports = {
            name: port for name, port in spec.ports.items() if name not in ports.WELL_KNOWN
        }
        spec = replace(spec, ports=custom_ports, store_member="" if saved else spec.machine)
        spec = replace(spec, cluster_id=local.new_cluster_id())
    if saved and saved.machine and saved.api_address != spec.api_address:
        local.require_no_store_peers(saved)
    if spec.has_rootless_network and spec.runtime == "auto":
        spec = replace(spec, runtime="process")
    validate(spec)
    spec = platforms.adapted(spec)
    preflight.check_flags(spec, overrides)
    if spec.backup_to or overrides.keys() & BACKUP_SCHEDULE:
        from .backup import settings

        settings.check(spec, overrides)
    return spec


def _save_backup_credentials(spec: ClusterSpec, overrides: Mapping[str, Any]) -> None:
    if "backup_to" in overrides:
        from .backup import settings

        settings.save_credentials(spec)


def prepare(
    spec: ClusterSpec,
    saved: ClusterSpec | None,
    overrides: Mapping[str, Any],
    owner: int | None = None,
    reserved: Sequence[socket.socket] = (),
) -> tuple[ClusterSpec, list[socket.socket]]:
    """Stop leftover services, choose addresses and ports, and save them in cluster.json.

    Returns the spec, and the sockets that reserve its CIDRs and ports. If the cluster was not
    stopped with `down`, its settings are restored to the environment. Raises ClusterError.
    """
    progress.refuse_half_restored(spec.data_dir)
    local.require_member(spec)
    spec = _with_transport(_with_saved_variables(preflight.with_node_groups(spec)), overrides)
    spec = platforms.adapted(spec)  # the environment may have chosen the transport
    if spec.machine:  # the machines of a cluster must not drift apart because one was restarted
        spec = replace(spec, environment=launch.settings_of(os.environ))
    is_new = saved is None or not spec.pki.exists()
    if not is_new:
        store_data.check(spec)
        certificates.require_cas(spec, is_running=False)
    listening = _take_over(spec)
    if saved is None:
        fixed = overrides.keys() & networks.FLAGS.keys()
        used_cidrs = data_dirs.cidrs_taken()
        spec, sockets = networks.choose(spec, fixed, used_cidrs, data_dirs.networks_last_used())
        spec = replace(spec, has_own_pod_cidr="pod_cidr" in fixed)
    else:
        sockets = [*reserved] or networks.reserve_all(spec)
    if not reserved:
        has_api_port = ports.take(spec.api_port, sockets, spec.api_address)
        if not has_api_port and saved is None and "api_port" not in overrides:
            spec = replace(spec, api_port=ports.free_port(claims=sockets))
        spec = replace(spec, ports=ports.choose(spec, listening, sockets))
    if STORE_METRICS_VARIABLE in os.environ:
        spec = replace(spec, ports=ports.without_store_metrics(spec.ports))
    preflight.check(spec, listening)
    for name in launch.overridden(spec, os.environ):
        print(f"Warning: {name} is ignored: `up` sets this flag", file=sys.stderr)
    for conflict in overwritten_modules.find():
        print(f"Warning: {conflict.cause}. Fix: {conflict.fix}", file=sys.stderr)
    spec.data_dir.chmod(0o700)  # the user may have created the directory
    if spec != saved or not moves.is_recorded(spec.data_dir):
        save(spec)
    if is_new:
        store_data.allow_first_start(spec)
    for directory in (spec.run, spec.logs, spec.pki):
        directory.mkdir(parents=True, exist_ok=True, mode=0o700)
    _save_backup_credentials(spec, overrides)
    if spec.machine:
        local.prepare(spec)
    run_dir.remove_marker(spec.run / run_dir.DISCARD_PODS)
    launch.record(spec, owner)
    return spec, sockets


def _with_saved_variables(spec: ClusterSpec) -> ClusterSpec:
    """Add the saved variables to the environment. An empty one is removed from cluster.json."""
    settings = {**spec.environment, **launch.read(spec).settings, **launch.settings_of(os.environ)}
    os.environ.update(settings)
    for name, value in settings.items():
        if not value and (spec.machine or name in spec.environment):
            del os.environ[name]
    return replace(spec, environment={k: v for k, v in spec.environment.items() if settings[k]})


def _with_transport(spec: ClusterSpec, overrides: Mapping[str, Any]) -> ClusterSpec:
    """Choose the transport by flag, environment or cluster.json, in this order."""
    try:
        requested = requested_pair()
    except ValueError as error:
        raise ClusterError(str(error)) from error
    if requested is None or "transport" in overrides:
        return spec
    return replace(spec, transport=requested.value)


def _take_over(spec: ClusterSpec) -> list[str]:
    """Stop a previous supervisor's services, not the pods; return the remaining processes' names.

    The proxy forwards traffic until its successor has taken over.
    """
    running = run_dir.running_pids(spec.run)
    agents = [pid for name, pid in running.items() if name.startswith("node-")]
    run_dir.end(agents, 0)  # on SIGTERM they may be configured to stop their pods
    survivors = (*old_proxy.NAMES, NETWORK)
    # In order: leaders release their Leases, requests finish, the store's leadership moves.
    for prefixes in (*STOP_ORDER, ("",)):
        left = (each for each in run_dir.running_pids(spec.run).items() if each[0] not in survivors)
        run_dir.end([pid for name, pid in left if name.startswith(prefixes)], TAKEOVER_GRACE_S)
    return list(run_dir.running_pids(spec.run))


def _fork(spec: ClusterSpec, sockets: list[socket.socket], owner: int | None) -> int:
    """Start the supervisor in the background; return its pid."""
    if (unit := systemd.find(spec.data_dir)) is not None:
        for each in sockets:  # the service reserves them again
            each.close()
        return systemd.start(spec, unit)
    sockets = [control.listen(spec), *sockets]
    main = partial(_supervise_detached, spec, sockets, owner)
    pid = forks.fork(partial(forks.run_as, f"{run_dir.SUPERVISE}{spec.data_dir}", main))
    for each in sockets:
        each.close()
    return pid


def _supervise_detached(spec: ClusterSpec, sockets: list[socket.socket], owner: int | None) -> int:
    os.setsid()
    programs.write_to(spec.logs / "supervisor.log")
    os.chdir(spec.data_dir)
    if spec.privileged or os.geteuid() == 0:
        return supervise(spec, sockets, owner)
    from .systemd import scope

    return supervise(spec, sockets, owner, scope.enter(spec.data_dir))


def supervise(
    spec: ClusterSpec,
    sockets: list[socket.socket],
    owner: int | None = None,
    wait_for_scope: Callable[[], None] = lambda: None,
) -> int:
    """Run a cluster until SIGTERM; return the exit code.

    `sockets` are its control socket and the reservations from `prepare`.
    """
    os.environ[VARIABLE] = spec.transport  # this process is the supervisor: its services inherit it
    try:
        issuing = certificates.Issuing(spec)
    except BlockingIOError:
        print(f"pybernetes: {forks.TOO_MANY}", file=sys.stderr)
        return 1
    from pybernetes.cluster.supervisor import Supervisor

    wait_for_scope()  # systemd created the scope during the import
    set_process_title("pybernetes", f"{run_dir.SUPERVISE}{spec.data_dir}")
    try:
        Supervisor(spec, sockets, _load_backups).run(issuing, owner, systemd.notify_started)
    except ClusterError as error:
        print(f"pybernetes: {error}", file=sys.stderr)
        return 1
    return 0


def _load_backups() -> "Schedule":
    from .backup.schedule import Schedule

    return Schedule()


def _wait_ready(
    spec: ClusterSpec, timeout_s: float, started_s: float, started: int | None = None
) -> None:
    """Wait until all processes and nodes are ready. Raises ClusterError.

    `started` is the supervisor of a cluster that was down: a failure stops that cluster again. Any
    other cluster keeps running, with its pods.
    """
    reported: set[str] = set()
    restarts_before: dict[str, int] = {}

    def report(name: str, text: str) -> None:
        if name not in reported:
            reported.add(name)
            print(f"  {time.monotonic() - started_s:5.2f} s  {text}", flush=True)

    for status in control.statuses(spec, timeout_s):
        if spec.machine:  # it may be fenced at any time
            local.require_member(load(spec.data_dir) or spec)
        for process in status["processes"]:
            name = process["name"]
            attempts = process["restarts"] - restarts_before.setdefault(name, process["restarts"])
            if process["state"] == "ready":
                report(name, f"{name} is ready")
            elif attempts >= ATTEMPTS_MAX:
                local.require_member(spec)
                raise _failure(spec, process, started)
        for node in status["nodes_ready"]:
            display_name = spec.machine if spec.machine and node == "node-1" else node
            report(f"Node {node}", f"node {display_name} is Ready")
        if not control.unready(spec, status):
            return
    if started is not None and not run_dir.running_pids(spec.run):
        launch.forget(spec)
    local.require_member(spec)
    log = spec.logs / "supervisor.log"
    line = last_line(log)
    if line.startswith("pybernetes: "):
        raise ClusterError(line.removeprefix("pybernetes: "))
    raise ClusterError(f"the supervisor has exited. The last line of {log}: {line}")


def _failure(spec: ClusterSpec, process: Mapping[str, Any], started: int | None) -> ClusterError:
    name = process["name"]
    text = f"{name} failed to start: {process['detail']}\nLog: {spec.logs / name}.log"
    if name in store_data.lost(spec):  # replacing it needs the other members
        text += f"\nThe other members keep the cluster running. See {store_data.GUIDE}."
    elif started is not None:
        stop(spec, started)
    return ClusterError(text)


def stop(spec: ClusterSpec, supervisor: int | None, *, remove_pods: bool = False) -> None:
    """Stop a cluster's processes, and undo their changes to the host. Raises ClusterError.

    The pods' logs and emptyDirs are kept, unless `remove_pods` is set.
    """
    if remove_pods:
        run_dir.discard_pods(spec.run)
    elif supervisor and not launch.is_current(spec):
        run_dir.end([supervisor], 0)  # on SIGTERM an older release would remove the pods
        supervisor = None
    if systemd.stop(spec.data_dir):
        supervisor = run_dir.locked_by(spec.run)
    is_clean = run_dir.end_supervisor(spec.run, supervisor, STOP_TIMEOUT_S)
    if not is_clean or (remove_pods and cleanup.has_pods(spec)):
        cleanup.clean_unsupervised(spec, STOP_TIMEOUT_S, remove_pods=remove_pods)
    launch.forget(spec)
