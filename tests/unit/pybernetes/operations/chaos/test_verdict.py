"""Whether an application held in a chaos run, and which fault broke it."""

import pytest

from pybernetes.operations.chaos.report import Outcome, Request
from pybernetes.operations.chaos.schedule import Fault
from pybernetes.operations.chaos.verdict import Limits, breaches, format_breach

STOP = Outcome(Fault(0, "stop", "", 2, nodes=("node-2",)), 101, 103, 104)
KILL = Outcome(Fault(0, "kill-pod", "db-0"), 106, 106, 107)


def requests(results: str) -> list[Request]:
    """Return a request for each second from 100 on. An x fails."""
    return [
        Request(100.0 + second, 100.9 + second, "refused" if result == "x" else "")
        for second, result in enumerate(results)
    ]


@pytest.mark.parametrize(
    ("limits", "results", "first_seconds"),
    [
        (Limits(), ".xxxx.", []),
        (Limits(), ".x.xx", [103]),
        (Limits(failed_max=0), "....", []),
        (Limits(failed_max=0), ".x..", [101]),
        (Limits(failed_max=2), ".x.x.", []),
        (Limits(failed_max=2), ".x.x.x.", [105]),
        (Limits(outage_max_s=2), ".xx.xx.", []),
        (Limits(outage_max_s=2), ".xx.xxx.xxxx.", [104]),
        (Limits(failed_max=2, outage_max_s=2), ".xxx.", [101, 103]),
        (Limits(outage_max_s=500), "..xx", [102]),
    ],
)
def test_a_breach_begins_at_the_request_that_causes_it(limits, results, first_seconds):
    found = breaches(limits, requests(results), checks=[])
    assert [breach.request.started_s for breach in found] == first_seconds


def test_the_report_names_the_fault_during_which_the_application_broke():
    (breach,) = breaches(Limits(outage_max_s=1), requests("..xx..x."), checks=[])
    assert format_breach(breach, [KILL, STOP], run_started_s=100).splitlines() == [
        "An outage lasted 1.90 s, but --max-outage is 1.",
        "  It broke during: stop node-2 for 2.0 s, at 1.0 s",
        "  The error at 2.9 s: refused",
    ]


def test_the_report_also_names_the_faults_that_used_up_a_limit():
    (breach,) = breaches(Limits(failed_max=2), requests(".xx...x."), checks=[])
    assert format_breach(breach, [KILL, STOP], run_started_s=100).splitlines()[1:3] == [
        "  It broke during: kill pod db-0, at 6.0 s",
        "  Before that, 2 failed: stop node-2 for 2.0 s, at 1.0 s",
    ]


def test_a_check_that_fails_later_is_blamed_on_the_last_fault_before_it():
    (breach,) = breaches(Limits(), [], checks=requests("........x."))
    assert format_breach(breach, [KILL, STOP], run_started_s=100).splitlines()[:2] == [
        "The check failed in 1 of 10 runs.",
        "  It broke after: kill pod db-0, at 6.0 s",
    ]
