"""The faults that the robustness test injects into the members of a store under load.

Each fault is a coroutine that breaks something, waits for a random time, and undoes the damage. Its
name is the one that `--faults` accepts.
"""

import asyncio
import signal
import time
from collections.abc import Callable, Coroutine, Sequence

from .members import Member
from .membership import move, replace
from .target import FaultTarget

EXIT_POLL_S = 0.02
"""The polling interval for unexpected member exits."""

LATE_EXIT_S = 0.5
"""How long after its disk was full a member may still exit because of it."""

NON_OVERLAPPING_SHARE = 0.7
"""The share of faults that end before the next one begins."""

Fault = Callable[[FaultTarget], Coroutine[None, None, None]]


def _names(members: Sequence[Member]) -> str:
    return ",".join(member.name for member in members)


async def kill(target: FaultTarget) -> None:
    """Kill members simultaneously, then restart them."""
    members = await target.pick_members()
    async with target.injecting("kill", _names(members)):
        # Signal all members first, because `member.kill` waits for the process to exit.
        for member in members:
            if member.process is not None and not member.is_stopping:
                member.process.send_signal(signal.SIGKILL)
        for member in members:
            member.kill()
        await asyncio.sleep(target.rng.choice((0, 0.2, 1.5)))
        for member in members:
            member.start()


async def term(target: FaultTarget) -> None:
    """Stop a member gracefully, then restart it."""
    member = await target.pick_member()
    async with target.injecting("term", member.name):
        await asyncio.to_thread(member.stop_with_signal, signal.SIGTERM)
        member.start()


async def pause(target: FaultTarget) -> None:
    """Pause members with SIGSTOP, then resume them."""
    members = await target.pick_members()
    async with target.injecting("pause", _names(members)):
        for member in members:
            member.pause()
        await asyncio.sleep(target.rng.choice((0.3, 1.2, 3)))
        for member in members:
            member.resume()


async def cut(target: FaultTarget) -> None:
    """Partition the network: isolate a member or cut one link, in one or both directions."""
    victim = await target.pick_member()
    others = [member for member in target.members if member is not victim]
    other = target.rng.choice(others)
    links = {
        "both": [link for peer in others for link in ((victim, peer), (peer, victim))],
        "out": [(victim, peer) for peer in others],
        "in": [(peer, victim) for peer in others],
        "pair": [(victim, other), (other, victim)],
        "one-way": [(victim, other)],
    }
    kind = target.rng.choice(list(links))
    async with target.injecting_in_network(f"cut-{kind}", f"{victim.name} {other.name}") as network:
        for sender, receiver in links[kind]:
            await asyncio.to_thread(network.cut, sender.name, receiver.name)
        await asyncio.sleep(target.rng.choice((0.5, 1.5, 4)))


async def lossy(target: FaultTarget) -> None:
    """Drop a share of the packets between members."""
    share = target.rng.choice((0.05, 0.2, 0.4))
    async with target.injecting_in_network("lossy", str(share)) as network:
        for member in target.members:
            await asyncio.to_thread(network.lose, member.name, share)
        await asyncio.sleep(target.rng.uniform(0.5, 3))


async def slow(target: FaultTarget) -> None:
    """Limit a member's outgoing bandwidth."""
    member = await target.pick_member()
    rate = target.rng.choice((64, 256, 1024))
    async with target.injecting_in_network("slow", f"{member.name} {rate} kbit/s") as network:
        await asyncio.to_thread(network.slow, member.name, rate)
        await asyncio.sleep(target.rng.uniform(0.5, 3))


async def full(target: FaultTarget) -> None:
    """Fill members' disks, then free the space; members that exited are restarted."""
    members = await target.pick_members()
    left_bytes = target.rng.choice((0, 4096, 100_000))
    async with target.injecting("full", f"{_names(members)} {left_bytes} bytes left"):
        # These are counters because faults can overlap.
        for member in members:
            member.expected_exit_faults += 1
            member.disk_full_faults += 1
            await asyncio.to_thread(member.fill_disk, left_bytes)
        await asyncio.sleep(target.rng.choice((0.5, 1.5, 3)))
        for member in members:
            member.disk_full_faults -= 1
            if member.disk_full_faults == 0:
                member.free_disk()
        await asyncio.sleep(LATE_EXIT_S)
        for member in members:
            member.expected_exit_faults -= 1


async def clock(target: FaultTarget) -> None:
    """Make a member's wall clock jump or change its rate."""
    member = await target.pick_member()
    # In libfaketime's syntax: "+2h" is two hours ahead, and "+0 x3" runs three times as fast.
    text = target.rng.choice(("+2h", "-2h", "+40d", "-40d", "+0 x3", "+0 x0.3"))
    async with target.injecting("clock", f"{member.name} {text}"):
        member.set_clock(text)
        await asyncio.sleep(target.rng.uniform(0.5, 3))
        member.set_clock("+0")


async def behind(target: FaultTarget) -> None:
    """Keep a member down until the others have compacted the log entries that it needs."""
    member = await target.pick_member()
    async with target.injecting("behind", member.name):
        member.kill()
        await asyncio.sleep(target.rng.uniform(2, 4))
        member.start()


FAULTS: dict[str, Fault] = {
    "kill": kill,
    "term": term,
    "pause": pause,
    "cut": cut,
    "lossy": lossy,
    "slow": slow,
    "full": full,
    "clock": clock,
    "behind": behind,
    "replace": replace,
    "move": move,
}
NETWORK_FAULTS = frozenset(("cut", "lossy", "slow"))
MULTI_MEMBER_FAULTS = NETWORK_FAULTS | {"replace", "move"}
DISK_FAULTS = frozenset(("full",))
CLOCK_FAULTS = frozenset(("clock",))


async def inject_faults(target: FaultTarget, until_s: float) -> None:
    """Inject faults in sequence until `until_s`, sometimes overlapping them."""
    async with asyncio.TaskGroup() as tasks:
        while time.monotonic() < until_s:
            await asyncio.sleep(target.rng.uniform(0.05, 0.8))
            fault = tasks.create_task(FAULTS[target.rng.choice(target.kinds)](target))
            if target.rng.random() < NON_OVERLAPPING_SHARE:
                await fault


async def restart_exited_members(target: FaultTarget) -> None:
    """Restart members that exit on their own, until cancelled."""
    while True:
        await asyncio.sleep(EXIT_POLL_S)
        for member in target.members:
            is_expected = member.expected_exit_faults > 0
            if not member.record_unexpected_exit():
                continue
            if is_expected:  # it is taken off `exits`, where it would count as a violation
                target.note(f"{member.exits.pop()}, as it may")
            else:
                target.note(member.exits[-1])
            await asyncio.sleep(target.rng.uniform(0.1, 0.5))
            member.start()


async def repair_all(target: FaultTarget) -> None:
    """Undo all faults and start all members."""
    if target.member_network is not None:
        await asyncio.to_thread(target.member_network.heal)
    for member in target.members:
        member.resume()
        if target.has_disks:
            member.free_disk()
        if target.has_clocks:
            member.set_clock("+0")
        member.start()
