"""Plays a history on both clusters, decides whether they differ, and shrinks it if they do."""

import asyncio
import itertools
import time
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field, replace

from .cluster import Cluster
from .player import Player
from .state import State, differences, listed_divergence
from .steps import ELSEWHERE, HOME, Step

POLL_S = 0.1
PATIENCE_S = 3.0
"""How much longer two sides that differ get, before and after the reference is poked."""
WAITS_MAX = 30
"""How often that patience is renewed while the reference empties a namespace."""
SETTLE_MAX_S = 400.0
ROUNDS = 3
ATTEMPTS = 3

History = Sequence[Step]


@dataclass
class Outcome:
    """How far a history got."""

    history: History
    """The steps that were played."""
    reference: dict[int, State] = field(default_factory=dict)
    """The reference's state after each number of steps at which it settled."""
    ours: State = field(default_factory=dict)
    differences: dict[str, str] = field(default_factory=dict)
    """Those after the last step."""
    listed: str = ""
    """The row of docs/differences.md that has ended the history, instead of `differences`."""


class Comparison:
    def __init__(self, ours: Cluster, reference: Cluster, concurrency: int) -> None:
        self._clusters = ours, reference
        self._slots = asyncio.Semaphore(concurrency)
        self._prefixes = (f"run{number}" for number in itertools.count())

    async def check(self, history: History) -> tuple[bool, Outcome]:
        """Return whether ours behaves as Kubernetes does, and the outcome to report.

        Controllers race with each other and with steps that do not wait, so Kubernetes itself has
        several outcomes. A difference counts if Kubernetes reaches none of ours in several
        attempts, and agrees with itself on a field that differs. In one attempt the controllers
        win every race with a step, and in some they lose.
        """
        first = await self.play(history)
        if not first.differences:
            return True, first
        patient = settled(history)
        slow = await self.play(patient)
        ours = [first]
        reference = [first, slow]
        for _ in range(ROUNDS):
            if _overlap(ours, reference):
                break
            plays = (self.play(first.history, pauses=not i) for i in range(1 + ATTEMPTS))
            again = await asyncio.gather(*plays)
            ours += again[1:]
            reference += again
        is_race = _overlap(ours, reference) or _is_chance(first, ours)
        if is_race and slow.differences and patient != history:  # later steps are still untested
            return await self.check(patient)
        return is_race, first

    async def check_once(self, history: History) -> tuple[bool, Outcome]:
        """Like `check`, but no step races with a controller, and only our first result counts.

        If that result differs, further plays only show what other results Kubernetes has.
        """
        first = await self.play(settled(history))
        if not first.differences:
            return True, first
        for _ in range(ROUNDS):
            again = await asyncio.gather(*(self.play(first.history) for _ in range(ATTEMPTS)))
            if _overlap(ours=[first], reference=again):
                return True, first
        return False, first

    async def shrink(self, outcome: Outcome) -> Outcome:
        """Remove steps for as long as the same fields differ."""
        fields = _fields(outcome)
        while True:
            history = outcome.history
            indexes = range(len(history))
            tried = await asyncio.gather(*(self.play(_without(history, {i})) for i in indexes))
            spare = [i for i in indexes if _fields(tried[i]) & fields]
            if not spare:
                return outcome
            # steps that are each unnecessary need not be so together
            shorter = [_without(history, set(spare[:n])) for n in range(len(spare), 1, -1)]
            outcomes = await asyncio.gather(*map(self.play, shorter))
            outcome = next((each for each in outcomes if _fields(each) & fields), tried[spare[0]])

    async def play(self, history: History, pauses: bool = False) -> Outcome:
        """Play a history up to its first difference; `pauses` the controllers in hurried steps."""
        async with self._slots, asyncio.TaskGroup() as tasks:
            prefix = next(self._prefixes)
            players = [Player(cluster, prefix) for cluster in self._clusters]
            nodes = [tasks.create_task(player.run_nodes()) for player in players]
            for name in (HOME, ELSEWHERE):
                await asyncio.gather(
                    *(p.play(Step("create", "Namespace", name, {})) for p in players)
                )
            outcome = await _play(history, players, pauses)
            for task in nodes:
                task.cancel()
        return outcome


def settled(history: History) -> History:
    """Return the history in which no step races with a controller."""
    return [replace(step, settles=True) for step in history]


async def _play(history: History, players: list[Player], pauses: bool) -> Outcome:
    outcome = Outcome(())
    burst = []
    has_quota = any(step.kind == "ResourceQuota" for step in history)
    for length, step in enumerate(history, 1):
        burst.append(step)
        if not step.settles and length < len(history):
            continue
        counts = [len(player.pods_seen) for player in players]
        statuses = await asyncio.gather(
            *(_play_at_once(player, burst, pauses) for player in players)
        )
        ours, reference = await _settle(players)
        if has_quota:  # a rejected pod is otherwise retried after a long backoff
            await asyncio.gather(*(player.poke() for player in players))
            ours, reference = await _settle(players)
        for count in range(1, WAITS_MAX):
            if ours == reference or (count > 2 and not players[1].is_slow):
                break
            if count == 2:
                await players[1].poke()
            ours, reference = await _settle(players, PATIENCE_S)
        for i, side in enumerate((ours, reference) if len(burst) == 1 else ()):
            # a pod that was replaced for no reason looks like its predecessor
            created = len(players[i].pods_seen) - counts[i]
            side["step"] = [{"status": statuses[i], "podsCreated": created}]
        burst.clear()
        outcome.history = history[:length]
        outcome.ours = ours
        outcome.reference[length] = reference
        outcome.listed = listed_divergence(ours, reference)
        outcome.differences = {} if outcome.listed else differences(ours, reference)
        if outcome.differences or outcome.listed:
            break
    return outcome


async def _play_at_once(player: Player, steps: History, pauses: bool) -> list[int]:
    with player.paused() if pauses and len(steps) > 1 else nullcontext():
        return [await player.play(step) for step in steps]


async def _settle(players: list[Player], at_least_s: float = 0) -> list[State]:
    deadline_s = time.monotonic() + SETTLE_MAX_S
    players[0].expect_events(at_least_s)
    while not all(player.is_settled for player in players):
        if time.monotonic() > deadline_s:
            return [p.snapshot() | {"cluster": [{"settles": p.is_settled}]} for p in players]
        await asyncio.sleep(POLL_S)  # the absence of events is not an event
    return [player.snapshot() for player in players]


def _overlap(ours: list[Outcome], reference: list[Outcome]) -> bool:
    """Steps that were played at once have no entry `step`, but they do when played slowly."""
    pairs = ((a.ours, b.reference.get(len(a.history), {})) for a in ours for b in reference)
    return any(a == {k: v for k, v in b.items() if k != "step" or k in a} for a, b in pairs)


def _is_chance(first: Outcome, attempts: list[Outcome]) -> bool:
    """Whether Kubernetes' own attempts disagree on every field that differs."""
    length = len(first.history)
    states = [each.reference[length] for each in attempts if length in each.reference]
    varying = {key for state in states for key in differences(states[0], state)}
    return first.differences.keys() <= varying


def _without(history: History, indexes: set[int]) -> History:
    return [step for index, step in enumerate(history) if index not in indexes]


def _fields(outcome: Outcome) -> set[tuple[str, str]]:
    return {(key.partition("/")[0], key.partition(" ")[2]) for key in outcome.differences}
