"""The store into which the robustness test injects faults: its members, network and leader."""

import asyncio
import random
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import field

from pybernetes.primitives.dataclass import dataclass

from .history import History
from .members import Member
from .network import MemberNetwork
from .traffic import Endpoint


@dataclass(slots=True)
class FaultTarget:
    """The cluster under test, and the record of the injected faults."""

    members: Sequence[Member]
    member_network: MemberNetwork | None
    """The members' private network; None if no network fault is enabled."""
    leader: Callable[[], Awaitable[str | None]]
    """Returns the name of the current leader."""

    endpoints: Sequence[Endpoint]
    history: History
    rng: random.Random
    kinds: Sequence[str]
    """The enabled fault kinds."""

    has_disks: bool = False
    """Whether each member has a small disk of its own, which can be filled."""
    has_clocks: bool = False
    """Whether the members' wall clocks can be set."""
    injected: Counter[str] = field(default_factory=Counter)
    """How many faults of each kind have been injected."""
    replacing: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Held during a membership change."""

    _active_network_faults: int = 0

    async def pick_member(self) -> Member:
        """Pick a member, choosing the leader half of the time."""
        if self.rng.random() < 0.5:
            name = await self.leader()
            for member in self.members:
                if member.name == name:
                    return member
        return self.rng.choice(self.members)

    async def pick_members(self) -> list[Member]:
        """Pick one member, a majority, or all."""
        count = len(self.members)
        number = self.rng.choice((1, 1, 1, count // 2 + 1, count))
        first = await self.pick_member()
        others = [member for member in self.members if member is not first]
        return [first, *self.rng.sample(others, number - 1)]

    def note(self, text: str) -> None:
        """Add a timestamped note to the history."""
        self.history.notes.append((time.monotonic(), text))

    @asynccontextmanager
    async def injecting(self, kind: str, details: str) -> AsyncIterator[None]:
        """Count a fault by its kind, and note its start and end."""
        self.injected[kind] += 1
        self.note(f"break: {kind} {details}")
        try:
            yield
        finally:
            self.note(f"mend: {kind} {details}")

    @asynccontextmanager
    async def injecting_in_network(self, kind: str, details: str) -> AsyncIterator[MemberNetwork]:
        """Wrap a network fault; the network is repaired when the last such fault ends."""
        assert self.member_network is not None
        async with self.injecting(kind, details):
            self._active_network_faults += 1
            try:
                yield self.member_network
            finally:
                self._active_network_faults -= 1
                if not self._active_network_faults:
                    await asyncio.to_thread(self.member_network.heal)
