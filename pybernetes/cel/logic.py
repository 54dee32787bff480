"""`&&`, `||` and `? :` at run time."""

from typing import Any

from .access import Frame, Run
from .loops import FAULTS, truth


def logic(terms: list[tuple[Run, int]], *, end: bool, known: bool) -> Run:
    """Compile `||` (short-circuits on `true`) or `&&`. `known`: all terms are statically bool.

    Each term is a closure and its cost; the caller charges the cost of the first.
    """
    if len(terms) == 2 and known:
        return _two(terms[0][0], *terms[1], end=end)
    first, *rest = terms
    other = not end

    def run(frame: Frame) -> Any:
        first_error: Exception | None = None
        for term, cost in ((first[0], 0), *rest):
            frame[0] -= cost
            try:
                term_value = term(frame)
                if term_value is end:
                    return end
                if term_value is not other:
                    truth(term_value)
            except FAULTS as error:
                first_error = first_error or error
        if first_error:
            raise first_error
        return other

    return run


def _two(left: Run, right: Run, cost: int, *, end: bool) -> Run:
    """Fast path for two terms."""

    def run(frame: Frame) -> Any:
        try:
            if left(frame) is end:
                return end
        except FAULTS:
            frame[0] -= cost
            if right(frame) is end:
                return end
            raise
        frame[0] -= cost
        return right(frame)

    return run


def choice(test: Run, yes: tuple[Run, int], no: tuple[Run, int], *, known: bool) -> tuple[Run, int]:
    """Compile `test ? yes : no`; return its closure and its minimum cost."""
    run_yes = yes[0]
    run_no = no[0]
    if not known:
        run_test = test
        test = lambda frame: truth(run_test(frame))  # noqa: E731
    least = min(yes[1], no[1])
    if yes[1] == no[1]:
        return lambda frame: run_yes(frame) if test(frame) else run_no(frame), least
    more_yes = yes[1] - least
    more_no = no[1] - least

    def run(frame: Frame) -> Any:
        if test(frame):
            frame[0] -= more_yes
            return run_yes(frame)
        frame[0] -= more_no
        return run_no(frame)

    return run, least
