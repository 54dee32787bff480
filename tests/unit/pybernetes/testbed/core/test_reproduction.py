"""The test that `pybernetes explore` prints for a finding."""

from dataclasses import replace

import pytest

from pybernetes.testbed.core.faults import Fault
from pybernetes.testbed.core.plans import Activity, Attempt, Plan
from pybernetes.testbed.core.reference import Difference
from pybernetes.testbed.core.report import Step
from pybernetes.testbed.core.reproduction import SETTLE, Start, literal, reproduction
from pybernetes.testbed.core.states import MASK, Key

KEY = Key("services", "Service", "ns", "a")
CRASH = Difference("crash")
FAULT = Fault("fail", "update", "services", "a", "other")
RESTART = "operator.restart()"
REMOVE = "fault.remove()"


def lines(plan, difference=CRASH, **more):
    steps = (Activity(Step("create", "next(steps)"), (), ()),) * 2
    attempt = Attempt(plan, steps, (), 0, (difference,), **more)
    result = reproduction(attempt, difference, Start((), "start()", "ns"))
    compile("\n".join(result), "test", "exec")
    return result[result.index("next(steps)") + 1 :]


@pytest.mark.parametrize(
    ("plan", "more", "expected"),
    [
        (Plan("downtime", 1, 1), {}, [SETTLE, RESTART, SETTLE]),
        (Plan("downtime", 1, 1), {"blocked_s": 1.5}, [SETTLE]),
        (Plan("late-watch", 1, 1, FAULT), {}, [SETTLE, REMOVE, SETTLE]),
        (Plan("stale-view", 1, 1, FAULT), {}, [SETTLE, RESTART, SETTLE, REMOVE, SETTLE]),
    ],
)
def test_the_last_step_is_followed_by_the_end_of_its_fault(plan, more, expected):
    assert lines(plan, **more) == expected
    if plan.fault:
        assert "held.discard()" in lines(replace(plan, is_terminating=True))


def test_a_conflict_comes_with_the_write_of_another_client():
    write = 'pyb.kubectl("annotate", "services", "--all", "conflict=true", "-n=other")'
    assert lines(Plan("conflict", 1, 1, FAULT)) == ["fault.wait()", write, SETTLE]


@pytest.mark.parametrize(
    ("difference", "text"),
    [
        (Difference("recreated", KEY), 'pyb.list("services") if o["metadata"]["name"] == "a"]} =='),
        (Difference("invariant", KEY, ("one_leader",)), "# now check the invariant one_leader"),
        (Difference("extra", KEY._replace(namespace="x")), '"--for=delete", "-n=x"'),
        (Difference("missing", KEY._replace(name="a-*"), expected=("2",)), "len(objects) == 2"),
    ],
)
def test_the_last_line_checks_the_difference(difference, text):
    assert text in lines(Plan("downtime", 1, 1), difference)[-1]


def test_a_literal_names_the_namespace_of_the_new_test():
    assert (
        literal(["t-1", "db.t-1.svc"], "t-1") == '[pyb.namespace, "db." + pyb.namespace + ".svc"]'
    )
    assert literal(True, "") == "True"


@pytest.mark.parametrize(
    ("text", "check"), [('"on\\n"', '.splitlines().count("on") == 1'), (f'"{MASK}"', "o: any([")]
)
def test_a_value_in_a_list_is_checked_by_its_lines_or_by_its_presence(text, check):
    difference = Difference("field", KEY, ("items", ()), (text,), reference=(text,))
    assert check in lines(Plan("downtime", 1, 1), difference)[-1]
