"""The watcher's loop: it samples the processes that have run, and answers requests.

A *round* finds new processes, samples those that have used CPU time, and enforces the limits of
their containers. Only a running process can grow or fork, so an idle one costs one clock reading a
round. Rounds are postponed whenever the watcher has used up its share of a CPU.
"""

import gc
import marshal
import os
import select
import socket
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any

from pybernetes.linux import apparmor_labels

from ...spec import Spec
from ..protocol import OK
from . import containers, readings, requests
from .arrivals import Arrivals
from .containers import Container, Process
from .requests import REQUEST_BYTES_MAX, Limit, Totals

ROUND_INTERVAL_S = 0.04
BUSY_ROUND_INTERVAL_S = 0.004
"""The interval while a process is new or grows fast."""
FAST_GROWTH_BYTES = 1 << 20
SAMPLE_CPU_NS = 1_000_000
"""A process is sampled after this much CPU time, in which it can fill a few megabytes."""
FULL_ROUND_INTERVAL_S = 2.0
"""A full round lists /proc, and samples each process that has run at all."""
CPU_SHARE_PER_CONTAINER = 0.0003
"""The share of a CPU that the watcher may use: 1.5 % for 50 containers."""
CPU_SHARE_MIN = 0.0075
CPU_RESERVE_S = 0.1
"""How much unused CPU time the watcher may save up for bursts."""
CPU_PER_START_S = 0.05
"""What each new container adds to the reserve, since programs change most when they start."""
PAUSE_S_MAX = 1.0
"""The longest time between two rounds, however costly the last one was."""
BACKLOG = 1024


def serve(socket_path: str, client: socket.socket) -> None:
    """Enforce limits until the client has exited and no container is left. Raises OSError."""
    gc.enable()
    apparmor_labels.leave_own_profile()  # so that a confined container accepts our SIGKILL
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with suppress(FileNotFoundError):
        os.unlink(socket_path)
    os.umask(0o077)
    with requests.short_address(socket_path) as address:
        listener.bind(address)
    listener.listen(BACKLOG)
    watcher = Watcher()
    client.sendall(OK.encode())
    poll = select.poll()
    poll.register(listener, select.POLLIN)
    poll.register(client, select.POLLIN)
    has_client = True
    pace = Pace()
    while has_client or watcher.container_count:
        events = poll.poll(pace.wait_ms() if watcher.container_count else None)
        for descriptor, _ in events:
            if descriptor == listener.fileno():
                with pace.not_counted():
                    _answer(listener, watcher)
            else:  # the client sends nothing, so it has exited
                poll.unregister(client)
                has_client = False
        if not pace.wait_ms():
            with pace.not_counted():
                watcher.catch_up()
            is_busy = watcher.run_round()
            pace.plan_round(is_busy=is_busy, container_count=watcher.container_count)
    with suppress(FileNotFoundError):
        os.unlink(socket_path)


def _answer(listener: socket.socket, watcher: "Watcher") -> None:
    connection, _ = listener.accept()
    with connection:
        connection.settimeout(1.0)
        try:
            request = marshal.loads(connection.recv(REQUEST_BYTES_MAX))
        except OSError, EOFError:  # the sender was killed or frozen
            return
        response = watcher.perform(request)
        with suppress(OSError):
            connection.send(b"%d" % response)


class Pace:
    """Times the rounds, so that the watcher stays within its share of a CPU."""

    def __init__(self) -> None:
        self._reserve_s = CPU_RESERVE_S
        """The CPU time that the watcher may still use; negative after it has used too much."""
        self._planned_at_s = time.monotonic()
        self._cpu_s = time.process_time()
        self._round_at_s = self._planned_at_s
        self._container_count = 0

    def wait_ms(self) -> float:
        return max(0.0, self._round_at_s - time.monotonic()) * 1000

    @contextmanager
    def not_counted(self) -> Iterator[None]:
        """Leave out the work for a request, so that a start or a resize causes no blind pause."""
        started_cpu_s = time.process_time()
        yield
        self._cpu_s += time.process_time() - started_cpu_s

    def plan_round(self, *, is_busy: bool, container_count: int) -> None:
        cpu_share = max(CPU_SHARE_MIN, container_count * CPU_SHARE_PER_CONTAINER)
        now_s = time.monotonic()
        cpu_s = time.process_time()
        earned_s = (now_s - self._planned_at_s) * cpu_share
        earned_s += max(0, container_count - self._container_count) * CPU_PER_START_S
        self._container_count = container_count
        self._reserve_s = min(CPU_RESERVE_S, self._reserve_s + earned_s) - (cpu_s - self._cpu_s)
        self._reserve_s = max(self._reserve_s, -PAUSE_S_MAX * cpu_share)
        self._planned_at_s = now_s
        self._cpu_s = cpu_s
        may_hurry = self._reserve_s > CPU_RESERVE_S / 2  # the rest keeps the usual rounds on time
        interval_s = BUSY_ROUND_INTERVAL_S if is_busy and may_hurry else ROUND_INTERVAL_S
        self._round_at_s = now_s + max(interval_s, -self._reserve_s / cpu_share)


class Watcher:
    """All watched containers of one engine."""

    def __init__(self) -> None:
        self._containers: dict[str, Container] = {}
        """By directory."""
        self._processes: dict[int, Process] = {}
        self._cpu_ns_by_pid: dict[int, int | None] = {}
        """The clock of each process in the latest round; None if it has been reaped."""
        self._limits: dict[str, Limit] = {}
        """By path."""
        self._sharers: dict[str, list[Container]] = {}
        """The containers of each limit."""
        self._arrivals = Arrivals()
        self._has_unlisted_shims = False
        self._full_round_at_s = 0.0

    @property
    def container_count(self) -> int:
        return len(self._containers)

    def perform(self, request: dict[str, Any]) -> int:
        """Carry out a request of `requests.py`, and return the response."""
        match request["verb"]:
            case requests.WATCH:
                self._watch(request["directory"], request["shims"])
                self._has_unlisted_shims |= request.get("has_descendants", False)
            case requests.EXITED if container := self._containers.get(request["directory"]):
                cpu_ns_by_pid = {pid: readings.cpu_ns(pid) for pid in container.processes}
                self._sample(cpu_ns_by_pid, cpu_ns_min=1)
                container.add_exit(Totals(*request["totals"]), is_first=request["is_first"])
                self._enforce([container])
                return container.is_killed
            case requests.USAGE:
                self.catch_up()
                self.run_round()
                path = request["limit"]
                return containers.usage(requests.read_limit(path), self._sharers.get(path, ()))
        return 0

    def _watch(self, directory: str, shim_pids: Iterable[int]) -> None:
        container = self._containers.get(directory)
        if container is None:
            try:
                container = Container(directory, Spec.read(directory))
            except FileNotFoundError:  # it has just been removed
                return
            self._containers[directory] = container
            for path in container.spec.memory_limits:
                self._sharers.setdefault(path, []).append(container)
        for path in container.spec.memory_limits:
            limit = requests.read_limit(path)
            if limit != self._limits.get(path):
                self._limits[path] = limit
                for sharer in self._sharers[path]:
                    sharer.forget_peaks()
        for pid in shim_pids:
            if pid not in self._processes:
                self._add(pid, container, is_new=False)
        self._cpu_ns_by_pid = {}  # so that the next round is not skipped

    def run_round(self) -> bool:
        """Run one round; return whether a process is new or grows fast."""
        is_full = time.monotonic() >= self._full_round_at_s
        recent_pids = self._arrivals.recent()
        previous_cpu_ns = self._cpu_ns_by_pid
        self._cpu_ns_by_pid = {pid: readings.cpu_ns(pid) for pid in self._processes}
        if self._cpu_ns_by_pid == previous_cpu_ns and not is_full:
            return False  # none has run, so none has forked either
        added = self._adopt(recent_pids, is_new=True)
        if is_full:
            added += self._adopt(self._arrivals.listed(), is_new=True)
            self._full_round_at_s = time.monotonic() + FULL_ROUND_INTERVAL_S
        cpu_ns_min = 1 if is_full else SAMPLE_CPU_NS
        growth_by_container = self._sample(self._cpu_ns_by_pid, cpu_ns_min=cpu_ns_min)
        self._enforce(growth_by_container)
        return bool(added) or max(growth_by_container.values(), default=0) >= FAST_GROWTH_BYTES

    def catch_up(self) -> None:
        """Add the processes of containers that already ran when they were first watched."""
        if not self._has_unlisted_shims:
            return
        self._has_unlisted_shims = False
        self._arrivals.forget_listing()
        self._adopt(self._arrivals.listed(), is_new=False)
        self._cpu_ns_by_pid = {}  # so that the next round is not skipped

    def _adopt(self, pids: Iterable[int], *, is_new: bool) -> int:
        """Add those of the processes that belong to a container; return their number."""
        children: dict[int, list[int]] = {}
        for pid in dict.fromkeys(pids):
            is_candidate = pid not in self._processes and readings.cpu_ns(pid) is not None
            if is_candidate and (stat := readings.read_stat(pid)):
                children.setdefault(stat.parent, []).append(pid)
        if not children:
            return 0
        count_before = len(self._processes)
        self._adopt_by_namespace(children, is_new=is_new)
        parents = [self._processes[pid] for pid in children if pid in self._processes]
        for parent in parents:  # the list grows during the loop
            for pid in children.pop(parent.pid, ()):
                if pid not in self._processes:
                    parents.append(self._add(pid, parent.container, is_new=is_new))
        return len(self._processes) - count_before

    def _adopt_by_namespace(self, children: dict[int, list[int]], *, is_new: bool) -> None:
        """Add the orphans that the first process of a shared PID namespace has taken over."""
        by_namespace = {
            container.mount_namespace: container
            for container in self._containers.values()
            if container.mount_namespace
        }
        if not by_namespace:
            return
        for pids in children.values():
            for pid in pids:
                if container := by_namespace.get(readings.mount_namespace(pid)):
                    self._add(pid, container, is_new=is_new)

    def _add(self, pid: int, container: Container, *, is_new: bool) -> Process:
        process = Process(pid, container, is_new=is_new)
        container.processes[pid] = process
        self._processes[pid] = process
        self._cpu_ns_by_pid[pid] = readings.cpu_ns(pid)
        return process

    def _sample(
        self, cpu_ns_by_pid: Mapping[int, int | None], *, cpu_ns_min: int
    ) -> dict[Container, int]:
        """Sample the processes that have run; return how much each one's container has grown."""
        due = []
        reaped = []
        for pid, cpu_ns in cpu_ns_by_pid.items():
            process = self._processes[pid]
            if cpu_ns is None:
                reaped.append(process)
            elif cpu_ns != process.cpu_ns and process.is_due(cpu_ns, cpu_ns_min):
                process.cpu_ns = cpu_ns
                due.append(process)
        for process in reaped:  # first, because their parents' samples include their faults
            self._remove(process)
        growth_by_container: dict[Container, int] = {}
        for process in due:
            previous = process.reading
            reading = readings.read(process.pid, previous)
            if reading is None:
                continue
            if previous is not None and previous.start_ticks != reading.start_ticks:
                self._remove(process)  # another process has got its PID
                continue
            container = process.container
            container.add_reading(process, reading)
            growth_bytes = reading.sample.resident - (previous.sample.resident if previous else 0)
            growth_by_container[container] = growth_by_container.get(container, 0) + growth_bytes
        return growth_by_container

    def _remove(self, process: Process) -> None:
        container = process.container
        del self._processes[process.pid]
        container.remove(process)
        if container.processes:
            return
        del self._containers[container.directory]
        for path in container.spec.memory_limits:
            self._sharers[path].remove(container)
            if not self._sharers[path]:
                del self._sharers[path]
                del self._limits[path]

    def _enforce(self, changed: Iterable[Container]) -> None:
        for container in changed:
            if container.is_killed:  # a fork may have escaped the first signals
                container.kill()
            for path in container.spec.memory_limits:
                limit = self._limits.get(path)
                if limit is not None and limit.size_bytes:
                    containers.enforce(limit, self._sharers[path])
            container.peak_bytes = 0
