"""The parts of log replication that pysyncobj lacks: deduplication, conflict hints, flow control.

Pure.
"""

from .journal import Journal
from .messages import Append


def without_known_entries(append: Append, journal: Journal, commit_index: int) -> Append:
    """Return an AppendEntries that begins with the first entry that the follower lacks.

    Committed entries match those of every later leader, even if a snapshot has replaced them.
    """
    previous = append.previous_index
    entries = append.entries
    if previous < commit_index:
        matched = commit_index
        claimed = [(b"", previous, append.previous_term)] if previous else []
        for _, index, term in (*claimed, *entries[: matched - previous]):
            assert journal.term_at(index) in (None, term), f"committed entry {index} differs"
    elif journal.term_at(previous) == append.previous_term:
        matched = previous
    else:
        return append
    for _, index, term in entries[matched - previous :]:
        if journal.term_at(index) != term:
            break
        matched = index
    matched_term = journal.term_at(matched)
    assert matched_term is not None
    rest = entries[matched - previous :]
    return Append(append.term, matched, matched_term, rest, append.commit_index, append.read_round)


def conflict_hint(journal: Journal, next_index: int, commit_index: int) -> int:
    """Return the index at which a leader should retry, skipping the whole conflicting term."""
    if next_index > journal.last_index:
        return next_index
    return max(journal.first_of_term(next_index), commit_index + 1)


def batch_end(journal: Journal, acknowledged: int, sent: int) -> int:
    """Return the last entry of a follower's next message; `sent` if its window is full."""
    limits = journal.limits
    count = min(limits.append_entries, limits.window_entries - (sent - acknowledged))
    if count <= 0 or sent == journal.last_index:
        return sent
    oldest = max(acknowledged, journal.first_index)
    in_flight = journal.entries(oldest + 1, sent - oldest)
    if sum([len(entry[0]) for entry in in_flight]) >= limits.window_bytes:
        return sent
    end = sent
    size = 0
    for command, index, _ in journal.entries(sent + 1, count):
        size += len(command)
        if size > limits.append_bytes and end > sent:
            break
        end = index
    return end
