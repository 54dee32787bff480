from dataclasses import replace
from typing import Any

import pytest

from pybernetes.services.store.core.command import (
    Command,
    Compact,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    LeaseExpire,
    LeaseGrant,
    LeaseRenew,
    LeaseRestart,
    LeaseRevoke,
    LeaseTimeToLive,
    Put,
    Range,
    SortOrder,
    SortTarget,
    Txn,
)
from pybernetes.services.store.core.errors import (
    Compacted,
    FutureRevision,
    KeyNotFound,
    LeaseExists,
    LeaseNotFound,
)
from pybernetes.services.store.core.mvcc import ALL_FROM
from pybernetes.services.store.core.state import DeleteResult, LeaseResult, PutResult, State

EVERYTHING = Range(b"\0", ALL_FROM)


def state_with(*keys: bytes) -> State:
    state = State()
    for key in keys:
        apply(state, Put(key, b"v-" + key))
    return state


def apply(state: State, command: Command, now_ms: int = 0) -> Any:
    return state.apply(command, now_ms).result


def keys(result: Any) -> list[bytes]:
    return [record.key for record in result.kvs]


def equal(key: bytes, target: CompareTarget, operand: int | bytes, end: bytes = b"") -> Compare:
    return Compare(CompareResult.EQUAL, target, key, operand, end)


# Range


def test_limited_range_reports_count_and_more() -> None:
    result = state_with(b"a", b"b", b"c").range(Range(b"\0", ALL_FROM, limit=2))
    assert (keys(result), result.count, result.more) == ([b"a", b"b"], 3, True)


def test_count_only_returns_no_keys() -> None:
    result = state_with(b"a", b"b").range(Range(b"\0", ALL_FROM, count_only=True))
    assert (result.kvs, result.count, result.more) == ([], 2, False)


def test_keys_only_omits_values_but_keeps_revisions() -> None:
    (record,) = state_with(b"a").range(Range(b"a", keys_only=True)).kvs
    assert (record.value, record.mod_revision, record.version) == (b"", 2, 1)


def test_descending_sort_is_applied_before_the_limit() -> None:
    state = state_with(b"a", b"b", b"c")
    apply(state, Put(b"a", b"again"))
    newest = Range(
        b"\0",
        ALL_FROM,
        limit=2,
        sort_order=SortOrder.DESCEND,
        sort_target=SortTarget.MOD,
    )
    assert keys(state.range(newest)) == [b"a", b"c"]


def test_non_key_sort_target_defaults_to_ascending() -> None:
    state = state_with(b"a", b"b")
    apply(state, Put(b"a", b"again"))
    assert keys(state.range(Range(b"\0", ALL_FROM, sort_target=SortTarget.MOD))) == [b"b", b"a"]


def test_filters_by_revision_do_not_change_the_count() -> None:
    state = state_with(b"a", b"b", b"c")
    result = state.range(Range(b"\0", ALL_FROM, min_mod_revision=3, max_create_revision=3))
    assert (keys(result), result.count) == ([b"b"], 3)


def test_future_or_compacted_revision_is_rejected() -> None:
    state = state_with(b"a", b"b")
    assert isinstance(apply(state, Range(b"a", revision=9)), FutureRevision)
    apply(state, Compact(3))
    assert isinstance(apply(state, Range(b"a", revision=2)), Compacted)


# Put and delete


def test_put_supports_ignore_value_and_ignore_lease() -> None:
    state = State()
    apply(state, LeaseGrant(7, 10))
    apply(state, Put(b"a", b"v", lease=7))
    apply(state, Put(b"a", b"w", ignore_lease=True))
    (record,) = state.range(Range(b"a")).kvs
    assert (record.value, record.lease) == (b"w", 7)
    apply(state, Put(b"a", b"", ignore_value=True))
    (record,) = state.range(Range(b"a")).kvs
    assert (record.value, record.lease) == (b"w", 0)


def test_ignore_value_on_a_missing_key_fails() -> None:
    state = State()
    assert isinstance(apply(state, Put(b"a", b"", ignore_value=True)), KeyNotFound)
    assert state.mvcc.revision == 1


def test_a_put_on_an_unknown_lease_changes_nothing() -> None:
    state = State()
    assert isinstance(apply(state, Put(b"a", b"v", lease=7)), LeaseNotFound)
    assert state.mvcc.revision == 1


def test_empty_delete_does_not_increment_the_revision() -> None:
    state = state_with(b"a")
    assert apply(state, DeleteRange(b"b", b"z")) == DeleteResult(0, [])
    assert state.mvcc.revision == 2


def test_a_range_is_deleted_at_one_revision() -> None:
    state = state_with(b"a", b"b", b"c")
    assert apply(state, DeleteRange(b"a", b"c")) == DeleteResult(2, [])
    assert state.mvcc.revision == 5
    assert [record.mod_revision for record in state.mvcc.events(5)] == [5, 5]


# Transactions


@pytest.mark.parametrize(
    ("comparison", "holds"),
    [
        (equal(b"a", CompareTarget.VALUE, b"v-a"), True),
        (equal(b"a", CompareTarget.VALUE, b"other"), False),
        (equal(b"a", CompareTarget.VERSION, 1), True),
        (equal(b"a", CompareTarget.CREATE, 2), True),
        (equal(b"a", CompareTarget.MOD, 3), False),
        (equal(b"a", CompareTarget.LEASE, 0), True),
        (equal(b"absent", CompareTarget.MOD, 0), True),
        (equal(b"absent", CompareTarget.VERSION, 0), True),
        (equal(b"absent", CompareTarget.VALUE, b""), False),
        (Compare(CompareResult.GREATER, CompareTarget.MOD, b"b", 2), True),
        (Compare(CompareResult.LESS, CompareTarget.MOD, b"b", 3), False),
        (Compare(CompareResult.NOT_EQUAL, CompareTarget.VALUE, b"b", b"v-a"), True),
        (equal(b"a", CompareTarget.VERSION, 1, b"c"), True),
        (equal(b"a", CompareTarget.MOD, 2, b"c"), False),
        (equal(b"x", CompareTarget.VERSION, 0, b"z"), True),
    ],
)
def test_txn_comparisons_are_evaluated(comparison: Compare, holds: bool) -> None:
    state = state_with(b"a", b"b")
    result = apply(state, Txn((comparison,), (), ()))
    assert result.succeeded is holds


def test_create_if_absent_succeeds_only_once() -> None:
    state = State()
    create = Txn((equal(b"a", CompareTarget.MOD, 0),), (Put(b"a", b"v"),), (Range(b"a"),))
    first = apply(state, create)
    second = apply(state, create)
    assert (first.succeeded, first.responses) == (True, [PutResult(None)])
    assert second.succeeded is False
    assert keys(second.responses[0]) == [b"a"]
    assert state.mvcc.revision == 2


def test_txn_writes_share_one_revision_and_are_visible_to_its_reads() -> None:
    state = state_with(b"old")
    result = apply(
        state,
        Txn((), (EVERYTHING, Put(b"a", b"1"), DeleteRange(b"old"), EVERYTHING), ()),
    )
    assert keys(result.responses[0]) == [b"old"]
    assert keys(result.responses[3]) == [b"a"]
    assert state.mvcc.revision == 3


def test_one_failed_operation_aborts_the_whole_txn() -> None:
    state = state_with(b"a")
    error = apply(state, Txn((), (Put(b"a", b"new"), Put(b"b", b"v", lease=9)), ()))
    assert isinstance(error, LeaseNotFound)
    assert state.mvcc.revision == 2
    assert state.range(Range(b"a")).kvs[0].value == b"v-a"


def test_nested_txn_comparisons_are_evaluated_before_writes() -> None:
    state = state_with(b"a")
    inner = Txn(
        (equal(b"a", CompareTarget.VALUE, b"v-a"),), (Put(b"c", b"yes"),), (Put(b"c", b"no"),)
    )
    result = apply(state, Txn((), (Put(b"a", b"new"), inner), ()))
    assert result.responses[1].succeeded is True
    assert state.range(Range(b"c")).kvs[0].value == b"yes"
    assert state.mvcc.revision == 3


def test_txn_without_writes_does_not_increment_the_revision() -> None:
    state = state_with(b"a")
    apply(state, Txn((), (EVERYTHING, DeleteRange(b"absent")), ()))
    assert state.mvcc.revision == 2


# Leases


def test_revoking_a_lease_deletes_its_keys_at_one_revision() -> None:
    state = state_with(b"free")
    apply(state, LeaseGrant(7, 10))
    apply(state, Put(b"a", b"v", lease=7))
    apply(state, Put(b"b", b"v", lease=7))
    apply(state, Put(b"b", b"v"))  # detaches the key from the lease
    apply(state, LeaseRevoke(7))
    assert keys(state.range(EVERYTHING)) == [b"b", b"free"]
    assert state.mvcc.revision == 6
    assert isinstance(apply(state, LeaseRevoke(7)), LeaseNotFound)


def test_lease_expires_exactly_at_its_deadline() -> None:
    state = State()
    apply(state, LeaseGrant(7, 10), 1_000)
    apply(state, Put(b"a", b"v", lease=7), 1_000)
    apply(state, LeaseExpire((7,)), 10_999)
    assert keys(state.range(EVERYTHING)) == [b"a"]
    apply(state, LeaseExpire((7,)), 11_000)
    assert keys(state.range(EVERYTHING)) == []
    apply(state, LeaseExpire((7,)), 12_000)  # a duplicate proposal has no effect


def test_concurrently_renewed_lease_does_not_expire() -> None:
    state = State()
    apply(state, LeaseGrant(7, 10), 0)
    assert apply(state, LeaseRenew(7), 9_000) == LeaseResult(7, 10, 10)
    apply(state, LeaseExpire((7,)), 10_500)
    assert 7 in state.leases


def test_leader_change_does_not_expire_leases_early() -> None:
    state = State()
    apply(state, LeaseGrant(7, 10), 1_000_000)
    apply(state, LeaseRestart(), 5)  # the new leader's machine started just now
    apply(state, LeaseExpire((7,)), 10_004)
    assert 7 in state.leases
    apply(state, LeaseExpire((7,)), 10_005)
    assert 7 not in state.leases


def test_time_to_live_returns_the_remaining_ttl_and_keys() -> None:
    state = State()
    apply(state, LeaseGrant(7, 10), 0)
    apply(state, Put(b"b", b"v", lease=7))
    apply(state, Put(b"a", b"v", lease=7))
    request = LeaseTimeToLive(7, keys=True)
    expected = LeaseResult(7, 10, 6, (b"a", b"b"))
    assert apply(state, request, 3_500) == expected
    assert apply(state, LeaseTimeToLive(7), 3_500) == replace(expected, keys=())


def test_duplicate_lease_id_is_rejected() -> None:
    state = State()
    apply(state, LeaseGrant(7, 10))
    assert isinstance(apply(state, LeaseGrant(7, 10)), LeaseExists)
