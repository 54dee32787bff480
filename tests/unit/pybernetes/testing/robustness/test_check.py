"""The history checker passes a correct store and detects each violated guarantee."""

from collections.abc import Callable, Sequence
from math import inf
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.testing.etcd_model import Evaluation, Event, World
from pybernetes.testing.robustness.check import Guarantees, check_history
from pybernetes.testing.robustness.history import Call, History, Outcome, WatchLog, load

WATCH_ALL = pb.WatchCreateRequest(key=b"\0", range_end=b"\0", start_revision=1)


class CorrectStore:
    """A model store without faults; tests then inject faults into its history."""

    def __init__(self) -> None:
        self.world = World()
        self.history = History()
        self.watch = WatchLog("recorder", "s1", WATCH_ALL, 0.0)
        self.history.watches.append(self.watch)
        self.watch.responses.append((0.0, pb.WatchResponse(created=True)))

    def apply(self, request: Any, at_s: float) -> Any:
        """Apply a request and record its events in the watch; return the response."""
        evaluation = Evaluation(self.world, self.world.revision)
        response = evaluation.evaluate(request)
        self.add(evaluation.events, at_s)
        response.header.revision = self.world.revision
        return response

    def add(self, events: Sequence[Event], at_s: float) -> None:
        if events:
            self.world.add(self.world.revision + 1, tuple(events))
            watch_response = pb.WatchResponse(events=events)
            watch_response.header.revision = self.world.revision
            self.watch.responses.append((at_s, watch_response))

    def call(self, request: Any, invoked_s: float, returned_s: float | None = None) -> Call:
        """Apply a request and record it as a successful call."""
        at_s = invoked_s + 0.5 if returned_s is None else (invoked_s + returned_s) / 2
        response = self.apply(request, at_s)
        return self.record_call(request, invoked_s, returned_s or invoked_s + 1, response)

    def record_call(self, request: Any, invoked_s: float, returned_s: float, response: Any) -> Call:
        call = Call("c", "s1", request, invoked_s, returned_s, Outcome.OK, response)
        self.history.calls.append(call)
        return call

    def record_timeout(self, request: Any, invoked_s: float) -> Call:
        """Record a call that got no response."""
        call = Call("c", "s1", request, invoked_s)
        self.history.calls.append(call)
        return call

    def violations(self, **guarantees: Any) -> tuple[str, ...]:
        return check_history(self.history, Guarantees(**guarantees)).violations

    def has_violation(self, text: str) -> bool:
        violations = self.violations()
        assert any(text in item for item in violations), violations
        return True


def put(key: bytes, value: bytes, **fields: Any) -> pb.PutRequest:
    return pb.PutRequest(key=key, value=value, **fields)


def get(key: bytes, **fields: Any) -> pb.RangeRequest:
    return pb.RangeRequest(key=key, **fields)


@pytest.fixture
def store() -> CorrectStore:
    return CorrectStore()


def test_stale_read_is_detected(store: CorrectStore) -> None:
    stale = store.call(put(b"a", b"1"), 0), store.call(get(b"a"), 2)
    store.call(put(b"a", b"2"), 4)
    store.record_call(get(b"a"), 6, 7, stale[1].answer)
    assert store.has_violation("out of order")


def test_a_serializable_read_may_be_stale_but_must_be_some_past_state(store: CorrectStore) -> None:
    store.call(put(b"a", b"1"), 0)
    old = store.call(get(b"a", serializable=True), 2).answer
    store.call(put(b"a", b"2"), 4)
    store.record_call(get(b"a", serializable=True), 6, 7, old)
    assert store.violations() == ()
    mixed = pb.RangeResponse()
    mixed.CopyFrom(old)
    mixed.header.revision = 3
    store.record_call(get(b"a", serializable=True), 8, 9, mixed)
    assert store.has_violation("wrong answer")


def test_read_of_a_future_revision_is_detected(store: CorrectStore) -> None:
    store.call(put(b"a", b"1"), 5)
    response = store.apply(get(b"a"), 7)
    store.record_call(get(b"a", serializable=True), 1, 2, response)
    assert store.has_violation("not written yet")


def test_lost_write_is_detected(store: CorrectStore) -> None:
    response = store.call(put(b"a", b"1"), 0).answer
    response.header.revision = 3
    store.call(put(b"a", b"2"), 2)
    assert store.has_violation("nobody asked for revision 2")


def test_write_missing_from_the_final_state_is_detected(store: CorrectStore) -> None:
    store.call(put(b"a", b"1"), 0)
    store.call(put(b"a", b"2"), 2)
    store.watch.responses.pop()
    assert store.has_violation("the store ended at 2")


def test_retry_applied_twice_is_detected(store: CorrectStore) -> None:
    store.call(put(b"a", b"1"), 0)
    store.apply(put(b"a", b"1"), 2)
    assert store.has_violation("written twice")


def test_failed_write_that_was_applied_is_detected(store: CorrectStore) -> None:
    store.call(put(b"a", b"1"), 0).outcome = Outcome.FAILED
    assert store.has_violation("refused, but done")


def test_a_timed_out_write_may_or_may_not_be_applied(store: CorrectStore) -> None:
    store.record_timeout(put(b"a", b"1"), 0)
    store.record_timeout(put(b"a", b"2"), 0)
    store.apply(put(b"a", b"2"), 5)
    store.call(pb.DeleteRangeRequest(key=b"a"), 6)
    store.record_timeout(pb.DeleteRangeRequest(key=b"a"), 7)
    store.call(put(b"a", b"3"), 8)
    store.apply(pb.DeleteRangeRequest(key=b"a"), 10)
    assert store.violations() == ()


def test_unrequested_deletion_is_detected(store: CorrectStore) -> None:
    store.call(put(b"a", b"1"), 0)
    store.apply(pb.DeleteRangeRequest(key=b"a"), 2)
    assert store.has_violation("nobody asked for revision 3")


def test_decreasing_revisions_are_detected(store: CorrectStore) -> None:
    first = store.call(put(b"a", b"1"), 0)
    second = store.call(put(b"b", b"2"), 2)
    first.invoked_s = 4
    first.returned_s = 5
    second.invoked_s = 0
    second.returned_s = 1
    assert store.has_violation("out of order")


def test_partially_applied_transaction_is_detected(store: CorrectStore) -> None:
    both = pb.TxnRequest(
        success=[
            pb.RequestOp(request_put=put(b"a", b"1")),
            pb.RequestOp(request_put=put(b"b", b"2")),
        ]
    )
    store.record_timeout(both, 0)
    store.apply(put(b"a", b"1"), 1)
    assert store.has_violation("not what was asked for")


def test_transaction_that_took_the_wrong_branch_is_detected(store: CorrectStore) -> None:
    guarded = pb.TxnRequest(compare=[pb.Compare(target=pb.Compare.VERSION, key=b"a", version=0)])
    store.call(guarded, 0)
    store.call(put(b"a", b"1"), 2)
    store.call(guarded, 4).answer.succeeded = True
    assert store.has_violation("wrong answer")


# Watches.


def another_watch(store: CorrectStore, **request: Any) -> WatchLog:
    """Add a second watch with a copy of the recorder's responses."""
    create_request = pb.WatchCreateRequest()
    create_request.CopyFrom(WATCH_ALL)
    create_request.MergeFrom(pb.WatchCreateRequest(**request))
    watch = WatchLog("g", "s2", create_request, 0.0, list(store.watch.responses))
    store.history.watches.append(watch)
    return watch


def three_puts(store: CorrectStore) -> None:
    for number in range(3):
        store.call(put(b"%d" % number, b"v%d" % number), 2 * number)


def test_missing_watch_event_is_detected(store: CorrectStore) -> None:
    three_puts(store)
    del another_watch(store).responses[2]
    assert store.has_violation("left out")


def test_reordered_watch_events_are_detected(store: CorrectStore) -> None:
    three_puts(store)
    responses = another_watch(store).responses
    responses[1], responses[2] = responses[2], responses[1]
    assert store.has_violation("left out")


def test_duplicate_watch_event_is_detected(store: CorrectStore) -> None:
    three_puts(store)
    responses = another_watch(store).responses
    responses.insert(2, responses[1])
    assert store.has_violation("revision 2 after 2")


def test_revision_split_across_watch_responses_is_detected(store: CorrectStore) -> None:
    operations = [pb.RequestOp(request_put=put(key, key)) for key in (b"a", b"b")]
    store.call(pb.TxnRequest(success=operations), 0)
    watch = another_watch(store)
    at_s, response = watch.responses.pop()
    for event in response.events:
        watch.responses.append((at_s, pb.WatchResponse(header=response.header, events=[event])))
    assert store.has_violation("came as")


def test_premature_progress_notification_is_detected(store: CorrectStore) -> None:
    three_puts(store)
    progress = pb.WatchResponse()
    progress.header.revision = 3
    another_watch(store).responses.insert(2, (1.0, progress))
    assert store.has_violation("left out (before 3)")
    assert store.violations(bookmarks=False) == ()


def test_phantom_watch_event_is_detected(store: CorrectStore) -> None:
    three_puts(store)
    watch = another_watch(store)
    phantom = pb.WatchResponse()
    phantom.CopyFrom(watch.responses[-1][1])
    phantom.events[0].kv.value = b"invented"
    watch.responses[-1] = (9.0, phantom)
    assert store.has_violation("disagree")


def test_wrong_prev_kv_is_detected(store: CorrectStore) -> None:
    three_puts(store)
    watch = another_watch(store, prev_kv=True)
    corrupted = pb.WatchResponse()
    corrupted.CopyFrom(watch.responses[-1][1])
    corrupted.events[0].prev_kv.key = b"2"
    watch.responses[-1] = (9.0, corrupted)
    assert store.has_violation("wrong previous value")


# Leases.


def put_leased_key(store: CorrectStore, ttl_s: int) -> None:
    response = pb.LeaseGrantResponse(ID=7, TTL=ttl_s)
    store.record_call(pb.LeaseGrantRequest(TTL=ttl_s), 0, 1, response)
    store.call(put(b"mortal", b"1", lease=7), 2)


def renew(store: CorrectStore, at_s: float) -> None:
    response = pb.LeaseKeepAliveResponse(ID=7, TTL=5)
    store.record_call(pb.LeaseKeepAliveRequest(ID=7), at_s, at_s + 0.5, response)


def test_a_lease_may_expire_after_its_ttl(store: CorrectStore) -> None:
    put_leased_key(store, 5)
    store.apply(pb.DeleteRangeRequest(key=b"mortal"), 5.1)
    assert store.violations() == ()


def test_early_lease_expiry_is_detected(store: CorrectStore) -> None:
    put_leased_key(store, 5)
    renew(store, 3)
    store.apply(pb.DeleteRangeRequest(key=b"mortal"), 7)
    assert store.has_violation("ended early")
    assert store.violations(leases=False) == ()


def test_a_lease_may_be_revoked_early_but_not_used_afterwards(store: CorrectStore) -> None:
    put_leased_key(store, 5)
    store.record_call(pb.LeaseRevokeRequest(ID=7), 3, 4, pb.LeaseRevokeResponse())
    store.apply(pb.DeleteRangeRequest(key=b"mortal"), 3.5)
    assert store.violations() == ()
    store.call(put(b"undead", b"2", lease=7), 5)
    assert store.has_violation("which had ended")


# Generated histories of a correct store.

REGISTER = b"register/0"
KEYS = st.sampled_from([b"a", b"a/1", b"b", REGISTER])
ENDS = st.sampled_from([b"", b"b", b"c"])  # no range includes the register
OPERATIONS = st.one_of(
    st.builds(put, KEYS, st.just(b"")),
    st.builds(
        lambda key, end: pb.DeleteRangeRequest(key=key, range_end=end, prev_kv=True), KEYS, ENDS
    ),
    st.builds(lambda key, end: pb.RangeRequest(key=key, range_end=end), KEYS, ENDS),
)
OUTCOMES = st.sampled_from(("answered", "answered", "answered", "unknown", "never", "stale"))
DELAYS = st.floats(0.01, 4)


@st.composite
def runs(draw: st.DrawFn) -> CorrectStore:
    """Generate sequential requests whose calls start before and return after they are applied."""
    store = CorrectStore()
    for step in range(draw(st.integers(1, 25))):
        request = draw(OPERATIONS)
        if isinstance(request, pb.PutRequest):
            request.value = b"v%d" % step
            if draw(st.booleans()) and request.key != REGISTER:
                compare = pb.Compare(target=pb.Compare.VERSION, key=request.key, version=0)
                operation = pb.RequestOp(request_put=request)
                request = pb.TxnRequest(compare=[compare], success=[operation])
        if getattr(request, "key", b"") == REGISTER and not isinstance(request, pb.PutRequest):
            request.range_end = b""
        outcome = draw(OUTCOMES)
        before_s = draw(DELAYS)
        after_s = draw(DELAYS)
        if outcome == "never":
            store.record_timeout(request, step - before_s)
            continue
        response = store.apply(request, step)
        if outcome == "unknown":
            store.record_timeout(request, step - before_s)
        else:
            if outcome == "stale" and isinstance(request, pb.RangeRequest):
                request.serializable = True
                after_s += 9
            store.record_call(request, step - before_s, step + after_s, response)
    return store


@pytest.mark.core
@given(runs())
@settings(max_examples=200, deadline=None)
def test_a_store_without_faults_passes(store: CorrectStore) -> None:
    assert store.violations() == ()


def lose_a_write(store: CorrectStore) -> bool:
    """Remove the last acknowledged write from the watch history."""
    acknowledged = {
        item.answer.header.revision for item in store.history.calls if item.answer is not None
    }
    last = store.world.revision
    if last < 2 or last not in acknowledged:
        return False
    store.watch.responses = [item for item in store.watch.responses if _revision(item) != last]
    return True


def repeat_a_write(store: CorrectStore) -> bool:
    for call in store.history.calls:
        if isinstance(call.request, pb.PutRequest) and call.answer is not None:
            store.apply(call.request, 99)
            return True
    return False


def corrupt_a_response(store: CorrectStore) -> bool:
    for call in store.history.calls:
        if isinstance(call.answer, pb.RangeResponse) and call.answer.kvs:
            call.answer.kvs[0].value += b"?"
            return True
    return False


def reorder_writes(store: CorrectStore) -> bool:
    """Move a write's invocation to after the return of a later write."""
    writes = [
        item
        for item in store.history.calls
        if isinstance(item.request, pb.PutRequest) and item.answer is not None
    ]
    if len(writes) < 2:
        return False
    writes[0].invoked_s = inf
    writes[0].returned_s = inf
    writes[0].invoked_s = writes[1].returned_s + 1
    return True


def _revision(response: tuple[float, pb.WatchResponse]) -> int:
    return response[1].header.revision


@pytest.mark.core
@pytest.mark.parametrize(
    "inject_fault", [lose_a_write, repeat_a_write, corrupt_a_response, reorder_writes]
)
def test_a_store_with_a_fault_does_not_pass(inject_fault: Callable[[CorrectStore], bool]) -> None:
    injected = 0

    @given(runs())
    @settings(max_examples=60, deadline=None)
    def try_one(store: CorrectStore) -> None:
        nonlocal injected
        if inject_fault(store):
            injected += 1
            assert store.violations() != ()

    try_one()
    assert injected > 3


def test_a_saved_and_loaded_history_has_the_same_violations(
    store: CorrectStore, tmp_path: Path
) -> None:
    put_leased_key(store, 5)
    renew(store, 3)
    store.record_timeout(put(b"a", b"1"), 4)
    store.apply(pb.DeleteRangeRequest(key=b"mortal"), 7)
    store.history.notes.append((1.0, "break: nothing"))
    store.history.save(tmp_path / "history.jsonl")
    loaded = load(tmp_path / "history.jsonl")
    assert check_history(loaded).violations == store.violations()
    assert (loaded.notes, len(loaded.calls)) == (store.history.notes, len(store.history.calls))
