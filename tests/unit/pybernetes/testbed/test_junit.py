from xml.etree.ElementTree import fromstring

from pybernetes.testbed import junit
from pybernetes.testbed.core.report import Finding, Outcome, Report, Result


def test_each_plan_is_a_test_case_and_a_race_fails_the_undisturbed_runs() -> None:
    race = Finding("a race", ("differs",))
    bug = Finding("Secret a is missing", ("killed",), plans=("kill", "fail"))
    results = (
        Result("kill", Outcome.FAILED, duration_s=1.5),
        Result("fail", Outcome.FAILED),
        Result("downtime", Outcome.PASSED),
        Result("late watch", Outcome.NOT_RUN),
        Result("conflict", Outcome.NOT_FIRED),
    )
    [suite] = fromstring(junit.of_report("shop", Report((race, bug), results, 9)))
    counts = {"tests": "6", "failures": "3", "errors": "1", "skipped": "1"}
    assert suite.attrib == {"name": "shop", "time": "9.000", **counts}
    assert {
        case.get("name"): [(each.tag, each.get("message"), each.text) for each in case]
        for case in suite.iter("testcase")
    } == {
        "undisturbed runs": [("failure", "a race", race.text)],
        "kill": [("failure", bug.title, bug.text)],
        "fail": [("failure", bug.title, bug.text)],
        "downtime": [],
        "late watch": [("error", "not run", None)],
        "conflict": [("skipped", "not fired", None)],
    }


def test_an_operators_output_stays_text() -> None:
    [suite] = fromstring(junit.of_error('"<a>\udcff', "</error>&]]>\x1b[31m\nü\0"))
    assert (suite.get("name"), suite.get("errors")) == ('"<a>\\udcff', "1")
    assert suite.findtext("testcase/error") == "</error>&]]>\\x1b[31m\nü\\x00"
