"""The robustness test's linear-time check of its clients' calls against the store's revisions.

Every response carries its revision, so no search is needed: writes are ordered by revision, and
reads are placed at the revision that they report. It remains to check that each response is correct
at its revision, that each revision was caused by exactly one request, and that the order respects
real time: no call is ordered before one that returned before it was invoked.

Clients never write a value twice, so even a put whose outcome is unknown can be found in the
`World` by its value.
"""

from collections.abc import Iterable, Mapping
from dataclasses import field
from math import inf
from typing import Any, NamedTuple

from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.etcd import rpc_pb2 as pb

from ..etcd_model import Evaluation, Event, World, without_headers, writes
from .history import Call, Outcome

KV_REQUEST_TYPES = (pb.RangeRequest, pb.PutRequest, pb.DeleteRangeRequest, pb.TxnRequest)
"""The types of key-value requests. Calls of other types are not checked here."""
EVENTS_SHOWN = 3
_WRITE = 0
_READ = 1
"""The order within one revision: the write that made it comes before the reads that saw it."""


class _Position(NamedTuple):
    """The place of a call in the order of all calls."""

    revision: int
    phase: int
    """_WRITE or _READ."""
    invoked_s: float = 0.0


@dataclass(slots=True)
class Ordered:
    """The calls ordered by revision, and the violations found."""

    world: World
    writers: dict[int, Call] = field(default_factory=dict)
    """The call that caused each revision, where known."""

    lease_ends: dict[int, tuple[int, ...]] = field(default_factory=dict)
    """The leases whose expiry or revocation caused a revision."""

    violations: list[str] = field(default_factory=list)
    reads: list[Call] = field(default_factory=list)
    """The calls that wrote nothing and were answered correctly."""

    def add_violation(self, message: str) -> None:
        """Record a violation."""
        self.violations.append(message)


def order(calls: Iterable[Call], world: World) -> Ordered:
    """Order the calls by revision and check each response."""
    ordered = Ordered(world)
    calls = [call for call in calls if isinstance(call.request, KV_REQUEST_TYPES)]
    for call in calls:
        if call.outcome is Outcome.OK:
            _check_response(ordered, call)
    revision_by_value = {
        event.kv.value: revision
        for revision, events in world.events.items()
        for event in events
        if event.type == Event.PUT
    }
    _check_unique_values(ordered)
    unattributed = []
    for call in calls:
        if call.outcome is Outcome.FAILED:
            _check_refused(ordered, call, revision_by_value)
        elif call.outcome is Outcome.UNKNOWN:
            is_explained = _attribute_by_value(ordered, call, revision_by_value)
            if not is_explained:
                unattributed.append(call)
    _attribute_rest(ordered, sorted(unattributed, key=lambda call: call.invoked_s))
    _check_real_time(ordered)
    return ordered


def has_written(request: Any, response: Any) -> bool:
    """Return whether a successful request created a revision."""
    if isinstance(request, pb.PutRequest):
        return True
    if isinstance(request, pb.DeleteRangeRequest):
        return bool(response.deleted)
    if isinstance(request, pb.TxnRequest):
        branch = request.success if response.succeeded else request.failure
        return any(
            has_written(_oneof(operation, "request"), _oneof(result, "response"))
            for operation, result in zip(branch, response.responses, strict=False)
        )
    return False


def _oneof(union: Any, name: str) -> Any:
    """Return the field that is set in the protobuf `oneof` with this name, or None."""
    kind = union.WhichOneof(name)
    return getattr(union, kind) if kind else None


def _check_response(ordered: Ordered, call: Call) -> None:
    """Check a response at the revision in its header."""
    revision = call.answer.header.revision
    is_write = has_written(call.request, call.answer)
    if not 0 < revision <= ordered.world.revision:
        ordered.add_violation(
            f"answered at revision {revision}, but the store ended at {ordered.world.revision}:"
            f" {call}"
        )
        return
    # A write reports the revision that it created, so it ran against the one before.
    evaluation = Evaluation(ordered.world, revision - 1 if is_write else revision)
    expected = evaluation.evaluate(call.request)
    if without_headers(call.answer) != expected:
        ordered.add_violation(f"wrong answer: {call}; right: {' '.join(str(expected).split())}")
    elif is_write:
        _attribute_revision(ordered, revision, call, evaluation)
    else:
        ordered.reads.append(call)


def _attribute_revision(
    ordered: Ordered, revision: int, call: Call, evaluation: Evaluation
) -> None:
    """Record a call as the cause of a revision, if the events match and no other call claims it."""
    if tuple(evaluation.events) != ordered.world.events[revision]:
        ordered.add_violation(
            f"revision {revision} is not what was asked for: {call};"
            f" it holds {_format_events(ordered.world.events[revision])}"
        )
    elif revision in ordered.writers:
        ordered.add_violation(
            f"revision {revision} was given twice: {call}; {ordered.writers[revision]}"
        )
    else:
        ordered.writers[revision] = call


def _check_unique_values(ordered: Ordered) -> None:
    """Check that no value is written twice; each request has unique values."""
    revision_by_value: dict[bytes, int] = {}
    for revision, events in ordered.world.events.items():
        for event in events:
            if event.type != Event.PUT:
                continue
            first_revision = revision_by_value.setdefault(event.kv.value, revision)
            if first_revision != revision:
                ordered.add_violation(
                    f"{event.kv.value!r} was written twice, at {first_revision} and at {revision}"
                )


def _check_refused(ordered: Ordered, call: Call, revision_by_value: Mapping[bytes, int]) -> None:
    """Check that a request that was rejected has written nothing."""
    for write in writes(call.request):
        if isinstance(write, pb.PutRequest) and write.value in revision_by_value:
            ordered.add_violation(f"refused, but done at {revision_by_value[write.value]}: {call}")


def _attribute_by_value(
    ordered: Ordered, call: Call, revision_by_value: Mapping[bytes, int]
) -> bool:
    """Find the revision of a call with an unknown outcome by the values that it puts.

    Return False if none of them was written. The call may then still have deleted something.
    """
    if isinstance(call.request, pb.RangeRequest):
        return True  # a read causes no revision, so there is nothing to find
    puts = [write for write in writes(call.request) if isinstance(write, pb.PutRequest)]
    revisions = {revision_by_value[put.value] for put in puts if put.value in revision_by_value}
    if revisions:
        revision = min(revisions)
        evaluation = Evaluation(ordered.world, revision - 1)
        evaluation.evaluate(call.request)  # fills `evaluation.events`
        _attribute_revision(ordered, revision, call, evaluation)
    return bool(revisions)


def _attribute_rest(ordered: Ordered, unattributed: list[Call]) -> None:
    """Attribute the remaining revisions to lease expiries and to deletes with unknown outcomes.

    `unattributed` is sorted by invocation time. Each revision takes the earliest call that would
    cause its events. That choice is safe: if a later call was invoked in time to cause the
    revision, then so was an earlier one.
    """
    for revision, events in ordered.world.events.items():
        if revision in ordered.writers:
            continue
        leases = _expired_leases(ordered.world, revision, events)
        if leases:
            ordered.lease_ends[revision] = leases
            continue
        for call in unattributed:
            evaluation = Evaluation(ordered.world, revision - 1)
            evaluation.evaluate(call.request)
            if tuple(evaluation.events) == events:
                ordered.writers[revision] = call
                unattributed.remove(call)
                break
        else:
            ordered.add_violation(f"nobody asked for revision {revision}: {_format_events(events)}")


def _expired_leases(world: World, revision: int, events: tuple[Event, ...]) -> tuple[int, ...]:
    """Return the leases whose expiry fully explains a revision, or none."""
    deleted_records = [world.get(event.kv.key, revision - 1) for event in events]
    if any(event.type != Event.DELETE for event in events):
        return ()
    leases = tuple(dict.fromkeys(record.lease for record in deleted_records if record))
    keys = {event.kv.key for event in events}
    if 0 in leases:  # one of the keys had no lease
        return ()
    # An expiry deletes all keys of its lease, so none of them may have survived.
    if not all(world.leased(lease, revision - 1) <= keys for lease in leases):
        return ()
    return leases


def _check_real_time(ordered: Ordered) -> None:
    """Check that no call is ordered before one that returned before it was invoked."""
    # A serializable read may be stale, so it has no position: it only must not see the future.
    positions = [(_Position(revision, _WRITE), call) for revision, call in ordered.writers.items()]
    for call in ordered.reads:
        revision = call.answer.header.revision
        if not getattr(call.request, "serializable", False):
            positions.append((_Position(revision, _READ, call.invoked_s), call))
        elif revision in ordered.writers and call.returned_s < ordered.writers[revision].invoked_s:
            ordered.add_violation(f"read what was not written yet: {call}")
    positions.sort(key=lambda place: place[0])
    last_invoked: Call | None = None
    for _, call in positions:
        if last_invoked is not None and _returned_s(call) < last_invoked.invoked_s:
            ordered.add_violation(f"out of order: {call} stands after {last_invoked}")
        if last_invoked is None or call.invoked_s > last_invoked.invoked_s:
            last_invoked = call


def _returned_s(call: Call) -> float:
    """Return the latest time at which a call can have taken effect; infinity without an answer."""
    return call.returned_s if call.outcome is Outcome.OK else inf


def _format_events(events: tuple[Event, ...]) -> str:
    excerpt = " ".join(" ".join(str(event).split()) for event in events[:EVENTS_SHOWN])
    return excerpt + (" …" if len(events) > EVENTS_SHOWN else "")
