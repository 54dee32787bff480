"""Checks the history of a robustness test against every guarantee of the etcd API.

1. The events of the watches on all keys give the store's content at each revision (the `World`).
2. Every response must be right at its revision, in an order that respects real time (revisions.py).
3. Every watch must get exactly its events (watches.py), and no lease may end early (leases.py).
4. A few keys are used as simple registers. A search checks that their operations are linearizable,
   without relying on revisions.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.etcd import rpc_pb2 as pb

from ..etcd_model import Inconsistent, World
from ..linearizability import (
    CompareAndSet,
    Operation,
    Read,
    Register,
    RegisterAnswer,
    RegisterRequest,
    Result,
    Verdict,
    Write,
    check,
    partition,
)
from .history import Call, History, Outcome
from .leases import check_leases
from .revisions import order
from .watches import check_watch, record

REGISTERS = b"register/"
"""The prefix of keys used as single registers, whose histories are checked by search."""

SEARCH_STEPS_MAX = 30_000
"""The search step limit per register.

Writes that got no response multiply the possible orders. If the search reaches the limit, the
register counts as undecided, and only steps 1 to 3 cover it.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Guarantees:
    """The optional guarantees, which not every store provides in every run."""

    bookmarks: bool = True
    """Progress notifications never run ahead of events."""

    leases: bool = True
    """No lease expires early."""

    clock_rate_max: float = 1.0
    """The maximum rate of a member's clock relative to the clients' clock."""


ALL = Guarantees()


@dataclass(frozen=True, slots=True)
class CheckResult:
    """The violations found, and how much was checked."""

    violations: tuple[str, ...]
    revisions: int
    searched: int
    """The number of register operations checked by search."""

    undecided: int
    """The number of registers whose search hit the step limit."""


class _KeyedRequest(NamedTuple):
    """A request to the register with a key."""

    key: bytes
    request: RegisterRequest


def check_history(history: History, guarantees: Guarantees = ALL) -> CheckResult:
    """Run all checks on a history."""
    recorded = record(history.watches)
    violations = list(recorded.violations)
    # Only the revisions before the first gap can be replayed.
    complete_events = {
        revision: events
        for revision, events in recorded.events.items()
        if revision <= recorded.complete_to
    }
    if len(complete_events) < len(recorded.events):
        violations.append(
            f"revision {recorded.complete_to + 1} is missing, but {max(recorded.events)} was seen"
        )
    try:
        world = World.of(complete_events)
    except Inconsistent as error:
        violations.append(f"impossible: {error}")
        return CheckResult(
            tuple(violations), revisions=len(complete_events), searched=0, undecided=0
        )
    ordered = order(history.calls, world)
    violations += ordered.violations
    for watch in history.watches:
        violations += check_watch(watch, ordered, bookmarks=guarantees.bookmarks)
    if guarantees.leases:
        violations += check_leases(
            history.calls, ordered, recorded, rate_max=guarantees.clock_rate_max
        )
    searched = undecided = 0
    # Each part holds the operations on one register.
    for operations in partition(_register_operations(history.calls), _keys_of):
        result = _search_linear_order(operations)
        searched += len(operations)
        if result.verdict is Verdict.UNDECIDED:
            undecided += 1
        if result.verdict is Verdict.VIOLATION:
            violations.append(
                f"no order explains {_keys_of(operations[0].request)}; the longest ends with"
                f" {result.order[-5:]}, {len(result.order)} of {len(operations)}"
            )
    return CheckResult(tuple(violations), world.revision, searched, undecided)


def _search_linear_order(
    operations: Iterable[Operation[_KeyedRequest, RegisterAnswer]],
) -> Result[RegisterRequest, RegisterAnswer]:
    """Search for an order of one register's operations that explains all their responses."""
    without_keys: list[Operation[RegisterRequest, RegisterAnswer]] = [
        Operation(keyed.request.request, keyed.answer, keyed.invoked, keyed.returned)
        for keyed in operations
    ]
    return check(without_keys, Register(), steps_max=SEARCH_STEPS_MAX)


def _keys_of(request: _KeyedRequest) -> tuple[bytes]:
    return (request.key,)


def _register_operations(
    calls: Iterable[Call],
) -> Iterator[Operation[_KeyedRequest, RegisterAnswer]]:
    """Yield the calls on register keys as register operations."""
    for call in calls:
        register = _as_register_call(call)
        if register is None or call.outcome is Outcome.FAILED:
            continue
        key, request, response = register
        if call.outcome is Outcome.OK:
            yield Operation(_KeyedRequest(key, request), response, call.invoked_s, call.returned_s)
        elif not isinstance(request, Read):  # a write without a response may have taken effect
            yield Operation(_KeyedRequest(key, request), answer=None, invoked=call.invoked_s)


def _as_register_call(call: Call) -> tuple[bytes, RegisterRequest, RegisterAnswer] | None:
    """Return a call's key, request and response in a register's terms; None for other calls.

    The response to a read is `(value,)`, or `(None,)` if the key is absent. The response to a write
    is whether the write took effect.
    """
    request = call.request
    response = call.answer
    match request:
        case pb.PutRequest() if request.key.startswith(REGISTERS):
            return request.key, Write(request.value), True
        case pb.DeleteRangeRequest() if request.key.startswith(REGISTERS):
            return request.key, Write(None), True
        case pb.RangeRequest() if request.key.startswith(REGISTERS) and not request.serializable:
            value = response.kvs[0].value if response and response.kvs else None
            return request.key, Read(), (value,)
        case pb.TxnRequest() if _is_compare_and_set(request):
            (compare,) = request.compare
            (write,) = request.success
            # The only other comparison on a register is `version == 0`: the key must be absent.
            expected = compare.value if compare.target == pb.Compare.VALUE else None
            swap = CompareAndSet(expected, write.request_put.value)
            return compare.key, swap, bool(response and response.succeeded)
    return None


def _is_compare_and_set(request: pb.TxnRequest) -> bool:
    return len(request.compare) == 1 and request.compare[0].key.startswith(REGISTERS)
