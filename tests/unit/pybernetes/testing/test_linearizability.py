"""The linearizability checker accepts valid histories and rejects invalid ones."""

from math import inf

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pybernetes.testing.linearizability import (
    CompareAndSet,
    Operation,
    Read,
    Register,
    RegisterAnswer,
    RegisterRequest,
    Verdict,
    Write,
    check,
    partition,
)

Step = Operation[RegisterRequest, RegisterAnswer]


def write(value: bytes | None, invoked: float, returned: float) -> Step:
    return Operation(Write(value), True, invoked, returned)


def read(value: bytes | None, invoked: float, returned: float) -> Step:
    return Operation(Read(), (value,), invoked, returned)


def compare_and_set(
    expected: bytes | None, value: bytes, response: bool, invoked: float, returned: float
) -> Step:
    return Operation(CompareAndSet(expected, value), response, invoked, returned)


def timed_out_write(value: bytes, invoked: float) -> Step:
    return Operation(Write(value), None, invoked)


def verdict(*operations: Step) -> Verdict:
    return check(operations, Register()).verdict


def test_a_sequential_history_is_linearizable() -> None:
    assert (
        verdict(read(None, 0, 1), write(b"a", 2, 3), read(b"a", 4, 5), write(None, 6, 7))
        is Verdict.LINEARIZABLE
    )


def test_stale_read_is_detected() -> None:
    assert verdict(write(b"a", 0, 1), write(b"b", 2, 3), read(b"a", 4, 5)) is Verdict.VIOLATION


def test_a_read_concurrent_with_a_write_may_see_either_value() -> None:
    for value in (b"a", b"b"):
        history = write(b"a", 0, 1), write(b"b", 2, 6), read(value, 3, 4)
        assert verdict(*history) is Verdict.LINEARIZABLE


def test_reads_concurrent_with_a_write_must_be_monotonic() -> None:
    history = write(b"a", 0, 1), write(b"b", 2, 9), read(b"b", 3, 4), read(b"a", 5, 6)
    assert verdict(*history) is Verdict.VIOLATION


def test_lost_update_is_detected() -> None:
    history = (
        write(b"a", 0, 1),
        compare_and_set(b"a", b"b", True, 2, 5),
        compare_and_set(b"a", b"c", True, 3, 4),
        read(b"c", 6, 7),
    )
    assert verdict(*history) is Verdict.VIOLATION


def test_phantom_read_is_detected() -> None:
    assert verdict(write(b"a", 0, 1), read(b"never", 2, 3)) is Verdict.VIOLATION


def test_a_timed_out_write_may_take_effect_late_or_never() -> None:
    late = timed_out_write(b"b", 2), write(b"a", 3, 4), read(b"a", 5, 6), read(b"b", 7, 8)
    assert verdict(*late) is Verdict.LINEARIZABLE
    assert verdict(timed_out_write(b"b", 2), read(None, 5, 6)) is Verdict.LINEARIZABLE


def test_a_timed_out_write_takes_effect_at_most_once() -> None:
    history = timed_out_write(b"b", 0), read(b"b", 1, 2), write(b"a", 3, 4), read(b"b", 5, 6)
    assert verdict(*history) is Verdict.VIOLATION


def test_a_timed_out_write_cannot_take_effect_before_its_invocation() -> None:
    assert verdict(read(b"b", 0, 1), timed_out_write(b"b", 2)) is Verdict.VIOLATION


def test_spurious_compare_and_set_failure_is_detected() -> None:
    assert verdict(write(b"a", 0, 1), compare_and_set(b"a", b"b", False, 2, 3)) is Verdict.VIOLATION


def test_the_result_includes_the_linearization_order() -> None:
    second = write(b"b", 0, 9)
    first = write(b"a", 1, 8)
    result = check([second, first, read(b"b", 10, 11)], Register())
    assert result.order[:2] == (first, second)


def test_the_verdict_is_undecided_beyond_the_step_limit() -> None:
    writes = [timed_out_write(b"%d" % number, 0) for number in range(30)]
    history = [*writes, read(b"never", 1, 2)]
    assert check(history, Register(), steps_max=1_000).verdict is Verdict.UNDECIDED


def test_operations_that_share_a_key_are_in_one_partition() -> None:
    operations = [Operation(keys, None, at) for at, keys in enumerate(("ab", "c", "bd", "e"))]
    parts = [[operation.request for operation in part] for part in partition(operations, tuple)]
    assert parts == [["ab", "bd"], ["c"], ["e"]]


VALUES = st.sampled_from([b"a", b"b", b"c", None])
REQUESTS = st.one_of(
    st.just(Read()), st.builds(Write, VALUES), st.builds(CompareAndSet, VALUES, VALUES)
)


def apply_request(
    state: bytes | None, request: RegisterRequest
) -> tuple[bytes | None, RegisterAnswer]:
    match request:
        case Read():
            return state, (state,)
        case Write(value):
            return value, True
        case CompareAndSet(expected, value):
            return (value, True) if state == expected else (state, False)


@st.composite
def histories(draw: st.DrawFn) -> list[Step]:
    """Generate linearizable histories: each operation takes effect within its interval."""
    steps = draw(
        st.lists(
            st.tuples(
                REQUESTS,
                st.floats(0, 5),
                st.floats(0, 5),
                st.sampled_from(("answered", "answered", "answered", "unknown", "never")),
            ),
            min_size=1,
            max_size=20,
        )
    )
    state: bytes | None = None
    history: list[Step] = []
    for at, (request, before, after, outcome) in enumerate(steps):
        if outcome == "never":
            history.append(Operation(request, None, at - before, inf))
            continue
        state, response = apply_request(state, request)
        has_response = outcome == "answered"
        history.append(
            Operation(
                request,
                response if has_response else None,
                at - before,
                at + after if has_response else inf,
            )
        )
    return history


@pytest.mark.core
@given(histories())
@settings(max_examples=300, deadline=None)
def test_every_linearizable_history_passes(history: list[Step]) -> None:
    assert check(history, Register()).verdict is Verdict.LINEARIZABLE


@pytest.mark.core
@given(histories(), st.integers(0, 30))
@settings(max_examples=300, deadline=None)
def test_a_read_of_a_value_never_written_always_fails(history: list[Step], at: int) -> None:
    phantom = read(b"never", at, at + 1)
    assert check([*history, phantom], Register()).verdict is Verdict.VIOLATION


@pytest.mark.core
@given(histories())
@settings(max_examples=300, deadline=None)
def test_a_read_of_an_overwritten_value_always_fails(
    history: list[Step],
) -> None:
    end = max(
        (operation.returned for operation in history if operation.returned < inf), default=0.0
    )
    completed = [operation for operation in history if operation.returned < inf]
    stale = (
        write(b"x", end + 1, end + 2),
        write(b"y", end + 3, end + 4),
        read(b"x", end + 5, end + 6),
    )
    assert check([*completed, *stale], Register()).verdict is not Verdict.LINEARIZABLE
