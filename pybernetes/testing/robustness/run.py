"""One run of the robustness test: a new store, clients, faults, and final reads of each member.

All random choices derive from one seed; process timing is not deterministic.
"""

import asyncio
import random
import time
from collections import Counter
from collections.abc import AsyncIterator, Coroutine, Iterable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import grpc

from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.etcd import rpc_pb2 as pb

from . import faults
from .check import CheckResult, Guarantees, check_history
from .faults import CLOCK_FAULTS, DISK_FAULTS, MULTI_MEMBER_FAULTS, NETWORK_FAULTS
from .history import History, Outcome
from .members import FAKETIME, Kind, Member, make_members
from .membership import NotReplaced
from .network import MemberNetwork
from .target import FaultTarget
from .traffic import Client, Endpoint, Load, run_compactions, run_kv_load, run_lease_load
from .watchers import EVERYTHING, Watcher, run_short_watches
from .watches import Record

START_S = 40.0
RECOVER_S = 40.0
"""The time to recover after the last fault; longer than any election, restart or backoff."""

SINGLE_MEMBER_BURST_S = 1.0
"""How long faults last in a store of one member before it is allowed to recover.

On a slow machine it would otherwise never serve.
"""

AGREE_S = 20.0
"""How long watchers and members may take to reach the final revision."""
POLL_S = 0.1
LEADER_S = 0.5
"""The timeout for asking one member whether it leads."""
FINAL_CALL_S = 6
"""The timeout of each read and write after the last fault."""
LEASE_WAIT_SHARE = 0.15
"""The share of runs that wait at their end for all leases to expire."""
LEASE_WAIT_S = 11.0
"""How long they wait: the longest TTL, twice in case the leader changes."""

BUG_MARKERS = ("AssertionError", "KeyError", "TypeError", "AttributeError", "IndexError")
"""Exception names that indicate a bug when they appear in a member's log."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The parameters of a run."""

    kind: Kind = Kind.OURS
    """Which store to test: ours or etcd."""
    members: int = 3
    seed: int = 1
    seconds: float = 10.0
    faults: tuple[str, ...] = tuple(faults.FAULTS)
    promises: Guarantees = Guarantees()
    sabotage: str = ""
    """Python code that injects a bug into the store, to test that the suite detects it."""


@dataclass(frozen=True, slots=True)
class Report:
    """The results of a run."""

    plan: Plan
    history: History
    judgement: CheckResult
    injected: Counter[str]
    """How often each kind of fault was injected."""
    violations: tuple[str, ...]
    seconds: float


class Violation(Exception):
    """The store violated a guarantee that is checked during the run, not from the history."""


async def run(plan: Plan, directory: Path) -> Report:
    """Execute a plan in an empty directory. Only the files in that directory remain afterwards."""
    started_s = time.monotonic()
    rng = random.Random(plan.seed)
    history = History()
    recorded = Record()
    violations: list[str] = []
    async with AsyncExitStack() as resources:
        target, endpoints = await _set_up(plan, directory, rng, history, resources)
        for member in target.members:
            member.start()
        try:
            await _wait_until_serving(target.members, endpoints, START_S)
            await _stress(plan, target, endpoints, recorded)
        except* (Violation, NotReplaced) as errors:
            violations += _error_messages(errors)
        for member in target.members:
            violations += member.exits
            violations += _logged_bugs(member)
    guarantees = plan.promises
    judgement = await asyncio.to_thread(check_history, history, guarantees)
    violations += judgement.violations
    elapsed_s = time.monotonic() - started_s
    return Report(
        plan=plan,
        history=history,
        judgement=judgement,
        injected=target.injected,
        violations=tuple(violations),
        seconds=elapsed_s,
    )


async def _set_up(
    plan: Plan,
    directory: Path,
    rng: random.Random,
    history: History,
    resources: AsyncExitStack,
) -> tuple[FaultTarget, list[Endpoint]]:
    """Create the network, the disks and the members, without starting them."""
    kinds = pick_fault_kinds(plan, rng)
    has_disks = bool(DISK_FAULTS & set(kinds))
    has_clocks = bool(CLOCK_FAULTS & set(kinds))
    names = [f"s{number}" for number in range(1, plan.members + 1)]
    network = None
    if NETWORK_FAULTS & set(kinds):
        network = MemberNetwork(names, rng)
        resources.callback(network.close)
    members = make_members(
        plan.kind,
        directory,
        plan.members,
        network,
        # Small limits mean frequent snapshots and short logs. The fault "behind", which keeps a
        # member down for a few seconds, always gets them.
        is_small=rng.random() < 0.5 or "behind" in kinds,
        has_fake_clock=has_clocks,
        sabotage=plan.sabotage,
    )
    for member in members:
        if has_disks:
            resources.callback(member.unmount)
            member.mount()
        member.root.mkdir(exist_ok=True)
    for member in members:
        resources.callback(member.kill)
    endpoints = [Endpoint(member.name, member.client) for member in members]
    for endpoint in endpoints:
        resources.push_async_callback(endpoint.channel.close, None)

    async def leader() -> str | None:
        return await _find_leader(endpoints)

    target = FaultTarget(
        members=members,
        member_network=network,
        leader=leader,
        endpoints=endpoints,
        history=history,
        rng=rng,
        kinds=kinds,
        has_disks=has_disks,
        has_clocks=has_clocks,
    )
    target.note(f"faults: {' '.join(kinds)}; {'small' if members[0].is_small else 'usual'} limits")
    return target, endpoints


def pick_fault_kinds(plan: Plan, rng: random.Random) -> list[str]:
    """Pick up to four of the plan's fault kinds."""
    kinds = [kind for kind in plan.faults if plan.members > 1 or kind not in MULTI_MEMBER_FAULTS]
    kinds = [kind for kind in kinds if kind not in CLOCK_FAULTS or _can_fake_clock(plan)]
    if len(kinds) > 2:
        kinds = rng.sample(kinds, rng.randint(2, min(4, len(kinds))))
    return kinds


def _can_fake_clock(plan: Plan) -> bool:
    """Return whether clocks can be faked; etcd bypasses libc, and thus libfaketime."""
    return plan.kind is Kind.OURS and FAKETIME.exists()


async def _stress(
    plan: Plan, target: FaultTarget, endpoints: Sequence[Endpoint], recorded: Record
) -> None:
    """Run load and faults, repair the cluster, and compare the members' final states."""
    rng = target.rng
    history = target.history
    bookmarks = plan.promises.bookmarks

    def new_client(name: str) -> Client:
        return Client(name, endpoints, history, random.Random(rng.getrandbits(64)))

    def complete_to() -> int:
        """Return the revision up to which the recorders have seen every event."""
        return recorded.complete_to

    load = Load(value_bytes=rng.choice((0, 0, 500, 4000)))
    waits_for_leases = rng.random() < LEASE_WAIT_SHARE
    # The recorders watch all keys. Their events are the reference for all checks.
    recorders = [
        Watcher(new_client(f"recorder{index}"), history, recorded)
        for index in range(len(endpoints))
    ]
    watch_tasks = [recorder.follow(EVERYTHING, bookmarks=bookmarks) for recorder in recorders]
    load_tasks = [
        faults.restart_exited_members(target),
        *(run_kv_load(new_client(f"c{index}"), load) for index in range(load.clients)),
        *(run_lease_load(new_client(f"l{index}")) for index in range(2)),
        *(run_short_watches(new_client(f"g{index}"), history, complete_to) for index in range(2)),
        run_compactions(new_client("compactor"), complete_to),
    ]
    async with _in_background(watch_tasks):
        async with _in_background(load_tasks):
            until_s = time.monotonic() + plan.seconds
            burst_s = SINGLE_MEMBER_BURST_S if plan.members == 1 else plan.seconds
            while (now_s := time.monotonic()) < until_s:
                await faults.inject_faults(target, min(now_s + burst_s, until_s))
                await faults.repair_all(target)
                target.note("all is mended")
                await _wait_until_serving(target.members, endpoints, RECOVER_S)
        await faults.repair_all(target)  # restart a member that exited meanwhile
        await _wait_until_serving(target.members, endpoints, RECOVER_S)
        if waits_for_leases:
            target.note("all leases must end")
            await asyncio.sleep(LEASE_WAIT_S)
        revision = await _make_last_write(new_client("last"))
        await _wait_until_seen(recorders, revision)
        if waits_for_leases:
            _expect_no_leases(recorded)
        await _compare_members(new_client("judge"), endpoints, revision)


@asynccontextmanager
async def _in_background(work: Iterable[Coroutine[None, None, None]]) -> AsyncIterator[None]:
    """Run coroutines in the background for the duration of the context."""
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(coroutine) for coroutine in work]
        yield
        for task in tasks:
            task.cancel()


async def _find_leader(endpoints: Sequence[Endpoint]) -> str | None:
    """Return the name of the first member that reports itself as leader."""
    for endpoint in endpoints:
        try:
            status = await endpoint.maintenance.Status(pb.StatusRequest(), timeout=LEADER_S)
        except grpc.aio.AioRpcError:
            continue
        if status.leader == status.header.member_id:
            return endpoint.name
    return None


async def _wait_until_serving(
    members: Sequence[Member], endpoints: Sequence[Endpoint], within_s: float
) -> None:
    """Wait until every member serves a linearizable read."""
    deadline_s = time.monotonic() + within_s
    for endpoint in endpoints:
        error = ""
        while True:
            if time.monotonic() > deadline_s:
                logs = "\n".join(f"{member.name}: {_log_tail(member)}" for member in members)
                raise Violation(f"{endpoint.name} does not serve in time: {error}\n{logs}")
            try:
                await endpoint.kv.Range(pb.RangeRequest(key=b"ready"), timeout=2)
                break
            except grpc.aio.AioRpcError as rpc_error:
                error = f"{rpc_error.code().name}: {rpc_error.details()}"
                await asyncio.sleep(POLL_S)


async def _make_last_write(client: Client) -> int:
    """Make a final write and return its revision."""
    for _ in range(20):
        request = pb.PutRequest(key=b"last", value=client.next_value())
        call = await client.call(lambda member: member.kv.Put, request, FINAL_CALL_S)
        if call.outcome is Outcome.OK:
            return int(call.answer.header.revision)
    raise Violation(f"nothing can be written any more: {call.error}")


async def _wait_until_seen(recorders: Sequence[Watcher], revision: int) -> None:
    """Wait until all full-range watchers have received a revision."""
    deadline_s = time.monotonic() + AGREE_S
    while late := [recorder for recorder in recorders if recorder.next_revision <= revision]:
        if time.monotonic() > deadline_s:
            positions = [recorder.next_revision - 1 for recorder in late]
            raise Violation(f"watchers stopped at {positions}; the store is at {revision}")
        await asyncio.sleep(POLL_S)


def _expect_no_leases(recorded: Record) -> None:
    """Check that no key is still attached to a lease, after all TTLs have passed."""
    leased_keys: dict[bytes, int] = {}
    for revision in sorted(recorded.events):
        for event in recorded.events[revision]:
            leased_keys.pop(event.kv.key, None)
            if event.kv.lease:
                leased_keys[event.kv.key] = event.kv.lease
    if leased_keys:
        raise Violation(f"leases do not end: {leased_keys}")


async def _compare_members(client: Client, endpoints: Sequence[Endpoint], revision: int) -> None:
    """Check that all members have the same content at a revision."""
    deadline_s = time.monotonic() + AGREE_S
    # Read all keys from each member. The results go into the history, which is checked later.
    for _ in endpoints:
        for serializable in (False, True):
            await client.call(
                lambda member: member.kv.Range,
                pb.RangeRequest(
                    key=b"\0", range_end=b"\0", revision=revision, serializable=serializable
                ),
                FINAL_CALL_S,
            )
        client.switch_member()
    while True:
        hashes = {endpoint.name: await _read_hash(endpoint, revision) for endpoint in endpoints}
        if None not in hashes.values() and len(set(hashes.values())) == 1:
            return
        if time.monotonic() > deadline_s:
            raise Violation(f"members disagree at revision {revision}: {hashes}")
        await asyncio.sleep(POLL_S)


async def _read_hash(endpoint: Endpoint, revision: int) -> tuple[int, int] | None:
    """Return a member's hash of its keys and its compacted revision; None if the call fails."""
    try:
        response = await endpoint.maintenance.HashKV(pb.HashKVRequest(revision=revision), timeout=5)
    except grpc.aio.AioRpcError:
        return None
    return response.hash, response.compact_revision


def _logged_bugs(member: Member) -> list[str]:
    """Return the first sign of a bug in a member's log."""
    if not member.log.exists():
        return []
    lines = member.log.read_text(errors="replace").splitlines()
    for index, line in enumerate(lines):
        if any(marker in line for marker in BUG_MARKERS):
            excerpt = " / ".join(lines[index : index + 30])[-2500:]
            return [f"{member.name} said: {excerpt}"]
    return []


def _log_tail(member: Member) -> str:
    return member.log.read_text(errors="replace")[-1500:] if member.log.exists() else ""


def _error_messages(errors: BaseExceptionGroup[Exception]) -> list[str]:
    texts = []
    for error in errors.exceptions:
        texts += _error_messages(error) if isinstance(error, BaseExceptionGroup) else [str(error)]
    return texts
