from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from pybernetes.testbed.core import findings
from pybernetes.testbed.core.faults import Fault
from pybernetes.testbed.core.plans import Activity, Attempt, Plan
from pybernetes.testbed.core.reference import Difference, Reference
from pybernetes.testbed.core.report import Outcome, Report, Result, Step
from pybernetes.testbed.core.reproduction import Start, reproduction
from pybernetes.testbed.core.requests import Request
from pybernetes.testbed.core.states import Ignores, Key, State

SERVICE = Key("services", "Service", "ns", "a")
MISSING = Difference("missing", SERVICE, (), ("1",), ("0",))
START = Start(("steps = scenario(pyb)",), 'pyb.operator(["./manager"])', "ns")
KILL = Plan("kill", 1, 1, Fault("kill_after", "create", "secrets", "a", "ns"))
FAIL = Plan("fail", 1, 1, Fault("fail", "create", "services", "a", "ns"))


def attempt(plan: Plan, *differences: Difference, step: int = 1) -> Attempt:
    steps = (Activity(Step("create", "next(steps)"), (), ()),) * (step + 1)
    return Attempt(plan, steps, (), step - 1, differences, waited_s=5.0)


def test_a_finding_is_a_timeline_that_ends_with_the_difference_and_a_test() -> None:
    write = Request("create", "", "secrets", "", "ns", "a", 1, 201, "", True, True, "kill_after", 1)
    failed = replace(attempt(KILL, MISSING), has_restarted=True)
    step = replace(failed.activities[1], requests=(write,), notes=((2, "it starts again"),))
    failed = replace(failed, activities=(failed.activities[0], step))
    assert findings.for_attempts([failed, attempt(FAIL, MISSING)], START).text.splitlines() == [
        "kill after create secrets ns/a in step 1: Service ns/a is missing",
        "    step 1: create",
        "      create secrets ns/a: 201, the operator is killed before it gets the response",
        "      it starts again",
        "    result, still after 5 s:",
        "      Service ns/a is missing",
        "  The same happens with:",
        "    create services ns/a fails with 500 in step 1",
        "  As a test:",
        "    steps = scenario(pyb)",
        '    operator = pyb.operator(["./manager"])',
        "    pyb.settle()",
        '    fault = pyb.faults.kill_after("create", "secrets", name="a", namespace=pyb.namespace)',
        "    next(steps)",
        "    fault.wait()",
        "    operator.restart()",
        "    pyb.settle()",
        '    pyb.wait("services", "a", "create", timeout_s=5)',
    ]


@pytest.mark.parametrize(
    ("other", "is_same"),
    [
        (attempt(FAIL, MISSING), True),
        (attempt(FAIL, MISSING, step=2), False),
        (attempt(FAIL, replace(MISSING, type="extra")), False),
        (attempt(KILL, MISSING, step=2), True),
        (attempt(KILL, MISSING, replace(MISSING, type="extra")), False),
        (attempt(KILL, replace(MISSING, key=SERVICE._replace(name="b"))), False),
        (attempt(Plan("downtime", 0, 1), MISSING), False),
    ],
)
def test_plans_are_grouped_by_their_damage(other: Attempt, is_same: bool) -> None:
    assert findings.is_same_cause(attempt(KILL, MISSING), other) == is_same


@pytest.mark.parametrize(
    ("good", "bad"),
    [
        ({"status": {"phase": "Ready"}}, {}),
        ({}, {"status": {"paused": False}}),
        ({"status": {"at": "2026-01-02T03:04:05Z"}}, {"status": {}}),
        ({"data": {"a.conf": 'x="1"\ny=2\n'}}, {"data": {"a.conf": "y=2\n"}}),
        ({"data": {"a.conf": "x=1\ny=2"}}, {"data": {"a.conf": "x=1\ny=3"}}),
        ({"list": [{"type": "A", "ok": True}]}, {"list": [{"type": "A", "ok": False}]}),
        ({"list": [{"args": ["-v"]}]}, {"list": [{"args": ["-v", "-x"]}]}),
        ({"list": ["a", "a"]}, {"list": ["a"]}),
        *(
            tuple({"metadata": {"generation": 2}, "status": status(n)} for n in (2, 1))
            for status in (
                lambda n: {"observedGeneration": n},
                lambda n: {"conditions": [{"type": "Ready", "observedGeneration": n}]},
            )
        ),
    ],
)
def test_the_last_line_of_the_test_tells_the_reference_from_the_run(good: Any, bad: Any) -> None:
    expected, found = (State({SERVICE: {"metadata": {}} | each}) for each in (good, bad))
    reference = Reference({SERVICE: {"metadata": {}}}, [[expected]] * 2, Ignores())
    difference = reference.differences(found, 0, -1)[0]
    line = reproduction(attempt(FAIL, difference), difference, START)[-1]
    pyb = SimpleNamespace(wait=lambda kind, name, until, timeout_s: until)
    predicate = eval(line, {"pyb": pyb})
    assert (predicate(good), predicate(bad)) == (True, False)


def test_plans_that_showed_nothing_do_not_read_as_passed() -> None:
    results = (Result("a", Outcome.NOT_FIRED), Result("b", Outcome.NOT_RUN))
    assert Report((), results, 3.0).text.splitlines() == [
        "Not tested, because the fault never fired:",
        "    a",
        "",
        "Not tested within the time limit:",
        "    b",
        "",
        "Incomplete: no findings in 3 s. Plans: 1 not fired, 1 not run.",
    ]


def test_a_finding_about_a_secret_has_no_value_but_its_test_still_tells_them_apart() -> None:
    right = "cmlnaHQ="
    wrong = "d3Jvbmc="
    key = Key("secrets", "Secret", "ns", "a")
    expected = (f'"{right}"',)
    difference = Difference("field", key, ("data", "t"), expected, (f'"{wrong}"',), "", expected)
    finding = findings.for_attempts([attempt(KILL, difference)], START)
    assert [value for value in (right, wrong) if value in finding.text] == []
    assert "import hashlib" in finding.code
    verdicts = []

    def wait(_kind: str, _name: str, predicate: Any, timeout_s: int) -> None:
        verdicts.extend(predicate({"data": {"t": value}}) for value in (right, wrong))

    exec(f"import hashlib\n{finding.code[-1]}", {"pyb": SimpleNamespace(wait=wait)})
    assert verdicts == [True, False]
