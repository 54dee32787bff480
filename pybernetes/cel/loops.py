"""Comprehensions at run time: `all`, `exists`, `exists_one`, `map`, `filter` and others.

Each step pays for what the macro stands for in cel-go: comparing, adding to a list, and so on.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final

from .access import Frame, Run
from .equality import has_key
from .errors import CostExceeded, EvaluationError

FAULTS: Final = (
    *(EvaluationError, TypeError, AttributeError),
    *(ArithmeticError, LookupError, ValueError),
)
"""What `&&`, `||`, `all` and `exists` absorb. A null where a value is wanted is a TypeError."""

Items = Callable[[Frame], Iterable[Any]]
"""Sets the variables of a macro to one item after the other."""

ALL_STEP: Final = 3
EXISTS_STEP: Final = 4
ADDING: Final = 2
LISTING: Final = 10


def _each(value: Any) -> Iterable[Any]:
    if type(value) is list or isinstance(value, Mapping):
        return value
    raise EvaluationError("no such overload")


def steps(over: Run, slots: tuple[int, ...], cost: int) -> Callable[[Frame], Iterator[Any]]:
    """Return what goes over a list or map; each step costs something, before it is taken."""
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
    """Return a value that must be a bool."""
    if value is True or value is False:
        return value
    raise EvaluationError("no such overload")


def quantifier(each: Callable[[Frame], Iterator[Any]], test: Run, *, end: bool, again: int) -> Run:
    """Return `all`, which ends at the first `false`, or `exists`, which ends at the first `true`.

    An error counts only if no item ends the search. `again`: what it costs to see the end.
    """
    other = not end

    def run(frame: Frame) -> Any:
        fault: Exception | None = None
        more = each(frame)
        for _ in more:
            try:
                found = test(frame)
                if found is end:
                    left = frame[0]
                    for _ in more:  # the cost of noticing that there are others
                        frame[0] = left - again
                        break
                    return end
                if found is not other:
                    truth(found)
            except FAULTS as error:
                fault = fault or error
        if fault:
            raise fault
        return other

    return run


def exactly_one(each: Callable[[Frame], Iterator[Any]], test: Run) -> Run:
    """Return `exists_one`, which absorbs nothing."""

    def run(frame: Frame) -> bool:
        count = 0
        for _ in each(frame):
            if truth(test(frame)):
                frame[0] -= ADDING
                count += 1
        return count == 1

    return run


def listing(each: Callable[[Frame], Iterator[Any]], test: Run | None, step: Run, cost: int) -> Run:
    """Return `map`, `filter` and `transformList`. `cost`: that of the step, which not all take."""

    def run(frame: Frame) -> list[Any]:
        found = []
        for _ in each(frame):
            if test is None or truth(test(frame)):
                frame[0] -= cost
                found.append(step(frame))
        return found

    return run


def mapping(
    each: Callable[[Frame], Iterator[Any]], test: Run | None, key: int | None, step: Run, cost: int
) -> Run:
    """Return `transformMap`, or, without the slot of a key, `transformMapEntry`."""

    def run(frame: Frame) -> dict[Any, Any]:
        found: dict[Any, Any] = {}
        for _ in each(frame):
            if test is not None and not truth(test(frame)):
                continue
            frame[0] -= cost
            made = step(frame)
            for name, value in made.items() if key is None else ((frame[key], made),):
                if has_key(found, name):
                    raise EvaluationError(f"insert failed: key {name} already exists")
                found[name] = value
        return found

    return run
