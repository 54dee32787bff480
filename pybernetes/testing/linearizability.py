"""A linearizability checker for histories of operations.

Implements Wing and Gong's search for a linearization, with Lowe's memoization: each pair of
completed operations and resulting state is visited once. Histories of independent objects are
linearizable if each of them is (Herlihy and Wing), so `partition` first.

An operation with an unknown outcome may take effect at any time after its invocation, or never.

Source: Wing, Gong: Testing and Verifying Concurrent Objects, 1993. Lowe: Testing for
Linearizability, 2017.
"""

from collections.abc import Callable, Hashable, Iterable, Sequence
from enum import Enum
from math import inf
from typing import Protocol

from pybernetes.primitives.dataclass import dataclass

STEPS_MAX = 500_000
"""The default limit: a few seconds of search. Needing more indicates too many unknown outcomes."""

# The types of a state (S), a request (Q) and a response (A).


@dataclass(frozen=True, slots=True)
class Operation[Q, A]:
    """One client request and its response."""

    request: Q
    answer: A | None
    """The response; None if none was received."""

    invoked: float
    returned: float = inf
    """Infinity if the outcome is unknown."""


class Model[S: Hashable, Q, A](Protocol):
    """The sequential specification of an object. States are immutable values."""

    @property
    def initial(self) -> S:
        """The initial state."""
        ...

    def step(self, state: S, request: Q, response: A | None) -> Iterable[S]:
        """Return the possible states after this request and response.

        A response of None matches any response. An empty result means that the step is impossible.
        """
        ...


class Verdict(Enum):
    """The outcome of the search."""

    LINEARIZABLE = "linearizable"
    VIOLATION = "violation"
    UNDECIDED = "undecided"


@dataclass(frozen=True, slots=True)
class Result[Q, A]:
    """The verdict and its evidence."""

    verdict: Verdict
    order: tuple[Operation[Q, A], ...]
    """A valid linearization, or for a violation the longest valid prefix found."""

    steps: int


def check[Q, A, S: Hashable](
    operations: Iterable[Operation[Q, A]],
    model: Model[S, Q, A],
    *,
    steps_max: int = STEPS_MAX,
) -> Result[Q, A]:
    """Search for an order of these operations that respects real time and the model."""
    by_invocation = sorted(operations, key=lambda operation: operation.invoked)
    return _Search(by_invocation, model, steps_max).run()


def partition[Q, A](
    operations: Iterable[Operation[Q, A]], keys: Callable[[Q], Iterable[Hashable]]
) -> list[list[Operation[Q, A]]]:
    """Split a history into independent histories, which share no object.

    `keys` returns the keys of the objects that a request uses.
    """
    # A union-find structure joins the keys that one operation uses.
    parent: dict[Hashable, Hashable] = {}

    def root(key: Hashable) -> Hashable:
        while parent.setdefault(key, key) != key:
            parent[key] = parent[parent[key]]
            key = parent[key]
        return key

    operations = list(operations)
    for operation in operations:
        first, *others = keys(operation.request)
        for other in others:
            parent[root(other)] = root(first)
    parts: dict[Hashable, list[Operation[Q, A]]] = {}
    for operation in operations:
        first, *_ = keys(operation.request)
        parts.setdefault(root(first), []).append(operation)
    return list(parts.values())


@dataclass(slots=True)
class _Frame[S: Hashable]:
    """One point of the search: the operations linearized so far, and the state after them."""

    base: int
    """All operations before this index are linearized."""

    mask: int
    """Which later operations are linearized: bit i stands for the operation `base + i`.

    For example, base 3 and mask 0b010 mean the operations 0, 1, 2 and 4.
    """

    state: S
    choices: list[tuple[int, S]]
    """The untried next steps: the index of an operation, and the state after it."""

    def is_linearized(self, index: int) -> bool:
        """Return whether an operation at or after `base` is linearized."""
        return bool((self.mask >> (index - self.base)) & 1)


class _Search[S: Hashable, Q, A]:
    """A depth-first search; operations are indexed in order of invocation."""

    def __init__(
        self, operations: Sequence[Operation[Q, A]], model: Model[S, Q, A], steps_max: int
    ) -> None:
        self._operations = operations
        self._model = model
        self._steps_max = steps_max
        self._steps = 0

    def run(self) -> Result[Q, A]:
        stack = [self._frame(base=0, mask=0, state=self._model.initial)]
        order: list[int] = []
        longest_order: list[int] = []
        seen: set[tuple[int, int, S]] = set()
        while stack:
            frame = stack[-1]
            if self._is_complete(frame):
                return self._result(Verdict.LINEARIZABLE, order)
            if not frame.choices:
                stack.pop()
                if order:
                    order.pop()
                continue
            index, state = frame.choices.pop()
            base, mask = _mark_done(frame.base, frame.mask, index)
            if (base, mask, state) in seen:
                continue
            seen.add((base, mask, state))
            self._steps += 1
            if self._steps > self._steps_max:
                return self._result(Verdict.UNDECIDED, longest_order)
            order.append(index)
            stack.append(self._frame(base, mask, state))
            if len(order) > len(longest_order):
                longest_order = order.copy()
        return self._result(Verdict.VIOLATION, longest_order)

    def _result(self, verdict: Verdict, order: list[int]) -> Result[Q, A]:
        return Result(verdict, tuple(self._operations[index] for index in order), self._steps)

    def _is_complete(self, frame: _Frame[S]) -> bool:
        """Return whether all operations are linearized, except some with an unknown outcome."""
        return all(
            self._operations[index].returned == inf
            for index in range(frame.base, len(self._operations))
            if not frame.is_linearized(index)
        )

    def _frame(self, base: int, mask: int, state: S) -> _Frame[S]:
        """Build a frame with its choices for the next operation.

        An operation is "enabled", and may come next, unless another operation that is not
        linearized yet returned before it was invoked.
        """
        enabled: list[int] = []
        earliest_return = inf
        for index in range(base, len(self._operations)):
            operation = self._operations[index]
            if operation.invoked > earliest_return:
                break
            is_linearized = (mask >> (index - base)) & 1
            if not is_linearized:
                enabled.append(index)
                earliest_return = min(earliest_return, operation.returned)
        enabled = [index for index in enabled if self._operations[index].invoked <= earliest_return]
        # Choices are popped from the end, so the operation that returned first is tried first.
        enabled.sort(key=lambda index: self._operations[index].returned, reverse=True)
        choices: list[tuple[int, S]] = []
        tried_requests: list[Q] = []
        for index in enabled:
            operation = self._operations[index]
            is_indeterminate = operation.answer is None and operation.returned == inf
            if is_indeterminate and operation.request in tried_requests:
                continue  # equivalent to one already tried
            next_states = self._model.step(state, operation.request, operation.answer)
            if is_indeterminate:
                tried_requests.append(operation.request)
                # a no-op is equivalent to never happening
                next_states = [next_state for next_state in next_states if next_state != state]
            choices += [(index, next_state) for next_state in next_states]
        return _Frame(base, mask, state, choices)


def _mark_done(base: int, mask: int, index: int) -> tuple[int, int]:
    """Return the `base` and `mask` of a frame after one more operation is linearized."""
    mask |= 1 << (index - base)
    # Advance `base` to the first operation that is not linearized.
    while mask & 1:
        mask >>= 1
        base += 1
    return base, mask


# The rest of this file is a ready-made `Model` of a register: the value of one key.


@dataclass(frozen=True, slots=True)
class Read:
    """A read; its response is a 1-tuple, so that an absent value differs from no response."""


@dataclass(frozen=True, slots=True)
class Write:
    """Sets the value, or deletes it for None. The response is ignored."""

    value: bytes | None


@dataclass(frozen=True, slots=True)
class CompareAndSet:
    """Sets the value if it equals `expected`; the response is whether it did."""

    expected: bytes | None
    value: bytes | None


RegisterRequest = Read | Write | CompareAndSet
RegisterAnswer = tuple[bytes | None] | bool


class Register:
    """A single value, initially absent."""

    initial: bytes | None = None

    def step(
        self, state: bytes | None, request: RegisterRequest, response: RegisterAnswer | None
    ) -> Iterable[bytes | None]:
        """Return the next value, if the response is consistent with the state."""
        match request:
            case Read():
                return (state,) if response is None or response == (state,) else ()
            case Write(value):
                return (value,)
            case CompareAndSet(expected, value):
                is_equal = state == expected
                if response is not None and response != is_equal:
                    return ()
                return (value,) if is_equal else (state,)
