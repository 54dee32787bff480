"""A naive reference model of etcd's KV service, computed from a list of all events.

It is used to check histories: given the events, it computes the correct response to a request at
any revision. It shares only the protobuf messages with the store.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import field
from typing import Any

from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.etcd import kv_pb2
from pybernetes.rpc.etcd import rpc_pb2 as pb

FIRST_REVISION = 1
"""The revision of an empty store."""

Event = kv_pb2.Event
KeyValue = kv_pb2.KeyValue


def covers(key: bytes, end: bytes, candidate: bytes) -> bool:
    """Return whether `candidate` is in the etcd key range [key, end).

    An empty `end` stands for the single key, and a NUL byte for no upper bound.
    """
    if not end:
        return candidate == key
    return key <= candidate and (end == b"\0" or candidate < end)


class Inconsistent(Exception):
    """The events contradict each other."""


@dataclass(slots=True)
class _KeyHistory:
    """The history of one key: its state at each revision, or None while it does not exist."""

    revisions: list[int] = field(default_factory=list)
    states: list[KeyValue | None] = field(default_factory=list)

    def state_at(self, revision: int) -> KeyValue | None:
        index = bisect_right(self.revisions, revision)
        return self.states[index - 1] if index else None

    def set(self, revision: int, state: KeyValue | None) -> None:
        if self.revisions and self.revisions[-1] == revision:
            self.states[-1] = state
        else:
            self.revisions.append(revision)
            self.states.append(state)


class World:
    """Every state of the store, by revision."""

    def __init__(self) -> None:
        self.revision = FIRST_REVISION
        self.events: dict[int, tuple[Event, ...]] = {}
        self._history_by_key: dict[bytes, _KeyHistory] = {}

    @classmethod
    def of(cls, events: Mapping[int, Iterable[Event]]) -> World:
        """Build the model from events by revision. Raises Inconsistent for impossible events."""
        world = cls()
        for revision in sorted(events):
            world.add(revision, tuple(events[revision]))
        return world

    def add(self, revision: int, events: tuple[Event, ...]) -> None:
        """Apply the next revision; its events must be consistent with the previous state."""
        if revision != self.revision + 1:
            raise Inconsistent(f"revision {revision} follows {self.revision}")
        if not events:
            raise Inconsistent(f"nothing happened at revision {revision}")
        for event in events:
            key = event.kv.key
            before = self.get(event.kv.key, revision)
            if event.type == Event.DELETE:
                if before is None:
                    raise Inconsistent(f"{key!r} was deleted at {revision}, but was not there")
                self._history_of(key).set(revision, None)
                continue
            expected = KeyValue(
                key=key,
                value=event.kv.value,
                lease=event.kv.lease,
                mod_revision=revision,
                create_revision=before.create_revision if before else revision,
                version=before.version + 1 if before else 1,
            )
            if event.kv != expected:
                raise Inconsistent(
                    f"at {revision} {_one_line(event.kv)} came, {_one_line(expected)} was due"
                )
            self._history_of(key).set(revision, event.kv)
        self.revision = revision
        self.events[revision] = events

    def _history_of(self, key: bytes) -> _KeyHistory:
        return self._history_by_key.setdefault(key, _KeyHistory())

    def get(self, key: bytes, revision: int) -> KeyValue | None:
        """Return a key's record at a revision."""
        entry = self._history_by_key.get(key)
        return entry.state_at(revision) if entry else None

    def range(self, key: bytes, end: bytes, revision: int) -> list[KeyValue]:
        """Return the records of a key range at a revision, sorted by key."""
        if not end:
            record = self.get(key, revision)
            return [record] if record else []
        keys = sorted(
            candidate for candidate in self._history_by_key if covers(key, end, candidate)
        )
        records = (self._history_by_key[covered].state_at(revision) for covered in keys)
        return [record for record in records if record]

    def leased(self, lease: int, revision: int) -> set[bytes]:
        """Return the keys attached to a lease at a revision."""
        all_records = self.range(b"\0", b"\0", revision)
        return {record.key for record in all_records if record.lease == lease}


class Evaluation:
    """Evaluates a request against one revision; its writes belong to the next revision."""

    def __init__(self, world: World, revision: int) -> None:
        self._world = world
        self._base_revision = revision
        self._written: dict[bytes, KeyValue | None] = {}
        """The records that this request has written so far; None for a key that it has deleted."""
        self.events: list[Event] = []
        """The events of the request's writes, in order."""

    @property
    def revision(self) -> int:
        """The revision after the request."""
        return self._base_revision + 1 if self.events else self._base_revision

    def range(self, request: pb.RangeRequest) -> pb.RangeResponse:
        """Evaluate a Range request."""
        records = self._read(request.key, request.range_end, request.revision)
        count = len(records)
        if request.count_only:
            return pb.RangeResponse(count=count)
        limit = request.limit or count
        kvs = []
        for record in records[:limit]:
            copy = KeyValue()
            copy.CopyFrom(record)
            if request.keys_only:
                copy.ClearField("value")
            kvs.append(copy)
        return pb.RangeResponse(kvs=kvs, count=count, more=count > limit)

    def _read(self, key: bytes, end: bytes, revision: int = 0) -> list[KeyValue]:
        """Return a key range at a past revision or, for 0, with this request's writes so far."""
        records = {
            record.key: record
            for record in self._world.range(key, end, revision or self._base_revision)
        }
        if not revision:
            for name, state in self._written.items():
                if covers(key, end, name):
                    records.pop(name, None)
                    if state is not None:
                        records[name] = state
        return [records[name] for name in sorted(records)]

    def put(self, request: pb.PutRequest) -> pb.PutResponse:
        """Evaluate a Put request."""
        before = next(iter(self._read(request.key, b"")), None)
        revision = self._base_revision + 1
        after = KeyValue(
            key=request.key,
            value=request.value,
            lease=request.lease,
            mod_revision=revision,
            create_revision=before.create_revision if before else revision,
            version=before.version + 1 if before else 1,
        )
        self._written[request.key] = after
        self.events.append(Event(type=Event.PUT, kv=after))
        return pb.PutResponse(prev_kv=before if request.prev_kv else None)

    def delete(self, request: pb.DeleteRangeRequest) -> pb.DeleteRangeResponse:
        """Evaluate a DeleteRange request."""
        deleted = self._read(request.key, request.range_end)
        for record in deleted:
            self._written[record.key] = None
            tombstone = KeyValue(key=record.key, mod_revision=self._base_revision + 1)
            self.events.append(Event(type=Event.DELETE, kv=tombstone))
        return pb.DeleteRangeResponse(
            deleted=len(deleted), prev_kvs=deleted if request.prev_kv else None
        )

    def txn(self, request: pb.TxnRequest) -> pb.TxnResponse:
        """Evaluate a Txn request."""
        succeeded = all(self._holds(compare) for compare in request.compare)
        responses = []
        branch = request.success if succeeded else request.failure
        for operation in branch:
            kind = operation.WhichOneof("request")
            assert kind is not None
            response = self.evaluate(getattr(operation, kind))
            response_field = kind.replace("request", "response")  # such as `response_put`
            responses.append(pb.ResponseOp(**{response_field: response}))
        return pb.TxnResponse(succeeded=succeeded, responses=responses)

    def evaluate(self, request: Any) -> Any:
        """Return the correct response to any read or write request of the KV service."""
        handlers: dict[type, Callable[[Any], Any]] = {
            pb.RangeRequest: self.range,
            pb.PutRequest: self.put,
            pb.DeleteRangeRequest: self.delete,
            pb.TxnRequest: self.txn,
        }
        return handlers[type(request)](request)

    def _holds(self, compare: pb.Compare) -> bool:
        """Return whether a comparison holds.

        For a missing key, the version, revisions and lease count as 0, and any comparison of the
        value fails.
        """
        records = self._read(compare.key, compare.range_end)
        if not records:
            if compare.target == pb.Compare.VALUE:
                return False
            records = [KeyValue()]
        return all(self._holds_for_record(compare, record) for record in records)

    def _holds_for_record(self, compare: pb.Compare, record: KeyValue) -> bool:
        field_name = {
            pb.Compare.VERSION: "version",
            pb.Compare.CREATE: "create_revision",
            pb.Compare.MOD: "mod_revision",
            pb.Compare.VALUE: "value",
            pb.Compare.LEASE: "lease",
        }[compare.target]
        actual = getattr(record, field_name)
        expected = getattr(compare, field_name)
        if compare.result == pb.Compare.EQUAL:
            return bool(actual == expected)
        if compare.result == pb.Compare.NOT_EQUAL:
            return bool(actual != expected)
        if compare.result == pb.Compare.GREATER:
            return bool(actual > expected)
        return bool(actual < expected)


def writes(request: Any) -> Iterator[Any]:
    """Yield every put and delete in a request, from both branches of a transaction."""
    if isinstance(request, pb.TxnRequest):
        for operation in (*request.success, *request.failure):
            kind = operation.WhichOneof("request")
            assert kind is not None
            yield from writes(getattr(operation, kind))
    elif isinstance(request, pb.PutRequest | pb.DeleteRangeRequest):
        yield request


def without_headers(response: Any) -> Any:
    """Return a copy of a response with all response headers removed."""
    stripped = type(response)()
    stripped.CopyFrom(response)
    _strip_headers(stripped)
    return stripped


def _strip_headers(response: Any) -> None:
    response.ClearField("header")
    if isinstance(response, pb.TxnResponse):
        for operation in response.responses:
            kind = operation.WhichOneof("response")
            assert kind is not None
            _strip_headers(getattr(operation, kind))


def _one_line(record: KeyValue) -> str:
    return " ".join(str(record).split())
