from collections.abc import Generator
from io import BytesIO

import pytest

from pybernetes.services.store.core import snapshot
from pybernetes.services.store.core.command import Compact, DeleteRange, Put
from pybernetes.services.store.core.errors import Compacted, FutureRevision
from pybernetes.services.store.core.hashing import SLICE_RECORDS, hash_kv
from pybernetes.services.store.core.mvcc import Mvcc
from pybernetes.services.store.core.state import State

KEYS = SLICE_RECORDS + 500


def populated_state() -> State:
    state = State()
    for number in range(KEYS):
        state.apply(Put(b"%05d" % number, b"first"), 0)
    for number in range(0, KEYS, 3):
        state.apply(Put(b"%05d" % number, b"second"), 0)
    for number in range(0, KEYS, 7):
        state.apply(DeleteRange(b"%05d" % number), 0)
    return state


def compute_hash(mvcc: Mvcc, revision: int = 0) -> tuple[int, int, int]:
    return run_to_end(hash_kv(mvcc, revision))


def run_to_end(steps: Generator[None, None, tuple[int, int, int]]) -> tuple[int, int, int]:
    while True:
        try:
            next(steps)
        except StopIteration as done:
            result: tuple[int, int, int] = done.value
            return result


def sweep_all(state: State) -> State:
    while state.mvcc.sweep(10_000):
        pass
    return state


@pytest.mark.sampled
@pytest.mark.parametrize("compacted", [0, 700, KEYS + 100, KEYS + 700])
def test_hash_is_independent_of_sweep_progress_and_restore(compacted: int) -> None:
    early = populated_state()
    late = populated_state()
    if compacted:
        early.apply(Compact(compacted), 0)
        late.apply(Compact(compacted), 0)
    sweep_all(early)
    late.mvcc.sweep(300)
    _, restored = snapshot.decode(BytesIO(b"".join(snapshot.encode(late, 9, 4))))
    for revision in (0, early.mvcc.revision - 5, max(compacted, 900)):
        expected = compute_hash(early.mvcc, revision)
        assert (
            compute_hash(late.mvcc, revision) == compute_hash(restored.mvcc, revision) == expected
        )
        assert expected[1:] == (compacted, revision or early.mvcc.revision)


def test_hash_of_a_revision_is_unaffected_by_concurrent_writes() -> None:
    state = populated_state()
    state.apply(Compact(600), 0)
    revision = state.mvcc.revision
    expected = compute_hash(state.mvcc)
    steps = hash_kv(state.mvcc, revision)
    next(steps)
    for number in range(KEYS * 2):
        state.apply(Put(b"%05d" % number, b"third"), 0)
    state.apply(Compact(state.mvcc.revision), 0)
    assert state.mvcc.sweep(10_000) is False
    assert run_to_end(steps) == expected
    assert state.mvcc.sweep(10) is True


def test_one_changed_byte_in_the_history_changes_the_hash() -> None:
    state = populated_state()
    other = populated_state()
    state.apply(Put(b"x", b"1"), 0)
    other.apply(Put(b"x", b"2"), 0)
    for each in (state, other):
        each.apply(Put(b"x", b"3"), 0)
    assert compute_hash(state.mvcc)[0] != compute_hash(other.mvcc)[0]


def test_compacted_and_future_revisions_cannot_be_hashed() -> None:
    state = populated_state()
    state.apply(Compact(600), 0)
    with pytest.raises(Compacted):
        compute_hash(state.mvcc, 599)
    with pytest.raises(FutureRevision):
        compute_hash(state.mvcc, state.mvcc.revision + 1)
    state.mvcc.sweep(10)
    assert state.mvcc.has_garbage
