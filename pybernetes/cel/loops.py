"""Compiles CEL's comprehensions into closures: `all`, `exists`, `map`, `filter` and others.

In `items.map(x, x > 0, x * 2)`, `iterate` stores each item in the slot of `x`, `condition` computes
`x > 0`, and `transform` computes `x * 2`. Each item is charged what the macro's expansion costs in
cel-go: comparisons, list appends and so on.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final

from .access import Frame, Run
from .equality import has_key
from .errors import CostExceeded, EvaluationError

EXPRESSION_ERRORS: Final = (
    EvaluationError,
    TypeError,
    AttributeError,
    ArithmeticError,
    LookupError,
    ValueError,
)
"""The errors that `&&`, `||`, `all` and `exists` ignore if another operand decides the result.

Python's own errors are among them: an unexpected null, for example, raises TypeError.
"""

Iterate = Callable[[Frame], Iterator[None]]
"""Stores each item in the slots of a macro's variables in turn, and yields after each."""

ALL_ITERATION_COST: Final = 3
EXISTS_ITERATION_COST: Final = 4
APPEND_COST: Final = 2
"""The cost of adding to the result so far: to a list, or to the count of `exists_one`."""


def _require_collection(value: Any) -> Iterable[Any]:
    if type(value) is list or isinstance(value, Mapping):
        return value
    raise EvaluationError("no such overload")


def iterator(collection: Run, slots: tuple[int, ...], cost: int) -> Iterate:
    """Return the `Iterate` over the list or map that `collection` computes.

    A single slot gets each item of a list, or each key of a map. Two slots get the index and item,
    or the key and value. `cost` is charged before each item. `for frame[slot] in ...` assigns
    directly to the frame.
    """
    if len(slots) == 1:
        (slot,) = slots

        def single(frame: Frame) -> Iterator[Any]:
            items = _require_collection(collection(frame))
            for frame[slot] in items:
                if (remaining := frame[0] - cost) < 0:
                    raise CostExceeded
                frame[0] = remaining
                yield

        return single
    key_slot, value_slot = slots

    def pairs(frame: Frame) -> Iterator[Any]:
        value = _require_collection(collection(frame))
        entries = value.items() if isinstance(value, Mapping) else enumerate(value)
        for frame[key_slot], frame[value_slot] in entries:
            if (remaining := frame[0] - cost) < 0:
                raise CostExceeded
            frame[0] = remaining
            yield

    return pairs


def require_bool(value: Any) -> bool:
    """Return a bool. Raises EvaluationError for any other value."""
    if value is True or value is False:
        return value
    raise EvaluationError("no such overload")


def quantifier(iterate: Iterate, condition: Run, *, stop_at: bool, exit_cost: int) -> Run:
    """Compile `all`, which stops at the first `false`, or `exists`, at the first `true`.

    An error is raised only if no item short-circuits. `exit_cost` is the cost of the loop condition
    that ends the iteration.
    """
    otherwise = not stop_at

    def run(frame: Frame) -> Any:
        first_error: Exception | None = None
        iteration = iterate(frame)
        for _ in iteration:
            try:
                outcome = condition(frame)
                if outcome is stop_at:
                    # If another item remains, cel-go evaluates the loop condition once more. Peek
                    # at it, and charge `exit_cost` in place of the whole step.
                    remaining = frame[0]
                    for _ in iteration:
                        frame[0] = remaining - exit_cost
                        break
                    return stop_at
                if outcome is not otherwise:
                    require_bool(outcome)  # raises, since it is neither true nor false
            except EXPRESSION_ERRORS as error:
                first_error = first_error or error
        if first_error:
            raise first_error
        return otherwise

    return run


def exactly_one(iterate: Iterate, condition: Run) -> Run:
    """Compile `exists_one`. Unlike in `exists`, an error for any item is raised."""

    def run(frame: Frame) -> bool:
        count = 0
        for _ in iterate(frame):
            if require_bool(condition(frame)):
                frame[0] -= APPEND_COST
                count += 1
        return count == 1

    return run


def collect_list(iterate: Iterate, condition: Run | None, transform: Run, cost: int) -> Run:
    """Compile `map`, `filter` or `transformList`. `cost` is charged per item of the result."""

    def run(frame: Frame) -> list[Any]:
        results = []
        for _ in iterate(frame):
            if condition is None or require_bool(condition(frame)):
                frame[0] -= cost
                results.append(transform(frame))
        return results

    return run


def collect_map(
    iterate: Iterate, condition: Run | None, key_slot: int | None, transform: Run, cost: int
) -> Run:
    """Compile `transformMap`, or `transformMapEntry` if there is no key slot.

    In `transformMap`, `transform` computes the new value for the current key. In
    `transformMapEntry`, it computes a map whose entries are all added.
    """

    def run(frame: Frame) -> dict[Any, Any]:
        results: dict[Any, Any] = {}
        for _ in iterate(frame):
            if condition is not None and not require_bool(condition(frame)):
                continue
            frame[0] -= cost
            result = transform(frame)
            entries = result.items() if key_slot is None else ((frame[key_slot], result),)
            for name, value in entries:
                if has_key(results, name):
                    raise EvaluationError(f"insert failed: key {name} already exists")
                results[name] = value
        return results

    return run
