from io import BytesIO

import pytest

from pybernetes.services.store.core import snapshot
from pybernetes.services.store.core.command import Compact, DeleteRange, LeaseGrant, Put, Range
from pybernetes.services.store.core.mvcc import ALL_FROM
from pybernetes.services.store.core.snapshot import CorruptSnapshot
from pybernetes.services.store.core.state import State

EVERYTHING = Range(b"\0", ALL_FROM)


def populated_state() -> State:
    state = State()
    state.apply(LeaseGrant(7, 60), 1_000)
    for number in range(500):
        state.apply(Put(b"key-%03d" % number, b"value", lease=7 if number < 3 else 0), 1_000)
    state.apply(Compact(300), 1_000)
    while state.mvcc.sweep(50):
        pass
    state.apply(DeleteRange(b"key-100"), 1_000)
    return state


def test_a_snapshot_restores_keys_history_and_leases() -> None:
    state = populated_state()
    head, restored = snapshot.decode(BytesIO(b"".join(snapshot.encode(state, 9, 4))))
    assert (head.index, head.term) == (9, 4)
    assert (restored.mvcc.revision, restored.mvcc.compact_revision) == (502, 300)
    assert restored.range(EVERYTHING) == state.range(EVERYTHING)
    at = Range(b"\0", ALL_FROM, revision=400)
    assert restored.range(at) == state.range(at)
    assert list(restored.mvcc.events(300)) == list(state.mvcc.events(300))
    assert restored.leases.all() == state.leases.all()
    assert restored.mvcc.size_bytes == state.mvcc.size_bytes


def test_snapshot_excludes_concurrent_writes() -> None:
    state = populated_state()
    expected = state.range(EVERYTHING)
    chunks = snapshot.encode(state, 9, 4)
    data = next(chunks) + next(chunks)
    for chunk in chunks:
        data += chunk
        state.apply(Put(b"later", b"v"), 2_000)
        state.apply(DeleteRange(b"key-200"), 2_000)
        state.apply(Compact(state.mvcc.revision), 2_000)
        state.mvcc.sweep(1_000)
    _, restored = snapshot.decode(BytesIO(data))
    assert restored.range(EVERYTHING) == expected


def test_abandoned_snapshot_lets_compaction_resume() -> None:
    state = populated_state()
    chunks = snapshot.encode(state, 9, 4)
    next(chunks)
    chunks.close()  # type: ignore[attr-defined]
    state.apply(Compact(502), 0)
    assert state.mvcc.sweep(10) is True


def test_corruption_and_truncation_at_any_byte_are_detected() -> None:
    state = State()
    state.apply(Put(b"key", b"value"), 0)
    data = b"".join(snapshot.encode(state, 9, 4))
    for at in range(len(data)):
        with pytest.raises(CorruptSnapshot):
            snapshot.decode(BytesIO(data[:at]))
        changed = bytearray(data)
        changed[at] ^= 0x40
        with pytest.raises(CorruptSnapshot):
            snapshot.decode(BytesIO(bytes(changed)))


@pytest.mark.core
def test_many_leases_and_large_records_round_trip() -> None:
    state = State()
    for number in range(30):
        state.apply(Put(b"%d" % number, b"x" * 300_000), 0)
    for number in range(300_000):
        state.leases.grant(number + (1 << 40), 60, 1 << 40)
    chunks = list(snapshot.encode(state, 9, 4))
    assert max(map(len, chunks[2:])) < snapshot.SLICE_BYTES + 400_000
    _, restored = snapshot.decode(BytesIO(b"".join(chunks)))
    assert restored.range(EVERYTHING) == state.range(EVERYTHING)
