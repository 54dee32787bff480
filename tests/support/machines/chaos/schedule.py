"""The schedule of faults and their target machines. A pure function of the seed."""

import random
from collections.abc import Iterator, Sequence

from pybernetes.primitives.dataclass import dataclass

KILL, FREEZE, ISOLATE, CUT, ONE_WAY, REPLACE = KINDS = (
    "kill",
    "freeze",
    "isolate",
    "cut",
    "cut one way",
    "replace",
)
DURATIONS_S = (0.5, 1.5, 1.5, 2.5, 5.0)
"""Fault durations: shorter than a Raft election, longer than one, and long enough for pod
eviction.
"""
LONG_S = 20.0
"""A fault duration that outlasts the controller's and scheduler's Leases.

Used only in runs at least twice as long.
"""
REST_S = (0.0, 1.0)
"""The pause after a round.

It is often too short for recovery, so the next faults hit a recovering cluster.
"""
ROUND_SIZES = (1, 1, 1, 2, 2)
"""The number of concurrent faults per round; two may cause quorum loss."""
BLACKOUT_CHANCE = 0.2
"""The probability that a kill hits all machines."""
REPLACE_S = 2.0
"""The nominal duration of a replacement; it actually lasts as long as its commands do."""


@dataclass(frozen=True, slots=True)
class Fault:
    """One fault. Machines are identified by slot index."""

    kind: str
    slot: int
    other: int
    """The other machine of a partition; a one-way partition drops the packets sent to it."""


@dataclass(frozen=True, slots=True)
class Round:
    """Faults that begin and end together. A replacement is alone in its round."""

    faults: tuple[Fault, ...]
    duration_s: float
    rest_s: float = 0.0
    same_address: bool = False
    """Whether a replacement has its predecessor's address."""


def schedule(seed: int, seconds: float, machines: int) -> list[Round]:
    """Return fault rounds lasting about `seconds`.

    The first fault of each round cycles through all kinds.
    """
    rng = random.Random(seed)
    kinds = _shuffled_forever(rng)
    durations_s = (*DURATIONS_S, LONG_S) if seconds >= 2 * LONG_S else DURATIONS_S
    rounds: list[Round] = []
    while sum(each.duration_s + each.rest_s for each in rounds) < seconds:
        rounds.append(_round(rng, next(kinds), machines, durations_s))
    return rounds


def _shuffled_forever(rng: random.Random) -> Iterator[str]:
    while True:
        yield from rng.sample(KINDS, len(KINDS))


def _round(rng: random.Random, kind: str, machines: int, durations_s: Sequence[float]) -> Round:
    slots = rng.sample(range(machines), machines)
    rest_s = round(rng.uniform(*REST_S), 2)
    if kind == REPLACE:
        return Round((Fault(kind, *slots[:2]),), REPLACE_S, rest_s, rng.choice((True, False)))
    if kind == KILL and rng.uniform(0, 1) < BLACKOUT_CHANCE:
        kinds = [KILL] * machines
    else:
        kinds = [kind, *rng.choices(KINDS[:-1], k=rng.choice(ROUND_SIZES) - 1)]
    faults = [
        Fault(each, slot, rng.choice([other for other in slots if other != slot]))
        for each, slot in zip(kinds, slots, strict=False)
    ]
    return Round(tuple(faults), rng.choice(durations_s), rest_s)
