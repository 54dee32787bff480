"""The catalogue's notation, and how its outcomes are judged."""

import pytest

from tests.support.catalogue import manifests
from tests.support.catalogue.compare import ENTRIES
from tests.support.catalogue.entry import Entry
from tests.support.catalogue.verdicts import DEFAULT, STRICT, Outcome, Result, Verdict

ENTRY = Entry("deaf", "", lambda _: None, symptom="refused", limit="memory limits")
PASSES = Outcome()
REFUSED = Outcome(failure="3 requests failed: refused")
FORGIVEN = Outcome(events=("FailureForgiven: 3 connections would have failed",))


def test_a_marked_line_is_in_one_variant():
    text = "kind: Pod\nport: 80  # bug\nport: 8080  # fix\nprobe: true  # fix"
    assert manifests.parse(text, is_fixed=False) == [{"kind": "Pod", "port": 80}]
    assert manifests.parse(text, is_fixed=True) == [{"kind": "Pod", "port": 8080, "probe": True}]


def test_entries_have_distinct_names_that_fit_a_namespace():
    names = [entry.name for entry in ENTRIES]
    assert len(set(names)) == len(names) >= 25
    assert [name for name in names if len(f"{name}-twin") > 63] == []


@pytest.mark.parametrize(
    ("buggy", "twin", "verdict", "accepted_on"),
    [
        (REFUSED, PASSES, Verdict.FOUND, [STRICT, DEFAULT]),
        (PASSES, PASSES, Verdict.HIDDEN, [DEFAULT]),
        (FORGIVEN, PASSES, Verdict.REPORTED, [DEFAULT]),
        (Outcome(failure="reset"), PASSES, Verdict.OTHER_SYMPTOM, [DEFAULT]),
        (REFUSED, REFUSED, Verdict.TWIN_FAILS, []),
        (REFUSED, FORGIVEN, Verdict.FALSE_ALARM, []),
        (Outcome(error="stuck"), PASSES, Verdict.ERROR, []),
    ],
)
def test_only_a_default_cluster_may_hide_a_bug(buggy, twin, verdict, accepted_on):
    results = [Result(ENTRY, cluster, buggy, twin) for cluster in (STRICT, DEFAULT)]
    assert {result.verdict for result in results} == {verdict}
    assert [result.cluster for result in results if result.is_accepted] == accepted_on


def test_a_limit_excuses_a_verdict_only_if_up_has_named_it():
    def verdict_after(notes):
        return Result(ENTRY, STRICT, PASSES, PASSES, notes).verdict

    assert verdict_after("Not strict: CPU and memory limits are not enforced") == Verdict.LIMITED
    assert verdict_after("Not strict: NetworkPolicies are not enforced") == Verdict.HIDDEN
