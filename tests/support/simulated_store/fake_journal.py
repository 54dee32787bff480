"""An in-memory Raft log whose durability and crash behaviour the test controls."""

from bisect import bisect_left
from collections.abc import Callable

from pybernetes.services.store.raft.journal import Entry
from pybernetes.services.store.storage.limits import LOG_LIMITS


class FakeJournal:
    """The log of one member. Writes are queued until they are synced, in order."""

    limits = LOG_LIMITS

    def __init__(self) -> None:
        self._entries: list[Entry] = [(b"", 1, 0)]
        self._durable: list[Entry] = list(self._entries)
        self._unwritten: list[Callable[[list[Entry]], None]] = []
        self._term = 0
        self._vote = ""
        self.synced_index = 1
        self.committed_index = 1

    def __getitem__(self, position: int) -> Entry:
        return self._entries[position]

    @property
    def first_index(self) -> int:
        """The index of the sentinel entry."""
        return self._entries[0][1]

    @property
    def last_index(self) -> int:
        """The index of the last entry."""
        return self._entries[-1][1]

    @property
    def unwritten(self) -> int:
        """The number of unsynced writes."""
        return len(self._unwritten)

    def term_at(self, index: int) -> int | None:
        """Return the term of an entry; None if there is none."""
        position = index - self.first_index
        return self._entries[position][2] if 0 <= position < len(self._entries) else None

    def span(self, first: int, last: int) -> list[Entry]:
        """Return the entries from `first` to `last`, inclusive; `first` may be the sentinel."""
        assert self.first_index <= first <= last
        return self._entries[first - self.first_index : last - self.first_index + 1]

    def entries(self, start: int, count: int) -> list[Entry]:
        """Return up to `count` entries from an index on."""
        position = start - self.first_index
        assert position > 0
        return self._entries[position : position + count]

    def first_of_term(self, index: int) -> int:
        """Return the index of the first entry with the same term as this one."""
        term = self.term_at(index)
        assert term is not None
        return self._entries[bisect_left(self._entries, term, key=lambda entry: entry[2])][1]

    def add(self, command: bytes, index: int, term: int) -> None:
        """Append an entry."""
        assert index == self.last_index + 1
        entry = (bytes(command), index, term)
        self._entries.append(entry)
        self._unwritten.append(lambda disk: disk.append(entry))

    def truncate(self, index: int) -> None:
        """Drop entries from an index on."""
        position = index - self.first_index
        assert position > 0
        del self._entries[position:]
        self.synced_index = min(self.synced_index, index - 1)

        def cut(disk: list[Entry]) -> None:
            del disk[position:]

        self._unwritten.append(cut)

    def getCurrentTerm(self) -> int:
        """Return the current term."""
        return self._term

    def getVotedForNodeId(self) -> str | None:
        """Return the member voted for in the current term."""
        return self._vote or None

    def setCurrentTerm(self, term: int, vote: str | None) -> None:
        """Record a term and a vote; durable on return."""
        self._term = term
        self._vote = vote or ""
        self.sync(self.unwritten)

    def persist_commit(self, index: int) -> None:
        """Record the commit index; durable on return."""
        self.committed_index = index
        self.sync(self.unwritten)

    def sync(self, count: int) -> None:
        """Make the oldest `count` writes durable; `synced_index` advances once none are pending."""
        for write in self._unwritten[:count]:
            write(self._durable)
        del self._unwritten[:count]
        if not self._unwritten:
            self.synced_index = self.last_index

    def crash(self, surviving: int) -> None:
        """Crash, keeping only the first `surviving` unsynced writes."""
        for write in self._unwritten[:surviving]:
            write(self._durable)
        self._unwritten.clear()
        self._entries = list(self._durable)
        self.synced_index = self.last_index
