"""The supervisor: preloads a cluster's programs, forks them and keeps them running.

`Supervisor.run` has three phases:

1. Start: take the cluster's lock, import the programs, and fork a child for each planned process.
2. Supervise, until SIGTERM: read the children's reports, and restart those that exit, with a
   back-off. `children.py` has their states. Certificate renewal and backups are polled here too.
3. Stop: end the children and the pods, dependencies last, and undo their changes to the host.

Modules are imported once per cluster, so a restart is fast. The supervisor is a plain `poll` loop
with no event loop, threads or TLS, which would interfere with forking. It creates the services'
listening sockets and keeps them open, so connections are not refused during a restart. Services
report their state through a pipe (`activation`).

A service that sends no heartbeat through that pipe is killed and restarted. The supervisor needs no
free disk space.

If its lock file is deleted, as by `rm -rf` on the data directory, no command can find the cluster
through files any more. The supervisor then kills everything and removes the cluster's `remains`.

Crash-only: a supervisor that was killed leaves its processes behind; the next one replaces them.
On SIGUSR1 it reloads cluster.json, and starts, stops or restarts processes to match.
`status_watchers.py` serves the clients of its control socket.
"""

import gc
import os
import selectors
import signal
import socket
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Protocol

from pybernetes.component import crashes
from pybernetes.component.supervision import CHECK_INTERVAL_S
from pybernetes.linux import activation, unused_memory
from pybernetes.linux.activation import Activation
from pybernetes.linux.descriptors import nonblocking_pipe
from pybernetes.linux.pids import exit_descriptor, thread_states

from . import (
    cleanup,
    directory_lock,
    fault_record,
    forks,
    old_proxy,
    preload,
    programs,
    rootless,
    run_dir,
    store_data,
)
from .children import Child, Processes
from .listeners import Listeners
from .pki.certificates import Issuing
from .pki.renewal import Renewal
from .plan import NETWORK, processes, uses_network
from .spec import ClusterError, ClusterSpec, load
from .status_watchers import StatusWatchers

STOP_GRACE_S = 8.0
"""The grace period between SIGTERM and SIGKILL; longer than a service's own drain."""
CLOSE_LISTENERS_FROM_DELAY_S = 0.5
"""From this restart delay on, a child's listeners are closed, so that its clients fail over."""
PIPE_BYTES = 65_536


class Backups(Protocol):
    """Scheduled backups, which the supervisor polls."""

    def poll(
        self, spec: ClusterSpec, close_inherited: Callable[[], None], *, is_ready: bool
    ) -> None: ...

    def stop(self) -> None: ...


class Supervisor:
    """Runs the processes of one cluster."""

    def __init__(
        self,
        spec: ClusterSpec,
        sockets: Sequence[socket.socket],
        load_backups: Callable[[], Backups],
    ) -> None:
        """The `sockets` stay open while the cluster is up. The first is the control socket."""
        self._spec = spec
        self._held_sockets = sockets
        self._control_socket = sockets[0]
        self._processes = Processes.of(processes(spec))
        self._listeners = Listeners()
        self._renewal = Renewal()
        self._load_backups = load_backups
        self._backups: Backups | None = None
        self._selector = selectors.PollSelector()  # an epoll would be shared with forks
        self._report_pipes: dict[str, int] = {}
        """The read end of each child's pipe, by name."""
        self._status_watchers = StatusWatchers(self._selector, self._processes.encode)
        self._must_stop = False
        self._must_reload = False
        self._liveness_due_s = 0.0
        self._has_network = False
        """Whether `_start_network` has succeeded, and the network has not exited since."""

    def run(self, issuing: Issuing, owner: int | None, notify_started: Callable[[], None]) -> None:
        """Start all processes, keep them running until SIGTERM or `owner` exits, then stop them.

        `issuing` is a fork that is creating the missing certificates. `owner` is a pid. Raises
        ClusterError if the cluster is already up, the owner does not exist, or certificates cannot
        be issued.
        """
        gc.disable()  # imports create no garbage
        self._handle_signals()  # before locking: a process that sees the lock may send a signal
        run_dir.lock(self._spec.run)
        directory_lock.release(self._spec.data_dir)
        notify_started()
        crashes.report_through(self._spec.run / crashes.LINK)
        if owner is not None:
            self._watch_owner(owner)
        self._control_socket.setblocking(False)
        self._selector.register(
            self._control_socket, selectors.EVENT_READ, self._status_watchers.accept
        )
        self._start_all(issuing)
        # Startup is over. Exempt its objects from garbage collection, and release spare memory.
        gc.freeze()
        gc.enable()
        unused_memory.release()
        while not (self._must_stop or run_dir.is_lock_deleted()):
            if self._must_reload:
                self._must_reload = False
                self._reload()
            else:
                self._poll_once(CHECK_INTERVAL_S)
                self._renewal.poll(self._spec, self._close_inherited)
                self._poll_backups()
        self._renewal.stop()
        if self._backups is not None:
            self._backups.stop()
        self._stop_all()

    def _start_all(self, issuing: Issuing) -> None:
        """Fork all processes, as soon as their programs and certificates are there."""
        *others, last = self._processes.to_start()
        # The processes start in two waves, so that the slowest step runs while the other programs
        # load. With several stores, that step is their leader election, so they are the first wave.
        # With one store, it is the API server's bootstrap, so the first wave is those two
        # processes.
        early_count = max(self._spec.stores, 2)
        first_wave = others[:early_count]
        second_wave = others[early_count:]
        preload.load(child.plan.program for child in first_wave)
        self._start_wave(first_wave, issuing)
        preload.load(child.plan.program for child in self._processes.children.values())
        self._start_wave(second_wave, issuing)
        try:
            issuing.wait()  # before the last one, so that a ready cluster has its kubeconfig
        except ClusterError:
            self._stop_all()
            raise
        self._start(last)

    def _start_wave(self, children: Sequence[Child], issuing: Issuing) -> None:
        """Wait for the services' certificates, then fork children whose programs are loaded."""
        issuing.wait_for_services()
        preload.prepare_fork(self._spec.pki / "ca.crt")
        for child in children:
            self._start(child)
            self._poll_once(wait_s=0)

    # --- the loop ---

    def _poll_once(self, wait_s: float) -> None:
        """Run one iteration of the loop: wait for events, and handle them."""
        # Wake up in time for the next liveness check, and for the next scheduled start of a child.
        due_s = min(self._liveness_due_s, self._processes.next_due_s() or self._liveness_due_s)
        wait_s = min(wait_s, max(0.0, due_s - time.monotonic()))
        for key, _ in self._selector.select(wait_s):
            is_still_open = self._selector.get_map().get(key.fd) is key  # a handler may close it
            if is_still_open:
                handler = key.data
                handler(key.fileobj)
        for child in self._processes.due(time.monotonic()):
            self._start(child)
        if time.monotonic() >= self._liveness_due_s:
            self._liveness_due_s = time.monotonic() + CHECK_INTERVAL_S
            self._check_liveness()
        if self._status_watchers.sockets:
            self._status_watchers.publish()

    def _poll_backups(self) -> None:
        if self._backups is None and self._spec.backup_to:
            self._backups = self._load_backups()
        if self._backups is not None:
            apiserver = self._processes.children.get("apiserver")
            is_ready = apiserver is not None and apiserver.state == "ready"
            self._backups.poll(self._spec, self._close_inherited, is_ready=is_ready)

    def _check_liveness(self) -> None:
        """Kill the children that hang, but not those that were paused on purpose."""
        for name, child in self._processes.children.items():
            if not child.pid or child.is_leaving:
                continue
            # Read the kernel's thread states only if the child has missed a heartbeat, or was
            # paused.
            states = thread_states(child.pid) if child.silent_checks or child.is_paused else set()
            is_frozen = "T" in states  # stopped by a signal
            is_held = is_frozen and fault_record.is_paused_on_purpose(self._spec, name)
            child.check(states, is_held=is_held)  # decides `is_hung`
            if child.is_hung:
                os.kill(child.pid, signal.SIGKILL)

    def _handle_signals(self) -> None:
        """Install handlers that only set a flag; a pipe wakes the loop, which acts on it."""
        read_end, write_end = nonblocking_pipe()
        signal.set_wakeup_fd(write_end)
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, self._request_stop)
        signal.signal(signal.SIGUSR1, self._request_reload)
        self._selector.register(read_end, selectors.EVENT_READ, lambda _: os.read(read_end, 4096))

    def _request_stop(self, *_: object) -> None:
        self._must_stop = True
        run_dir.announce_stop()

    def _request_reload(self, _number: int, _frame: object) -> None:
        self._must_reload = True

    def _watch_owner(self, owner: int) -> None:
        """Arrange for the cluster to stop when the process `owner` exits."""
        try:
            exit_fd = exit_descriptor(owner)
        except OSError as error:  # EINVAL means an impossible pid
            raise ClusterError(
                f"--owner: Invalid value: {owner}: there is no such process"
            ) from error

        def on_owner_exit(_: object) -> None:
            self._unregister_and_close(exit_fd)
            self._request_stop()

        self._selector.register(exit_fd, selectors.EVENT_READ, on_owner_exit)

    # --- processes ---

    def _start(self, child: Child) -> None:
        """Start a child, in place of any process that an earlier supervisor has left behind."""
        if not self._has_network and uses_network(child.plan):
            try:  # before the handover, which must not pass on the sockets of a dead network
                self._start_network()
            except ClusterError as error:
                self._fail_start(child, str(error))
                return
        # An old proxy is not killed. The new one gets a connection to it, and takes over its
        # sockets.
        is_proxy = child.plan.name == old_proxy.PROXY
        if is_proxy and (predecessor := old_proxy.begin_handover(self._spec)):
            with predecessor:
                self._fork(child, {activation.PREDECESSOR: predecessor})
            return
        if leftover_pid := run_dir.pid_of(self._spec.run, child.plan.name):
            run_dir.end([leftover_pid], grace_s=0)
        self._fork(child, connections={})

    def _fork(self, child: Child, connections: dict[str, socket.socket]) -> None:
        """Fork a child with its listeners and `connections`, and watch for its reports and exit."""
        plan = child.plan
        run_dir.remove_marker(run_dir.pause_marker(self._spec.run, plan.name))
        try:
            sockets = self._listeners.of(plan)
        except ClusterError as error:  # another program took a port while it was closed
            self._fail_start(child, str(error))
            return
        read_end, write_end = nonblocking_pipe()
        preload.keep_memory_shared()
        # The child receives its sockets, and functions to report its state and to detect our death.
        handoff = Activation(
            sockets | connections,
            partial(_report_state, forks.Descriptor(write_end)),
            partial(_has_lost_parent, os.getpid()),
        )
        try:
            pid = forks.fork(lambda: self._run_child(child, handoff))
        except OSError as error:  # out of memory or processes
            os.close(read_end)
            self._fail_start(child, f"cannot fork: {error.strerror}")
            return
        finally:
            os.close(write_end)
        self._report_pipes[plan.name] = read_end
        self._selector.register(read_end, selectors.EVENT_READ, lambda _: self._read_reports(child))
        exit_fd = exit_descriptor(pid)
        self._selector.register(exit_fd, selectors.EVENT_READ, lambda _: self._reap(child, exit_fd))
        child.start(pid, time.monotonic())

    def _fail_start(self, child: Child, reason: str) -> None:
        """Treat a child that could not be forked as one that has exited at once."""
        child.start(pid=0, now_s=time.monotonic())
        self._schedule_restart(child, reason)

    def _start_network(self) -> None:
        """Start or adopt the holder of a rootless cluster's namespaces. Raises ClusterError."""
        if not run_dir.pid_of(self._spec.run, NETWORK):
            old_proxy.kill(self._spec)  # its sockets are in the old network namespace
        try:
            pid = rootless.start(self._spec, self._close_inherited)
            if pid is not None:
                exit_fd = exit_descriptor(pid)
                self._selector.register(
                    exit_fd, selectors.EVENT_READ, lambda _: self._on_network_exit(pid, exit_fd)
                )
        except OSError as error:
            raise ClusterError(f"cannot start the pod network: {error.strerror}") from error
        self._has_network = True

    def _on_network_exit(self, pid: int, exit_fd: int) -> None:
        """Restart the services that use the rootless network.

        That starts a new network, in which they recreate the pods.
        """
        self._unregister_and_close(exit_fd)
        rootless.reap(pid)
        self._has_network = False
        print(f"{NETWORK}: exited; restarting the proxy, the nodes and their pods", flush=True)
        for child in self._processes.children.values():
            if child.pid and uses_network(child.plan):
                os.kill(child.pid, signal.SIGKILL)

    def _run_child(self, child: Child, handoff: Activation) -> int:
        """In a new fork, run the child's program, and return its exit code."""
        spec = self._spec
        plan = child.plan
        # Write the pid while this fork shares the lock, so the next supervisor finds every process.
        try:
            run_dir.write_pid(spec.run, plan.name, os.getpid())
        except OSError as error:
            print(f"{plan.name}: cannot write its pid file: {error.strerror}")
        self._close_inherited(plan.name)
        log = spec.logs / f"{plan.name}.log"
        flags = store_data.flags(spec, plan)
        rootless.enter(spec, plan)
        activate = partial(activation.activate, handoff)
        return programs.run(plan.name, plan.program, flags, spec.data_dir, log, activate)

    def _close_inherited(self, name: str = "") -> None:
        """In a fork, close the supervisor's descriptors, except the listeners of child `name`."""
        signal.set_wakeup_fd(-1)
        for key in list(self._selector.get_map().values()):
            if isinstance(key.fileobj, int):
                os.close(key.fileobj)
        for inherited_socket in (*self._held_sockets, *self._status_watchers.sockets):
            inherited_socket.close()
        self._listeners.close_others(name)
        run_dir.close_inherited_lock()

    def _read_reports(self, child: Child) -> None:
        """Read a service's state reports from its pipe."""
        reports = os.read(self._report_pipes[child.plan.name], PIPE_BYTES).decode().splitlines()
        if not reports:
            # The child has closed the pipe. Forget it now, because another child's pipe may reuse
            # the descriptor before `_reap` runs.
            self._unregister_and_close(self._report_pipes.pop(child.plan.name))
        for report in reports:
            child.record_report(report)
            if report == activation.SERVING:
                child.has_served = True
                store_data.note_ready(self._spec, child.plan.name)
            elif report == activation.NODE_READY:
                self._processes.nodes_ready.add(child.plan.name)
            elif report == activation.NODE_NOT_READY:
                self._processes.nodes_ready.discard(child.plan.name)

    def _reap(self, child: Child, exit_fd: int) -> None:
        """Reap a process that has exited, and schedule its restart if needed."""
        self._unregister_and_close(exit_fd)
        _, status = os.waitpid(child.pid, 0)
        name = child.plan.name
        if name in self._report_pipes:
            self._unregister_and_close(self._report_pipes.pop(name))
        self._processes.nodes_ready.discard(name)
        if child.is_leaving or self._processes.stopping:
            run_dir.forget(self._spec.run, name)
            child.pid = 0
            child.state = "stopped"
            child.is_paused = False
            return
        code = os.waitstatus_to_exitcode(status)
        reason = programs.exit_reason(self._spec.logs / f"{name}.log", code)
        if child.is_hung:
            reason = "hung: killed by the supervisor"
        self._schedule_restart(child, reason, exit_code=code)

    def _schedule_restart(self, child: Child, reason: str, *, exit_code: int | None = None) -> None:
        child.exit_code = exit_code
        child.end(reason, time.monotonic(), was_killed=exit_code == -signal.SIGKILL)
        if child.delay_s >= CLOSE_LISTENERS_FROM_DELAY_S:
            self._listeners.close(child.plan.name)
        print(f"{child.plan.name}: {reason}; restart in {child.delay_s:.1f} s", flush=True)

    def _unregister_and_close(self, descriptor: int) -> None:
        self._selector.unregister(descriptor)
        os.close(descriptor)

    def _reload(self) -> None:
        """Reload cluster.json, and make the processes match it."""
        try:
            spec = load(self._spec.data_dir)
        except ClusterError as error:
            print(error, flush=True)
            return
        if spec is None:
            return
        self._spec = spec
        children = self._processes.children
        desired = {plan.name: plan for plan in processes(spec)}
        changed = [
            child
            for name, child in children.items()
            if name in desired and desired[name] != child.plan
        ]
        for child in changed:
            if child.pid and child.plan.name.startswith("node-"):
                os.kill(child.pid, signal.SIGKILL)  # on SIGTERM an agent may stop its pods
        self._stop_group(changed)
        for child in changed:
            name = child.plan.name
            children[name] = Child(desired[name])
            self._start(children[name])
        leaving = [child for name, child in children.items() if name not in desired]
        for name in desired.keys() - children.keys():
            children[name] = Child(desired[name])
            self._start(children[name])
        self._status_watchers.publish()
        self._stop_group(leaving)
        for child in leaving:
            del children[child.plan.name]
        self._status_watchers.publish()

    def _stop_all(self) -> None:
        """Stop all processes and pods, and undo their changes to the host."""
        try:
            if run_dir.is_lock_deleted():
                print("the lock file has been deleted; killing the cluster", flush=True)
            else:
                self._stop_in_order()
        finally:
            cleanup.sweep(self._spec)

    def _stop_in_order(self) -> None:
        """Stop the processes and pods gracefully, dependencies last."""
        self._processes.stopping = True
        self._status_watchers.publish()
        fault_record.delete(self._spec)
        # The first group, with the node agents, stops before the pods. `cleanup.clean` then stops
        # the pods, and calls `stop_services` once no pod needs the other processes.
        before_pods, *after_pods = self._processes.to_stop()
        self._stop_group(before_pods)

        def stop_services() -> None:
            for group in after_pods:
                self._stop_group(group)
            old_proxy.kill(self._spec)

        try:
            cleanup.clean(self._spec, stop_services, self._close_inherited)
        finally:
            rootless.stop(self._spec)

    def _stop_group(self, group: Sequence[Child]) -> None:
        """Stop a group of processes, while still supervising the others."""
        for child in group:
            child.is_leaving = True
            self._listeners.close(child.plan.name)
        for signal_number in (signal.SIGTERM, signal.SIGKILL):
            running = [child for child in group if child.pid]
            for child in running:
                os.kill(child.pid, signal_number)
                os.kill(child.pid, signal.SIGCONT)  # a paused child cannot handle SIGTERM
            until_s = time.monotonic() + STOP_GRACE_S
            while any(child.pid for child in running) and time.monotonic() < until_s:
                self._poll_once(max(0.0, until_s - time.monotonic()))


def _report_state(pipe: int, state: str) -> None:
    with suppress(BrokenPipeError, BlockingIOError):  # the supervisor is dead, or frozen for hours
        os.write(pipe, state.encode() + b"\n")


def _has_lost_parent(parent: int) -> bool:
    return os.getppid() != parent
