"""Comprehensions at run time: `all`, `exists`, `exists_one`, `map`, `filter` and others.

Each step is charged the cost of the macro's expansion in cel-go: comparisons, list appends and so
on.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final

from .access import Frame, Run
from .equality import has_key
from .errors import CostExceeded, EvaluationError

FAULTS: Final = (
    EvaluationError,
    TypeError,
    AttributeError,
    ArithmeticError,
    LookupError,
    ValueError,
)
"""The errors that `&&`, `||`, `all` and `exists` absorb. An unexpected null is a TypeError."""

Items = Callable[[Frame], Iterable[Any]]
"""Binds a macro's variables to each item in turn."""

ALL_STEP: Final = 3
EXISTS_STEP: Final = 4
APPEND_COST: Final = 2
LIST_CREATE_COST: Final = 10


def _each(value: Any) -> Iterable[Any]:
    if type(value) is list or isinstance(value, Mapping):
        return value
    raise EvaluationError("no such overload")


def steps(over: Run, slots: tuple[int, ...], cost: int) -> Callable[[Frame], Iterator[Any]]:
    """Return an iterator factory over a list or map, which charges `cost` before each step."""
    if len(slots) == 1:
        (slot,) = slots

        def single(frame: Frame) -> Iterator[Any]:
            items = _each(over(frame))
            for frame[slot] in items:
                if (left := frame[0] - cost) < 0:
                    raise CostExceeded
                frame[0] = left
                yield

        return single
    first, second = slots

    def pairs(frame: Frame) -> Iterator[Any]:
        value = _each(over(frame))
        both = value.items() if isinstance(value, Mapping) else enumerate(value)
        for frame[first], frame[second] in both:
            if (left := frame[0] - cost) < 0:
                raise CostExceeded
            frame[0] = left
            yield

    return pairs


def truth(value: Any) -> bool:
    """Return a bool. Raises EvaluationError for any other value."""
    if value is True or value is False:
        return value
    raise EvaluationError("no such overload")


def quantifier(
    each: Callable[[Frame], Iterator[Any]], test: Run, *, end: bool, exit_cost: int
) -> Run:
    """Compile `all`, which stops at the first `false`, or `exists`, at the first `true`.

    An error is raised only if no item short-circuits. `exit_cost` is the cost of the loop condition
    that ends the iteration.
    """
    other = not end

    def run(frame: Frame) -> Any:
        first_error: Exception | None = None
        more = each(frame)
        for _ in more:
            try:
                outcome = test(frame)
                if outcome is end:
                    left = frame[0]
                    for _ in more:  # charged only if items remain
                        frame[0] = left - exit_cost
                        break
                    return end
                if outcome is not other:
                    truth(outcome)
            except FAULTS as error:
                first_error = first_error or error
        if first_error:
            raise first_error
        return other

    return run


def exactly_one(each: Callable[[Frame], Iterator[Any]], test: Run) -> Run:
    """Compile `exists_one`, which absorbs no errors."""

    def run(frame: Frame) -> bool:
        count = 0
        for _ in each(frame):
            if truth(test(frame)):
                frame[0] -= APPEND_COST
                count += 1
        return count == 1

    return run


def listing(each: Callable[[Frame], Iterator[Any]], test: Run | None, step: Run, cost: int) -> Run:
    """Compile `map`, `filter` or `transformList`. `cost` is charged per item that passes `test`."""

    def run(frame: Frame) -> list[Any]:
        results = []
        for _ in each(frame):
            if test is None or truth(test(frame)):
                frame[0] -= cost
                results.append(step(frame))
        return results

    return run


def mapping(
    each: Callable[[Frame], Iterator[Any]], test: Run | None, key: int | None, step: Run, cost: int
) -> Run:
    """Compile `transformMap`, or `transformMapEntry` if there is no key slot."""

    def run(frame: Frame) -> dict[Any, Any]:
        results: dict[Any, Any] = {}
        for _ in each(frame):
            if test is not None and not truth(test(frame)):
                continue
            frame[0] -= cost
            result = step(frame)
            for name, value in result.items() if key is None else ((frame[key], result),):
                if has_key(results, name):
                    raise EvaluationError(f"insert failed: key {name} already exists")
                results[name] = value
        return results

    return run
