"""The leader's queue of proposals that are not in the Raft log yet.

`Node` adds its own proposals and those that followers forward. Regular commands are appended in
batches, several to a log entry. A membership change gets an entry of its own, and waits until the
previous change has been applied.
"""

import asyncio
from collections.abc import Callable

import msgspec

from ..core.errors import StoreError
from .engine import Engine
from .journal import Journal
from .membership import REGULAR, Batch, Membership, Proposal

BATCH_COMMANDS = 32
"""Maximum number of commands in one Raft entry."""

BATCH_BYTES = 1 << 20
"""Maximum size of one Raft entry, unless a single command is larger."""

Refuse = Callable[[str, int, StoreError | None], None]
"""Tells a proposer that its proposal will never be committed.

The arguments are the proposer's name, the proposal's sequence number, and the error for the client.
With None for the error, the proposer may try again.
"""


class ProposalQueue:
    """The proposals that wait for the leader to append them. It is empty on a follower.

    `engine` runs the Raft protocol, and `journal` writes the log to disk. `request_flush` asks
    `Node` to call `flush` soon.
    """

    def __init__(
        self,
        engine: Engine,
        journal: Journal,
        membership: Membership,
        *,
        now_ms: Callable[[], int],
        refuse: Refuse,
        request_flush: Callable[[], None],
    ) -> None:
        self.regular: list[Proposal] = []
        self.changes: list[Proposal] = []
        self.change_queued = asyncio.Event()
        """Wakes the timer loop of an idle `Node`, which also clears this event."""
        # Commands are opaque bytes here, so `Store` supplies the checks of a membership change.
        self.validate_change: Callable[[bytes], StoreError | None] = lambda command: None
        self.is_self_removal: Callable[[bytes], bool] = lambda command: False
        self._engine = engine
        self._journal = journal
        self._membership = membership
        self._now_ms = now_ms
        self._refuse = refuse
        self._request_flush = request_flush
        self._encoder = msgspec.msgpack.Encoder()

    def add(self, proposer: str, sequence: int, command: bytes, is_change: bool) -> None:
        """Queue a proposal. A membership change may be refused instead."""
        if not is_change:
            self.regular.append((proposer, sequence, command))
            self._request_flush()
            return
        error = self.validate_change(command)
        if self.is_self_removal(command) and self._start_handover():
            self._refuse(proposer, sequence, None)  # the proposer retries with the next leader
        elif error is not None:
            self._refuse(proposer, sequence, error)
        else:
            self.changes.append((proposer, sequence, command))
            self.change_queued.set()
            self._request_flush()

    def _start_handover(self) -> bool:
        """Start a leadership transfer before our own removal; return whether there is a successor.

        A leader that removes itself may be the only member to know that the change is committed. In
        a two-member cluster the other member would then wait forever.
        """
        if self._engine.transferee is None:
            successor = self._engine.successor()
            if successor is None:
                return False
            self._engine.transfer(successor)
        return True

    def flush(self) -> None:
        """Append queued proposals to the log; while the disk is busy, let them accumulate."""
        if not self._membership.may_append():  # for example, during a leadership transfer
            return
        if self.changes and self._membership.may_change():
            batch = Batch(self._now_ms(), [self.changes.pop(0)])
            self._engine.append(self._membership.encode(batch))
        while self.regular and not self._journal.is_busy:
            # Count the commands that fit in one entry. The first is taken whatever its size.
            size_bytes = 0
            count = 0
            for _, _, command in self.regular[:BATCH_COMMANDS]:
                size_bytes += len(command)
                if count and size_bytes > BATCH_BYTES:
                    break
                count += 1
            batch = Batch(self._now_ms(), self.regular[:count])
            del self.regular[:count]
            # REGULAR is the first byte of an entry that holds regular commands.
            self._engine.append(REGULAR + self._encoder.encode(batch))

    def refuse_all(self) -> None:
        """Empty the queue after a loss of leadership, so that the proposers retry elsewhere."""
        proposals = self.regular + self.changes
        self.regular = []
        self.changes = []
        for proposer, sequence, _ in proposals:
            self._refuse(proposer, sequence, None)
