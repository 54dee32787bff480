"""The parts of Raft's log replication that pysyncobj lacks, as pure functions.

These are deduplication, conflict hints and flow control.
"""

from .journal import Journal
from .messages import Append


def without_known_entries(append: Append, journal: Journal, commit_index: int) -> Append:
    """Return an AppendEntries that begins with the first entry that the follower lacks.

    If it has entries 5 to 8, and the follower has 5 and 6 with the same terms, the result has 7 and
    8. Committed entries match those of every later leader, even if a snapshot has replaced them.
    """
    previous_index = append.previous_index
    entries = append.entries
    if previous_index < commit_index:
        match_index = commit_index
        # Committed entries are skipped. This loop only asserts that the leader agrees on those
        # that are still in the log.
        previous_entry = [(b"", previous_index, append.previous_term)] if previous_index else []
        for _, index, term in (*previous_entry, *entries[: match_index - previous_index]):
            assert journal.term_at(index) in (None, term), f"committed entry {index} differs"
    elif journal.term_at(previous_index) == append.previous_term:
        match_index = previous_index
    else:
        return append  # the logs do not match at `previous_index`, so pysyncobj will reject it
    for _, index, term in entries[match_index - previous_index :]:
        if journal.term_at(index) != term:
            break
        match_index = index
    matched_term = journal.term_at(match_index)
    assert matched_term is not None
    new_entries = entries[match_index - previous_index :]
    return Append(
        append.term, match_index, matched_term, new_entries, append.commit_index, append.read_round
    )


def conflict_hint(journal: Journal, next_index: int, commit_index: int) -> int:
    """Return the index at which a leader should retry, skipping the whole conflicting term."""
    if next_index > journal.last_index:
        return next_index
    return max(journal.first_of_term(next_index), commit_index + 1)


def batch_end(journal: Journal, acknowledged: int, sent: int) -> int:
    """Return the index of the last entry in a follower's next message.

    The follower's window limits the entries in flight: those after index `acknowledged`, up to
    index `sent`. The result is `sent` if the window is full, or if there is nothing to send.
    """
    limits = journal.limits
    count = min(limits.append_entries, limits.window_entries - (sent - acknowledged))
    if count <= 0 or sent == journal.last_index:
        return sent
    oldest = max(acknowledged, journal.first_index)
    in_flight = journal.entries(oldest + 1, sent - oldest)
    if sum([len(command) for command, _, _ in in_flight]) >= limits.window_bytes:
        return sent
    end = sent
    size = 0
    for command, index, _ in journal.entries(sent + 1, count):
        size += len(command)
        if size > limits.append_bytes and end > sent:  # the first entry may have any size
            break
        end = index
    return end


def bare_heartbeat(term: int, commit_index: int) -> Append:
    """Return an AppendEntries that asserts leadership but names no position in the log."""
    return Append(
        term, previous_index=0, previous_term=0, entries=[], commit_index=commit_index, read_round=0
    )
