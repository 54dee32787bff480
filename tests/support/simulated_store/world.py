"""A simulated cluster: its members, the possible faults, and client connections."""

import asyncio
import errno
import random
from collections.abc import Callable, Coroutine
from contextvars import Context
from dataclasses import replace
from typing import Any

from pybernetes.services.store.config import Config
from pybernetes.services.store.core.members import Members
from pybernetes.services.store.core.state import State
from pybernetes.services.store.member.bootstrap import CannotJoin, cluster_id, initial_members
from pybernetes.services.store.member.replica import RemovedFromCluster
from pybernetes.services.store.raft.membership import member_name
from pybernetes.services.store.storage.directory import WrongDirectory
from pybernetes.services.store.storage.disk import DiskFailed
from tests.support.disk import Medium, PowerLost
from tests.support.processes import Process
from tests.support.tcp import Tcp, TcpLoop

from .member import DATA, LOG_LIMITS, Incarnation, run_member
from .truth import Truth, Violation

CLIENT_TIMEOUT_S = 7.0
"""The client request timeout, which exceeds a member's own request timeout."""

POLL_S = 0.05
RECOVER_S = 15.0
"""The time limit for electing a leader after faults stop, and for converging after requests
stop.
"""


class Unreachable(Exception):
    """The request did not reach the member."""


class Lost(Exception):
    """No response arrived, so the outcome of the request is unknown."""


class Member:
    """A member, running or not; its disk survives restarts."""

    def __init__(self, name: str, medium: Medium, id: str) -> None:
        self.name = name
        self.medium = medium
        self.id = id
        self.process: Process | None = None
        self.life: Incarnation | None = None
        self.gone: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    @property
    def is_on(self) -> bool:
        """Whether the member's process exists, even if it is still starting or is frozen."""
        return self.process is not None


class World:
    """The whole simulation, with all randomness derived from one seed."""

    def __init__(self, seed: str, size: int) -> None:
        loop = asyncio.get_running_loop()
        assert isinstance(loop, TcpLoop)
        self.loop = loop
        self.seed = seed
        self.names = [f"m{number}" for number in range(size)]
        self.lines: list[str] = []
        self.violation: asyncio.Future[None] = loop.create_future()
        self.tcp = loop.tcp = Tcp(self.new_rng("network"), loop)
        self._first_names = tuple(self.names)
        addresses = {name: _peer_address(name) for name in self.names}
        first = initial_members(cluster_id(addresses, ""), addresses, is_tls=False)
        self._name_of = {member_name(member.id): member.name for member in first}
        self.members = {
            each.name: Member(
                each.name, Medium(self.new_rng(f"disk of {each.name}")), member_name(each.id)
            )
            for each in first
        }
        self.truth = Truth(
            self.new_rng("checks"),
            lambda id: self.members[self.name_of(id)].medium,
            self.name_of,
            self.tell,
            loop.now_s,
            State(members=Members(first)),
        )
        self._rng = self.new_rng("world")
        self._limits = replace(
            LOG_LIMITS,
            append_entries=self._rng.choice((2, 5, 256)),
            window_entries=self._rng.choice((4, 1_024)),
        )
        self._ending: dict[asyncio.Task[None], None] = {}

    # Membership.

    def add(self, name: str, id: int) -> None:
        """Register a member that will join; it is started like any stopped member."""
        self.names.append(name)
        self.members[name] = Member(name, Medium(self.new_rng(f"disk of {name}")), member_name(id))
        self._name_of[member_name(id)] = name

    def voters(self) -> list[str]:
        """Return the names of the voters in the reference state."""
        return [self.name_of(member_name(each.id)) for each in self.truth.state.members.voters()]

    def peer_url(self, name: str) -> str:
        """Return the peer URL of a member."""
        return f"http://{_peer_address(name)}"

    def is_removed(self, name: str) -> bool:
        """Return whether a member has been permanently removed."""
        id = self.members[name].id
        return self.truth.state.members.is_removed(int(id, 16))

    def _current_members(self) -> list[Member]:
        ids = [member_name(each.id) for each in self.truth.state.members.all()]
        return [self.members[self.name_of(id)] for id in ids]

    def name_of(self, id: str) -> str:
        """Return the name of the member with a Raft ID."""
        return self._name_of[id]

    def new_rng(self, purpose: str) -> random.Random:
        """Return an independent random generator for one purpose."""
        return random.Random(f"{self.seed} {purpose}")

    def tell(self, line: str) -> None:
        """Append a timestamped line to the trace."""
        self.lines.append(f"{self.loop.now_s():10.6f} {line}")

    # Member lifecycle and faults.

    def start(self, name: str, clock_s: float = 0.0) -> None:
        """Start a member that is down."""
        member = self.members[name]
        assert not member.is_on, name
        self.tell(f"start {name}")
        member.process = Process(self.loop, name, started_s=clock_s)
        member.gone = self.loop.create_future()
        task = member.process.spawn(self._run_member(member, member.process))
        task.add_done_callback(lambda ended: self._on_end(member, ended))

    async def _run_member(self, member: Member, process: Process) -> None:
        disk = member.medium.mount()
        disk.on_power_lost = lambda: self._lose_power(member)
        rng = random.Random(self._rng.getrandbits(64))

        def on_up(life: Incarnation) -> None:
            member.life = life
            assert member.id == life.node.name

        await run_member(
            self.config(member.name), disk, process, rng, self._limits, self.truth, on_up
        )

    def config(self, name: str) -> Config:
        """Return the settings of a member."""
        is_first = name in self._first_names
        others = self._first_names if is_first else dict.fromkeys((*self.voters(), name))
        return Config(
            name=name,
            initial_cluster_state="new" if is_first else "existing",
            listen=f"{name}:2379",
            peer_listen=_peer_address(name),
            initial_cluster=tuple(f"{each}={_peer_address(each)}" for each in others),
            data_dir=DATA,
        )

    def _on_end(self, member: Member, task: asyncio.Task[None]) -> None:
        """Handle a member's exit; an unexpected error is a violation."""
        if task.cancelled():
            return
        errors = list(leaves(task.exception()))
        violations = [error for error in errors if isinstance(error, Violation)]
        others = [error for error in errors if not isinstance(error, PowerLost)]
        if violations:
            self._violate(violations[0])
        elif (others and self._is_expected_exit(member, others)) or (
            others and all(_is_full(error) for error in others)
        ):
            self.tell(f"{member.name} ended: {others[0]}")
            self._end_soon(self.kill(member.name))
        elif others:
            self._violate(others[0])

    def _is_expected_exit(self, member: Member, errors: list[BaseException]) -> bool:
        """Return whether the errors are expected consequences of membership changes."""
        if self.is_removed(member.name):
            expected_errors = (RemovedFromCluster, WrongDirectory, CannotJoin)
            return all(isinstance(each, expected_errors) for each in errors)
        return all(isinstance(each, CannotJoin) for each in errors)

    def _violate(self, error: BaseException) -> None:
        if not self.violation.done():
            self.tell(f"VIOLATION: {error!r}")
            self.violation.set_exception(error)

    def _lose_power(self, member: Member) -> None:
        """Crash a member in the middle of its current operation."""
        assert member.process is not None
        member.process.freeze()
        self.tcp.power_off(member.name)
        self._end_soon(self.crash(member.name))

    def _end_soon(self, work: Coroutine[Any, Any, None]) -> None:
        task = self.loop.create_task(work, context=Context())  # outside the dying process
        self._ending[task] = None
        task.add_done_callback(self._ended, context=Context())

    def _ended(self, task: asyncio.Task[None]) -> None:
        del self._ending[task]
        if not task.cancelled() and (error := task.exception()) is not None:
            self._violate(error)

    async def kill(self, name: str) -> None:
        """Kill a member like `kill -9`: its unsynced writes survive."""
        await self._end(name, is_power_lost=False)

    async def crash(self, name: str) -> None:
        """Cut the power of a member's machine."""
        await self._end(name, is_power_lost=True)

    async def _end(self, name: str, *, is_power_lost: bool) -> None:
        member = self.members[name]
        process = member.process
        if process is None:
            return
        self.tell(f"{'crash' if is_power_lost else 'kill'} {name}")
        member.process = None
        member.life = None
        member.gone.set_result(None)
        if is_power_lost:
            self.tcp.power_off(name)
            member.medium.crash()
        else:
            member.medium.kill()
            self.tcp.close_all(name)
        await process.kill()
        if is_power_lost:
            self.tcp.power_on(name)  # the machine is back, but the member is still down

    # Client access.

    async def call[T](self, name: str, work: Callable[[Incarnation], Coroutine[Any, Any, T]]) -> T:
        """Run a request on a member. Raises Unreachable if not sent, Lost if indeterminate."""
        member = self.members[name]
        await asyncio.sleep(self._rng.expovariate(1_000))
        process = member.process
        life = member.life
        gone = member.gone
        if process is None or life is None:
            raise Unreachable
        task = process.spawn(work(life))
        either: list[asyncio.Future[Any]] = [task, gone]
        await asyncio.wait(either, timeout=CLIENT_TIMEOUT_S, return_when=asyncio.FIRST_COMPLETED)
        await asyncio.sleep(self._rng.expovariate(1_000))
        if not task.done() or member.process is not process:
            raise Lost
        return task.result()

    # Recovery.

    async def repair(self) -> None:
        """Repair all faults and wait for a leader."""
        self.tell("mend everything")
        self.tcp.heal()
        for member in self.members.values():
            if member.medium.mounted is not None:
                member.medium.mounted.lose_power_after(None)
        while self._ending:
            await asyncio.wait(list(self._ending))
            await asyncio.sleep(0)  # let `_ended` run
        for name, member in self.members.items():
            member.medium.slowness = 1.0
            member.medium.capacity_bytes = None
            if member.process is None:
                if not self.is_removed(name):
                    self.start(name)
            else:
                member.process.thaw()
                member.process.run_clock_at(1.0)
        await self._until(self._has_leader, "leader")

    async def check_convergence(self) -> None:
        """After requests have stopped, wait until all members converge, and check their state."""
        await self._until(self._has_converged, "agreement")
        for member in self._current_members():
            assert member.life is not None
            self.truth.check_state(member.id, member.life.replica.machine.state)

    async def settle(self, seconds: float) -> None:
        """Let time pass without faults, starting any current member that is down."""
        until_s = self.loop.now_s() + seconds
        while self.loop.now_s() < until_s:
            self._start_stopped_members()
            await asyncio.sleep(POLL_S)

    def _start_stopped_members(self) -> None:
        for member in self._current_members():
            if not member.is_on:
                self.start(member.name)

    async def _until(self, condition: Callable[[], bool], description: str) -> None:
        deadline_s = self.loop.now_s() + RECOVER_S
        while not condition():
            self._start_stopped_members()
            await asyncio.sleep(POLL_S)
            if self.loop.now_s() > deadline_s:
                self.truth.fail(f"no {description} after {RECOVER_S} s: {self._positions()}")

    def _has_leader(self) -> bool:
        lives = [member.life for member in self._current_members()]
        leaders = {life.node.engine.leader if life else None for life in lives}
        return None not in leaders and len(leaders) == 1

    def _has_converged(self) -> bool:
        lives = [member.life for member in self._current_members()]
        return all(life and life.node.engine.applied_index == self.truth.index for life in lives)

    def _positions(self) -> dict[str, object]:
        return {
            name: (engine.term, engine.leader, engine.commit_index, engine.applied_index)
            for name, member in self.members.items()
            if member.life and (engine := member.life.node.engine)
        }

    async def close(self) -> None:
        """Kill all members."""
        for name in self.names:
            await self.kill(name)


def _is_full(error: BaseException) -> bool:
    """Return whether a member exited because its disk was full."""
    return isinstance(error, DiskFailed) or (
        isinstance(error, OSError) and error.errno == errno.ENOSPC
    )


def _peer_address(name: str) -> str:
    return f"{name}:2380"


def leaves(error: BaseException | None) -> list[BaseException]:
    """Return the leaf exceptions of a possibly nested exception group."""
    if isinstance(error, BaseExceptionGroup):
        return [leaf for inner in error.exceptions for leaf in leaves(inner)]
    return [] if error is None else [error]
