"""The replicated state of the store: what each command does to keys and leases.

`apply` never raises for a bad request: the error is returned as the result, the same on every
member. All checks run before the first write. `mvcc.begin` starts the next revision, so a command
calls it once, and only if it writes.

Each type of command has a handler in `_HANDLERS`. While an alarm is active or authentication is
enabled, the handlers are wrapped in checks; otherwise those cost nothing. With authentication
enabled, a command that is not wrapped in `As` runs as the anonymous user.

A transaction's *path* lists whether its comparisons hold, followed by the same for each nested
transaction that runs. `[True, False]` takes the success branch, and the failure branch of the one
transaction in there. The path is decided before any operation runs.
"""

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any

import msgspec

from pybernetes.primitives.dataclass import dataclass

from .alarms import Alarms, RaisedAlarm, Severity, refusal
from .auth import ANONYMOUS_REVISION, Auth
from .authorise import ADMIN, Caller
from .command import (
    Alarm,
    As,
    AuthCommand,
    Authenticate,
    Command,
    Compact,
    Compare,
    CompareTarget,
    DeleteRange,
    LeaseExpire,
    LeaseGrant,
    LeaseRenew,
    LeaseRestart,
    LeaseRevoke,
    LeaseTimeToLive,
    MemberAdd,
    MemberPromote,
    MemberPublish,
    MemberRemove,
    MemberUpdate,
    Operation,
    Put,
    Range,
    Txn,
)
from .errors import KeyNotFound, StoreError
from .key_value import KeyValue
from .lease import NO_LEASE, Lease, Leases
from .members import Members
from .mvcc import Mvcc
from .queries import compare, filter_by_revisions, is_in_key_order, sort_records


@dataclass(frozen=True, slots=True)
class RangeResult:
    """The result of a Range."""

    kvs: list[KeyValue]
    count: int
    more: bool


@dataclass(frozen=True, slots=True)
class PutResult:
    """The result of a Put."""

    previous: KeyValue | None


_EMPTY_PUT_RESULT = PutResult(None)


@dataclass(frozen=True, slots=True)
class DeleteResult:
    """The result of a DeleteRange."""

    deleted: int
    previous: list[KeyValue]


@dataclass(frozen=True, slots=True)
class TxnResult:
    """The result of a Txn."""

    succeeded: bool
    responses: list[OperationResult]


@dataclass(frozen=True, slots=True)
class LeaseResult:
    """A lease's granted and remaining TTL."""

    id: int
    ttl_s: int
    left_s: int
    keys: tuple[bytes, ...] = ()


@dataclass(frozen=True, slots=True)
class AlarmResult:
    """The alarms listed or changed by a command."""

    alarms: tuple[RaisedAlarm, ...]


OperationResult = RangeResult | PutResult | DeleteResult | TxnResult
Result = OperationResult | LeaseResult | AlarmResult | None


class Applied(msgspec.Struct, frozen=True, gc=False):
    """The outcome of a command, and the revision after it."""

    revision: int
    result: Result | StoreError


class State:
    """The complete replicated state."""

    def __init__(
        self,
        mvcc: Mvcc | None = None,
        leases: Leases | None = None,
        alarms: Alarms | None = None,
        auth: Auth | None = None,
        members: Members | None = None,
    ) -> None:
        self.mvcc = mvcc or Mvcc()
        self.leases = leases or Leases()
        self.alarms = alarms or Alarms()
        self.auth = auth or Auth()
        self.members = members or Members()
        # The requests that this instance has run, for metrics.
        self.ranges = 0
        self.txns = 0
        self._rebuild_handlers()

    def apply(self, command: Command, now_ms: int) -> Applied:
        """Apply a command; `now_ms` is the leader's clock."""
        handler = self._handlers[type(command)]
        try:
            result = handler(self, command, now_ms)
        except StoreError as error:
            return Applied(self.mvcc.revision, error)
        return Applied(self.mvcc.revision, result)

    # Reading.

    def range(self, request: Range) -> RangeResult:
        """Read a range; also called outside `apply`, on any up-to-date member."""
        self.ranges += 1
        mvcc = self.mvcc
        mvcc.check(request.revision)  # raises if the revision is compacted or in the future
        live = mvcc.live_records(request.key, request.end, request.revision)
        count = mvcc.count(request.key, request.end, request.revision)
        if request.count_only or not count:
            return RangeResult([], count, more=False)
        limit = request.limit if request.limit > 0 else count
        if is_in_key_order(request):
            records = list(islice(live, limit))
            more = limit < count
        else:
            records = filter_by_revisions(list(live), request)
            sort_records(records, request)
            more = limit < len(records)
            del records[limit:]
        if request.keys_only:
            records = [record.without_value() for record in records]
        return RangeResult(records, count, more)

    # Commands.

    def _put(self, request: Put, now_ms: int) -> PutResult:
        # Only these options can make a Put fail.
        if request.lease or request.ignore_value or request.ignore_lease:
            self._validate(request)
        self.mvcc.begin()
        return self._execute_put(request)

    def _delete(self, request: DeleteRange, now_ms: int) -> DeleteResult:
        records = list(self.mvcc.live_records(request.key, request.end))
        if records:
            self.mvcc.begin()
        return self._execute_delete(request, records)

    def _txn(self, request: Txn, now_ms: int) -> TxnResult:
        """Evaluate all comparisons, nested ones too, then validate, then execute, as etcd does."""
        self.txns += 1
        path = self._decide_path(request)
        operations = list(_taken_operations(request, iter(path)))
        for operation in operations:
            self._validate(operation)
        if self._would_write(operations):
            self.mvcc.begin()
        return self._execute_txn(request, iter(path))

    def _compact(self, request: Compact, now_ms: int) -> None:
        self.mvcc.compact(request.revision)

    def _alarm(self, request: Alarm, now_ms: int) -> AlarmResult:
        result = AlarmResult(self.alarms.change(request))
        self._rebuild_handlers()
        return result

    def _authenticate(self, request: Authenticate, now_ms: int) -> None:
        self.auth.authenticate(request)

    def _change_auth(self, request: AuthCommand, now_ms: int) -> None:
        self.auth.change(request)
        self._rebuild_handlers()

    def _apply_as_user(self, request: As, now_ms: int) -> Result:
        """Run a command as a user, with the permissions that the user has when it is applied."""
        command = request.command
        if self.auth.is_enabled:
            Caller(self.auth, self.leases, request.user, request.auth_revision).check(command)
        return self._authorized_handlers[type(command)](self, command, now_ms)

    def _rebuild_handlers(self) -> None:
        """Rebuild the handler table for the current alarms and auth setting."""
        # `apply` dispatches through `_handlers`. With authentication enabled, all of those lead to
        # `_apply_as_user`, which checks permissions and then dispatches through
        # `_authorized_handlers`.
        self._authorized_handlers = _handlers_for_alarms(self.alarms.severity)
        self._handlers = self._authorized_handlers
        if self.auth.is_enabled:
            self._handlers = {
                command_type: _anonymous_handler(command_type)
                for command_type in self._authorized_handlers
            }

    def _lease_grant(self, request: LeaseGrant, now_ms: int) -> LeaseResult:
        return _lease_result(self.leases.grant(request.id, request.ttl_s, now_ms), now_ms)

    def _lease_renew(self, request: LeaseRenew, now_ms: int) -> LeaseResult:
        return _lease_result(self.leases.renew(request.id, now_ms), now_ms)

    def _lease_restart(self, request: LeaseRestart, now_ms: int) -> None:
        self.leases.restart(now_ms)

    def _lease_time_to_live(self, request: LeaseTimeToLive, now_ms: int) -> LeaseResult:
        lease = self.leases.get(request.id)
        return _lease_result(lease, now_ms, with_keys=request.keys)

    def _lease_revoke(self, request: LeaseRevoke, now_ms: int) -> None:
        self._remove_lease_and_keys(request.id)

    def _lease_expire(self, request: LeaseExpire, now_ms: int) -> None:
        for id in request.ids:  # a lease may have been renewed or revoked since the proposal
            if id in self.leases and self.leases.get(id).deadline_ms <= now_ms:
                self._remove_lease_and_keys(id)

    def _remove_lease_and_keys(self, id: int) -> None:
        keys = self.leases.remove(id)
        if keys:
            self.mvcc.begin()
        for key in keys:
            self.mvcc.delete(key)

    def _member_add(self, request: MemberAdd, now_ms: int) -> None:
        self.members.add(request.id, request.peer_urls, is_learner=request.is_learner)

    def _member_promote(self, request: MemberPromote, now_ms: int) -> None:
        self.members.promote(request.id)

    def _member_update(self, request: MemberUpdate, now_ms: int) -> None:
        self.members.update(request.id, request.peer_urls)

    def _member_remove(self, request: MemberRemove, now_ms: int) -> None:
        self.members.remove(request.id)

    def _member_publish(self, request: MemberPublish, now_ms: int) -> None:
        self.members.publish(request.id, request.name, request.client_urls)

    # Operations within an open revision.

    def _execute_put(self, request: Put) -> PutResult:
        previous = self.mvcc.get(request.key)
        value = request.value
        lease = request.lease
        if previous is not None:
            value = previous.value if request.ignore_value else value
            lease = previous.lease if request.ignore_lease else lease
        self.mvcc.put(request.key, value, lease)
        if lease or (previous is not None and previous.lease):
            self.leases.attach(request.key, lease)
        return PutResult(previous) if request.prev_kv else _EMPTY_PUT_RESULT

    def _execute_delete(self, request: DeleteRange, records: list[KeyValue]) -> DeleteResult:
        for record in records:
            self.mvcc.delete(record.key)
            self.leases.attach(record.key, NO_LEASE)
        return DeleteResult(len(records), records if request.prev_kv else [])

    def _execute_txn(self, request: Txn, path: Iterator[bool]) -> TxnResult:
        succeeded = next(path)
        responses = [
            self._execute(operation, path)
            for operation in (request.success if succeeded else request.failure)
        ]
        return TxnResult(succeeded, responses)

    def _execute(self, operation: Operation, path: Iterator[bool]) -> OperationResult:
        match operation:
            case Range():
                return self.range(operation)
            case Put():
                return self._execute_put(operation)
            case DeleteRange():
                return self._execute_delete(
                    operation, list(self.mvcc.live_records(operation.key, operation.end))
                )
            case Txn():
                return self._execute_txn(operation, path)

    # Comparisons and validation.

    def _decide_path(self, request: Txn) -> list[bool]:
        """Return the branch taken by each nested transaction, in execution order."""
        succeeded = all(self._comparison_holds(comparison) for comparison in request.compare)
        path = [succeeded]
        for operation in request.success if succeeded else request.failure:
            if isinstance(operation, Txn):
                path += self._decide_path(operation)
        return path

    def _comparison_holds(self, comparison: Compare) -> bool:
        """Return whether a comparison holds for every key in its range."""
        if comparison.end:
            records = list(self.mvcc.live_records(comparison.key, comparison.end))
            if records:
                return all(compare(comparison, record) for record in records)
        else:
            record = self.mvcc.get(comparison.key)
            if record is not None:
                return compare(comparison, record)
        # No key exists in the range.
        if comparison.target is CompareTarget.VALUE:
            return False  # as etcd: there is no value to compare with
        return compare(comparison, None)

    def _validate(self, operation: Operation) -> None:
        """Raise the error that an operation would meet, before anything is written."""
        if isinstance(operation, Range):
            self.mvcc.check(operation.revision)
        elif isinstance(operation, Put):
            needs_existing_key = operation.ignore_value or operation.ignore_lease
            if needs_existing_key and not self.mvcc.get(operation.key):
                raise KeyNotFound
            if operation.lease:
                self.leases.get(operation.lease)  # raises LeaseNotFound

    def _would_write(self, operations: list[Operation]) -> bool:
        for operation in operations:
            if isinstance(operation, Put):
                return True
            if isinstance(operation, DeleteRange) and any(
                self.mvcc.live_records(operation.key, operation.end)
            ):
                return True
        return False


def _taken_operations(request: Txn, path: Iterator[bool]) -> Iterator[Operation]:
    """Yield the operations on the taken branches of a nested transaction."""
    for operation in request.success if next(path) else request.failure:
        if isinstance(operation, Txn):
            yield from _taken_operations(operation, path)
        else:
            yield operation


def _lease_result(lease: Lease, now_ms: int, *, with_keys: bool = False) -> LeaseResult:
    left_s = max(0, lease.deadline_ms - now_ms) // 1_000
    keys = tuple(sorted(lease.keys)) if with_keys else ()
    return LeaseResult(lease.id, lease.ttl_s, left_s, keys)


Handler = Callable[[State, Any, int], Result]

_HANDLERS: dict[type, Handler] = {
    Range: lambda state, request, now_ms: state.range(request),
    Put: State._put,
    DeleteRange: State._delete,
    Txn: State._txn,
    Compact: State._compact,
    LeaseGrant: State._lease_grant,
    LeaseRenew: State._lease_renew,
    LeaseRestart: State._lease_restart,
    LeaseTimeToLive: State._lease_time_to_live,
    LeaseRevoke: State._lease_revoke,
    LeaseExpire: State._lease_expire,
    MemberAdd: State._member_add,
    MemberPromote: State._member_promote,
    MemberUpdate: State._member_update,
    MemberRemove: State._member_remove,
    MemberPublish: State._member_publish,
    Alarm: State._alarm,
    Authenticate: State._authenticate,
    As: State._apply_as_user,
    **dict.fromkeys(ADMIN, State._change_auth),  # every type of `AuthCommand`
}


def _handlers_for_alarms(severity: Severity) -> dict[type, Handler]:
    """Return the handler for each command type, with alarm checks if alarms are active."""
    if severity is Severity.NORMAL:
        return _HANDLERS
    guarded = {
        command_type: _with_alarm_check(handler, severity)
        for command_type, handler in _HANDLERS.items()
    }
    return guarded | {As: State._apply_as_user}  # the wrapped command is guarded when dispatched


def _anonymous_handler(command_type: type) -> Handler:
    """Return a handler that runs a command as the anonymous user."""
    if command_type is As:
        return State._apply_as_user

    def handler(state: State, command: Any, now_ms: int) -> Result:
        anonymous = As(user="", auth_revision=ANONYMOUS_REVISION, command=command)
        return State._apply_as_user(state, anonymous, now_ms)

    return handler


def _with_alarm_check(handler: Handler, severity: Severity) -> Handler:
    def guarded(state: State, command: Any, now_ms: int) -> Result:
        error = refusal(severity, command)
        if error is not None:
            raise error
        return handler(state, command, now_ms)

    return guarded
